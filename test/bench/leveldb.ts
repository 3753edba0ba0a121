/** `npm run bench -- leveldb`: compares a cluster on the patched LevelDB with one on the published build. */

import { readFileSync } from 'node:fs';
import { readFlags, whole } from '../command-line.ts';
import type { LocalCluster } from '../e2e/support/local-cluster.ts';
import { withCluster } from './support/cluster.ts';
import { alternate, type Pair, rangeOf, ratioOf } from './support/compare.ts';
import { runLoad } from './support/http-load.ts';
import { figure, MACHINE, mib, print, times } from './support/output.ts';
import { cpuTimeMs, memoryOf, pidOf, whenIdle } from './support/process-usage.ts';
import { warmUp } from './support/warm-up.ts';
import { fill, READ_SHARES, uniformLoad } from './support/workload.ts';

const SETTLE_MS = 60_000;

const flags = readFlags(
  { script: 'bench leveldb', about: 'Compare the patched LevelDB with the published one, on uniformly random keys.' },
  {
    keys: { ...whole('number of keys with 100-byte values'), default: '1000000' },
    'memory-mib': {
      ...whole('the memory setting of each node; keep its caches smaller than the data'),
      default: '512',
    },
    seconds: { ...whole('duration of each case in each round'), default: '8' },
    rounds: { ...whole('number of rounds'), default: '5' },
  },
);

const writtenBytes = (pid: number): number =>
  Number(/^write_bytes: (\d+)/m.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))![1]);

/** The costs include the compactions that follow the load, which would otherwise slow the other cluster down. */
async function measure(cluster: LocalCluster, readShare: number): Promise<Record<string, number>> {
  const pids = cluster.nodes.map(pidOf);
  const mean = (read: (pid: number) => number): number => pids.reduce((sum, pid) => sum + read(pid), 0) / pids.length;
  const [startCpuMs, startBytes] = [mean(cpuTimeMs), mean(writtenBytes)];
  const load = uniformLoad(cluster, flags.keys, readShare);
  const { perSecond, p99Ms, requests, errors } = await runLoad(load, flags.seconds * 1_000, 0);
  if (errors > 0) throw new Error(`${errors} requests failed`);
  await whenIdle(pids, SETTLE_MS);
  return {
    'requests per second': perSecond,
    'p99 in ms': p99Ms,
    'CPU µs per request and node': (1_000 * (mean(cpuTimeMs) - startCpuMs)) / requests,
    ...(readShare === 0 && { 'bytes written per PUT and node': (mean(writtenBytes) - startBytes) / requests }),
  };
}

async function compareBuilds(clusters: readonly LocalCluster[]): Promise<void> {
  for (const cluster of clusters) await fill(cluster, flags.keys);
  for (const [name, readShare] of Object.entries(READ_SHARES)) {
    console.log(`${name}, patched / published`);
    for (const cluster of clusters)
      await warmUp(async () => (await measure(cluster, readShare))['requests per second']!);
    const [patched, published] = await alternate(clusters, flags.rounds, (cluster) => measure(cluster, readShare));
    for (const label of Object.keys(patched![0]!)) {
      const ratio = ratioOf(patched!.map((round, i): Pair => [round[label]!, published![i]![label]!]));
      print(label, ratio.pair.map(figure).join(' / '), times(ratio.median), `(${rangeOf(ratio)})`);
    }
    print(
      'memory without mapped files',
      clusters.map(({ nodes }) => mib(memoryOf(pidOf(nodes[0]!)).ownBytes)).join(' / '),
    );
  }
}

const on = (build: string) => ({
  config: { memory: flags['memory-mib'] * 2 ** 20 },
  launch: () => ({ environment: { QUORATE_LEVELDB: build } }),
});

console.log(MACHINE);
await withCluster(on('patched'), (patched) =>
  withCluster(on('published'), (published) => compareBuilds([patched, published])),
);
