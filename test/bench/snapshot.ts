/**
 * `npm run bench:snapshot`: adds a fourth member to a large shard under client load. Reports transfer speed, client
 * latency and peak memory. `resident` includes LevelDB's memory-mapped table files; `own` excludes them.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { readFlags, share, whole } from '../command-line.js';
import { LocalCluster, type LocalNode, until } from '../e2e/support/local-cluster.js';
import { atShareOfPeak, type Foreground, fillForeground, foregroundOn, resultRow } from './foreground.js';
import { type LoadResult, runLoad } from './http-load.js';
import { addMember, fillWithData, joinNode } from './new-member.js';
import { cpuShares, type Memory, mib, pidOf, watchMemory } from './process-usage.js';

const flags = readFlags(
  { script: 'bench:snapshot', about: 'Measure a snapshot transfer to a new member under client load.' },
  {
    mib: { ...whole('total data size'), default: '1024' },
    'value-kib': { ...whole('size of each value'), default: '64' },
    clients: { ...whole('number of concurrent clients'), default: '32' },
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
const QUIET_SHARE = 0.1;
/** Allows for a very slow machine. */
const ARRIVAL_MS = 120_000 + 2_000 * DATA.mib;

type Peaks = ReadonlyMap<number, Memory>;

interface Measured<T> {
  readonly value: T;
  readonly clients: LoadResult;
  readonly peaks: Peaks;
}

/** LevelDB keeps compacting for a while after the writes. */
async function whenQuiet(cluster: LocalCluster): Promise<void> {
  await until('the nodes to become idle', QUIET_MS, async () => {
    const shares = await cpuShares(cluster.nodes.map(pidOf), 1_000);
    return shares.every((share) => share < QUIET_SHARE);
  });
}

/** Starts the clients, then measures latency and memory while the work runs. */
async function measured<T>(cluster: LocalCluster, load: Foreground, work: () => Promise<T>): Promise<Measured<T>> {
  const { value, peaks } = await watchMemory(cluster.nodes.map(pidOf), async () => {
    const done = sleep(load.warmupMs).then(work);
    const clients = await runLoad({ ...load, durationMs: 0 }, done);
    return { clients, value: await done };
  });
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
  await fillForeground(cluster, KEYS);
  await fillWithData(cluster, DATA);
  const { bytes } = (await cluster.clusterView()).shards[0]!;
  const wroteSeconds = ((performance.now() - beganMs) / 1000).toFixed(1);
  console.log(`${mib(bytes ?? 0)} in values of ${flags['value-kib']} KiB, written in ${wroteSeconds} s`);
  const load = foregroundOn(cluster, KEYS, flags.clients);
  await joinNode(cluster, NEW_NODE);
  await whenQuiet(cluster);

  const { peak, paced } = await atShareOfPeak(load, SHARE, MEASURE_MS);
  console.log(resultRow('peak', peak));
  const before = await measured(cluster, paced, () => sleep(MEASURE_MS));
  console.log(resultRow(`${SHARE} of peak`, before.clients));
  const during = await measured(cluster, paced, () => addMember(cluster, NEW_NODE, ARRIVAL_MS));
  console.log(resultRow('meanwhile', during.clients));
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

const cluster = await LocalCluster.start({ nodes: 3, shards: 1 });
try {
  await run(cluster);
} finally {
  await cluster.close();
}
