/** Seeds run side by side, each process taking the next one as soon as it is done with the last. */
import { fork } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { mkdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { build } from 'esbuild';
import type { Job, Report } from './worker.js';
import { WORKER_BUNDLE } from './worker-bundle.js';

/**
 * A collector that works on many threads at once saves time where cores are idle, and costs CPU; here each core has its
 * worker. A young generation that is larger than usual is collected less often, and an old one that may be large from the
 * beginning is not collected for each run of a seed anew.
 *
 * Replicas that open and disks that are copied make some 100 MB of buffers a seed. Node collects everything for each 64 MB of them,
 * however little of the heap is in use: an eighth of the time. Node 24 can be told to count them as a part of the heap.
 *
 * A seed goes through much code and many buffers, little of them twice in a row: where Linux gives huge pages to who asks, both lie in such.
 */
const WORKER_FLAGS = [
  '--single-threaded-gc',
  '--min-semi-space-size=32',
  '--max-semi-space-size=32',
  '--initial-heap-size=400',
  '--use-largepages=silent',
  ...(Number.parseInt(process.versions.node, 10) < 24 ? [] : ['--external-memory-accounted-in-global-limit']),
];
const WORKER_ENVIRONMENT = { GLIBC_TUNABLES: 'glibc.malloc.hugetlb=1', ...process.env };
const CACHE = join(import.meta.dirname, '..', '..', 'node_modules', '.cache', 'quorate-sim');

/** A seed takes seconds; one that takes so long has run into a loop that simulated time cannot end. */
const HANGS_MS = 300_000;

export interface JobsOptions {
  /** The checkout whose simulator and product are run; this one unless told. */
  readonly root?: string;
  readonly workers: number;
  /** Gives one job after the other, and undefined at the end. */
  readonly next: () => Job | undefined;
  readonly done: (report: Report, job: Job) => void;
  /** This job has no report: its process has died over it, or had to be ended. Another one takes the next. */
  readonly lost: (job: Job, why: string) => void;
}

/** Rejects where a worker cannot be built or does not start: that says nothing of any seed. */
export async function runJobs(options: JobsOptions): Promise<void> {
  mkdirSync(CACHE, { recursive: true });
  const bundle = join(CACHE, `worker-${randomUUID()}.mjs`);
  try {
    const absWorkingDir = options.root ?? WORKER_BUNDLE.absWorkingDir;
    await build({ ...WORKER_BUNDLE, absWorkingDir, outfile: bundle, sourcemap: 'inline' });
    await Promise.all(Array.from({ length: options.workers }, () => work(bundle, options)));
  } finally {
    rmSync(bundle, { force: true });
  }
}

/** Until there are no more jobs. */
async function work(bundle: string, options: JobsOptions): Promise<void> {
  for (let job = options.next(); job !== undefined; job = options.next()) await workInOneProcess(bundle, job, options);
}

function workInOneProcess(bundle: string, first: Job, { next, done, lost }: JobsOptions): Promise<void> {
  return new Promise((resolve, reject) => {
    const child = fork(bundle, { execArgv: ['--enable-source-maps', ...WORKER_FLAGS], env: WORKER_ENVIRONMENT });
    let watchdog: NodeJS.Timeout | undefined;
    let current: Job | undefined;
    const more = (job: Job | undefined): void => {
      clearTimeout(watchdog);
      current = job;
      if (job === undefined) return child.disconnect();
      watchdog = setTimeout(() => child.kill('SIGKILL'), HANGS_MS);
      child.send(job);
    };
    child.on('message', (message: Report | 'ready') => {
      if (message === 'ready') return more(first);
      done(message, current!);
      more(next());
    });
    child.on('error', reject);
    child.on('exit', (code, signal) => {
      clearTimeout(watchdog);
      const why = child.killed ? `no end after ${HANGS_MS / 1000} s` : `its process ended with ${signal ?? code}`;
      if (current !== undefined) lost(current, why);
      else if (code !== 0) return reject(new Error(`a worker failed outside of any seed: ${why}`));
      resolve();
    });
  });
}
