/**
 * `npm run bench -- snapshot`: adds a fourth member to a large shard under client load. Reports transfer speed, client
 * latency and peak memory. `resident` includes mapped files; `own` excludes them.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { readFlags, share, whole } from '../command-line.ts';
import type { LocalCluster, LocalNode } from '../e2e/support/local-cluster.ts';
import { withCluster } from './support/cluster.ts';
import { type LoadOptions, type LoadResult, runLoad, withLoad } from './support/http-load.ts';
import { addMember, fillWithData, joinNode } from './support/new-member.ts';
import { mib, printLoad } from './support/output.ts';
import { type Memory, pidOf, watchMemory, whenIdle } from './support/process-usage.ts';
import { fill, scheduled, uniformLoad } from './support/workload.ts';

const flags = readFlags(
  { script: 'bench snapshot', about: 'Measure a snapshot transfer to a new member under client load.' },
  {
    mib: { ...whole('total data size'), default: '1024' },
    'value-kib': { ...whole('size of each value'), default: '64' },
    share: { ...share('client load as a fraction of peak throughput'), default: '0.5' },
    seconds: { ...whole('duration of the peak and baseline measurements'), default: '10' },
  },
);
const DATA = { mib: flags.mib, valueBytes: flags['value-kib'] * 1024 };
const SHARE = flags.share;
const MEASURE_MS = flags.seconds * 1000;
const KEYS = 10_000;
const NEW_NODE = 'n4';
const QUIET_MS = 300_000;
/** Allows for a very slow machine. */
const ARRIVAL_MS = 120_000 + 2_000 * DATA.mib;

type Peaks = ReadonlyMap<number, Memory>;

interface Measured<T> {
  readonly value: T;
  readonly clients: LoadResult;
  readonly peaks: Peaks;
}

/** Starts the clients, then measures latency and memory while the work runs. */
async function measured<T>(cluster: LocalCluster, options: LoadOptions, work: () => Promise<T>): Promise<Measured<T>> {
  const { value, peaks } = await watchMemory(cluster.nodes.map(pidOf), () =>
    withLoad(options, async (load) => {
      await sleep(1_000);
      const done = work();
      return { clients: await load.measure(done), value: await done };
    }),
  );
  return { ...value, peaks };
}

function memoryRow(node: LocalNode, sender: string, before: Peaks, during: Peaks): string {
  const role = node.id === sender ? 'sends' : node.id === NEW_NODE ? 'receives' : 'follows';
  const [baseline, peak] = [before.get(pidOf(node))!, during.get(pidOf(node))!];
  const change = (from: number, to: number): string =>
    `${mib(from).padStart(9)} -> ${mib(to).padStart(9)} (${to < from ? '-' : '+'}${mib(Math.abs(to - from))})`;
  return `  ${node.id} ${role.padEnd(9)} resident ${change(baseline.residentBytes, peak.residentBytes)}   own ${change(baseline.ownBytes, peak.ownBytes)}`;
}

async function run(cluster: LocalCluster): Promise<void> {
  const beganMs = performance.now();
  await fill(cluster, KEYS);
  await fillWithData(cluster, DATA);
  const { bytes } = (await cluster.clusterView()).shards[0]!;
  const wroteSeconds = ((performance.now() - beganMs) / 1000).toFixed(1);
  console.log(`${mib(bytes ?? 0)} in values of ${flags['value-kib']} KiB, written in ${wroteSeconds} s`);
  const load = uniformLoad(cluster, KEYS);
  await joinNode(cluster, NEW_NODE);
  await whenIdle(cluster.nodes.map(pidOf), QUIET_MS);

  const peak = await runLoad(load, MEASURE_MS, MEASURE_MS);
  printLoad('peak', peak);
  const paced = scheduled(load, SHARE * peak.perSecond);
  const before = await measured(cluster, paced, () => sleep(MEASURE_MS));
  printLoad(`${SHARE} of peak`, before.clients);
  const during = await measured(cluster, paced, () => addMember(cluster, NEW_NODE, ARRIVAL_MS));
  printLoad('meanwhile', during.clients);
  console.log(`  p99 ${(during.clients.p99Ms / before.clients.p99Ms).toFixed(1)}x the baseline`);

  const { sender, streams, streamMs, memberMs } = during.value;
  const speed = `${mib(((bytes ?? 0) * 1000) / streamMs)}/s`;
  const again = streams === 1 ? '' : `, after ${streams} attempts`;
  console.log(
    `snapshot from ${sender} to ${NEW_NODE} in ${(streamMs / 1000).toFixed(1)} s, ${speed}${again}; voter after ${(memberMs / 1000).toFixed(1)} s`,
  );
  console.log('peak memory before and during the transfer:');
  for (const node of cluster.nodes) console.log(memoryRow(node, sender, before.peaks, during.peaks));
}

await withCluster({ shards: 1 }, run);
