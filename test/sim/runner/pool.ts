/** Runs seeds in parallel worker processes. Each worker takes the next seed as soon as it has finished one. */
import { fork } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { build, type Plugin } from 'esbuild';
import type { Job, Report } from './worker.ts';

const WORKER_FLAGS = [
  '--enable-source-maps',
  // Every core already has a worker, so parallel garbage collection would only cost CPU.
  '--single-threaded-gc',
  // Large generations avoid a full collection per seed.
  '--min-semi-space-size=32',
  '--max-semi-space-size=32',
  '--initial-heap-size=400',
  // A seed touches much code and memory with little locality, so huge pages help (see also GLIBC_TUNABLES).
  '--use-largepages=silent',
  // A seed allocates about 100 MB of buffers, and by default every 64 MB of them trigger a full collection.
  '--external-memory-accounted-in-global-limit',
];
const WORKER_ENVIRONMENT = { GLIBC_TUNABLES: 'glibc.malloc.hugetlb=1', ...process.env };
const CACHE = join(import.meta.dirname, '../../../node_modules/.cache/quorate-sim');

/** A seed normally takes seconds. One that takes this long is stuck in a synchronous loop. */
const SEED_TIMEOUT_MS = 300_000;

export interface PoolOptions {
  readonly workers: number;
  /** Applied when the worker is bundled. Mutants use this to alter a source file. */
  readonly plugins?: Plugin[];
  /** Returns the next job, or undefined when there are no more. */
  readonly next: () => Job | undefined;
  readonly done: (report: Report, job: Job) => void;
  /** Called if a worker dies or times out during a job. A new worker takes the next job. */
  readonly lost: (job: Job, reason: string) => void;
}

/** Runs all jobs. Rejects if the worker cannot be built or started, since no seed is to blame for that. */
export async function runJobs(options: PoolOptions): Promise<void> {
  const bundle = join(CACHE, `worker-${randomUUID()}.mjs`);
  try {
    await bundleWorker(bundle, options.plugins ?? []);
    await Promise.all(Array.from({ length: options.workers }, () => superviseWorker(bundle, options)));
  } finally {
    rmSync(bundle, { force: true });
  }
}

/** Workers run a bundle so that a mutant can alter a source file, and because it starts faster than the sources. */
async function bundleWorker(outfile: string, plugins: Plugin[]): Promise<void> {
  await build({
    entryPoints: [join(import.meta.dirname, 'worker.ts')],
    outfile,
    plugins,
    bundle: true,
    platform: 'node',
    format: 'esm',
    packages: 'external',
    sourcemap: 'inline',
    logLevel: 'error',
    // As globals these are looked up on every use, `Buffer` through a getter.
    banner: { js: "import { Buffer } from 'node:buffer'; import { setImmediate } from 'node:timers';" },
  });
}

/** Keeps one worker running, replacing it if it dies, until there are no more jobs. */
async function superviseWorker(bundle: string, options: PoolOptions): Promise<void> {
  for (let job = options.next(); job !== undefined; job = options.next()) await runWorker(bundle, job, options);
}

function runWorker(bundle: string, first: Job, { next, done, lost }: PoolOptions): Promise<void> {
  return new Promise((resolve, reject) => {
    const child = fork(bundle, { execArgv: WORKER_FLAGS, env: WORKER_ENVIRONMENT });
    let watchdog: NodeJS.Timeout | undefined;
    let current: Job | undefined;
    const assign = (job: Job | undefined): void => {
      clearTimeout(watchdog);
      current = job;
      if (job === undefined) return child.disconnect();
      watchdog = setTimeout(() => child.kill('SIGKILL'), SEED_TIMEOUT_MS);
      child.send(job);
    };
    child.on('message', (message: Report | 'ready') => {
      if (message === 'ready') return assign(first);
      done(message, current!);
      assign(next());
    });
    child.on('error', reject);
    child.on('exit', (code, signal) => {
      clearTimeout(watchdog);
      const reason = child.killed ? `timed out after ${SEED_TIMEOUT_MS} ms` : `worker exited with ${signal ?? code}`;
      if (current !== undefined) lost(current, reason);
      else if (code !== 0) return reject(new Error(`${reason} outside of any seed`));
      resolve();
    });
  });
}
