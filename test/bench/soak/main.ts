/**
 * `npm run bench -- soak`: looks for leaks of memory, descriptors and disk space under mixed clients and a continuous
 * backup. Caches and histories fill in the first half of the run. Exits with 1 if a resource grows in the second half,
 * or if a request fails.
 */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { rawRequest } from '../../../src/kv/chaos/support/raw-http.ts';
import { readFlags, whole } from '../../command-line.ts';
import { startFollower } from '../../e2e/support/follower.ts';
import type { LocalCluster } from '../../e2e/support/local-cluster.ts';
import { diskBytes, fileBytes, withCluster } from '../support/cluster.ts';
import { figure, print, stopwatch, times } from '../support/output.ts';
import { memoryOf, pidOf } from '../support/process-usage.ts';
import { IS_TINY } from '../support/tiny.ts';
import { type Activity, activitiesOn } from './clients.ts';

const flags = readFlags(
  { script: 'bench soak', about: 'Look for growth of memory, descriptors and disk under mixed clients.' },
  {
    seconds: { ...whole('duration'), default: '7200' },
    nodes: { ...whole('number of nodes', 3), default: '3' },
  },
);

const MIB = 2 ** 20;
const SAMPLES_PER_QUARTER = IS_TINY ? 1 : 90;
/** Garbage collection and compaction make usage a sawtooth, so the means of two quarters always differ a little. */
const MAX_GROWTH = 1.05;
/** With the defaults, a light load would need many hours to reach the bounds of the log and the caches. */
const CONFIG = { memory: '512MiB', raft: { snapshot_log_bytes: '8MiB' } };

type Sample = Record<string, number>;

const usageOf = (name: string, pid: number): Sample => ({
  [`${name} memory, MiB`]: memoryOf(pid).residentBytes / MIB,
  [`${name} descriptors`]: readdirSync(`/proc/${pid}/fd`).length,
});

async function sampleNodes({ nodes }: LocalCluster): Promise<Sample> {
  const sample: Sample = {};
  for (const node of nodes) {
    const metrics = String((await rawRequest(node.http, '/metrics', { timeoutMs: 60_000 })).body);
    Object.assign(sample, usageOf(node.id, pidOf(node)), {
      [`${node.id} heap, MiB`]: Number(/^nodejs_heap_size_used_bytes\S* (.*)$/m.exec(metrics)![1]) / MIB,
      [`${node.id} disk, MiB`]: diskBytes(node) / MIB,
    });
  }
  return sample;
}

async function repeat(name: string, { everyMs, run }: Activity, signal: AbortSignal): Promise<void> {
  let [runs, failures] = [0, 0];
  const report = (error: unknown): void => {
    if (signal.aborted) return;
    failures++;
    process.exitCode = 1;
    console.error(`${new Date().toISOString()} ${name}: ${error}`);
  };
  for (; !signal.aborted; runs++) await Promise.all([run().catch(report), sleep(everyMs)]);
  print(name, `${runs} runs`, `${failures} failed`);
}

function reportGrowth(samples: readonly Sample[]): void {
  console.log('The mean of each quarter, and the last against the third:');
  for (const name of Object.keys(samples[0]!)) {
    const means = [0, 1, 2, 3].map((quarter) =>
      samples
        .slice(quarter * SAMPLES_PER_QUARTER, (quarter + 1) * SAMPLES_PER_QUARTER)
        .reduce((mean, sample) => mean + sample[name]! / SAMPLES_PER_QUARTER, 0),
    );
    const growth = means[3]! / means[2]!;
    const grows = growth > MAX_GROWTH && !IS_TINY;
    print(name, ...means.map((mean) => figure(mean).padStart(5)), times(growth), grows ? 'GROWS' : '');
    if (grows) process.exitCode = 1;
  }
}

await withCluster({ nodes: flags.nodes, shards: flags.nodes, redis: true, config: CONFIG }, async (cluster) => {
  const target = join(cluster.dir, 'backups');
  const backup = startFollower(target, cluster.environment, '--keep', '10m');
  const stop = new AbortController();
  const clients = Object.entries(activitiesOn(cluster, stop.signal)).map((each) => repeat(...each, stop.signal));
  const samples: Sample[] = [];
  try {
    const elapsedMs = stopwatch();
    const count = 4 * SAMPLES_PER_QUARTER;
    for (let i = 1; i <= count; i++) {
      await sleep(Math.max(0, (flags.seconds * 1000 * i) / count - elapsedMs()));
      const ofBackup = { ...usageOf('backup', backup.pid), 'backup disk, MiB': fileBytes(target) / MIB };
      const sample = { ...(await sampleNodes(cluster)), ...ofBackup };
      if (i === 1) console.log(['seconds', ...Object.keys(sample)].join('\t'));
      console.log([elapsedMs() / 1000, ...Object.values(sample)].map((value) => value.toFixed(1)).join('\t'));
      samples.push(sample);
    }
    reportGrowth(samples);
    await backup.next();
  } finally {
    stop.abort();
    await Promise.all([...clients, backup.stop()]);
  }
});
