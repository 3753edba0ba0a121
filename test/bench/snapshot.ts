/**
 * `npm run bench:snapshot`: a shard that holds much data gets a fourth member, which has to be sent all of it, while clients
 * write and read at half of what they reach at most: how long that takes, how fast it goes, what the clients notice, and the
 * most memory that each node has in use meanwhile, beside that of a while with the same clients before it. `resident` counts
 * the pages of table files too, which LevelDB maps into memory and the kernel may take back at any time; `own` does not.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { readFlags, share, whole } from '../command-line.js';
import { LocalCluster, type LocalNode, until } from '../e2e/support/local-cluster.js';
import { atShareOfPeak, type Foreground, fillForeground, foregroundOn, resultRow } from './foreground.js';
import { type LoadResult, runLoad } from './http-load.js';
import { addMember, fillWithData, joinNode } from './new-member.js';
import { cpuShares, type Memory, mib, pidOf, watchMemory } from './process-usage.js';

const flags = readFlags(
  { script: 'bench:snapshot', about: 'A shard with much data gets another member, while clients write and read.' },
  {
    mib: { ...whole('of data'), default: '1024' },
    'value-kib': { ...whole('each value'), default: '64' },
    clients: { ...whole('at once'), default: '32' },
    share: { ...share('of what the clients reach at most'), default: '0.5' },
    seconds: { ...whole('of peak, and of the while before'), default: '10' },
  },
);
const DATA = { mib: flags.mib, valueBytes: flags['value-kib'] * 1024 };
const SHARE = flags.share;
const MEASURE_MS = flags.seconds * 1000;
const KEYS = 10_000;
const NEW_NODE = 'n4';
const QUIET_MS = 300_000;
const QUIET_SHARE = 0.1;
/** As slow as a very small machine. */
const ARRIVAL_MS = 120_000 + 2_000 * DATA.mib;

type Peaks = ReadonlyMap<number, Memory>;

interface Measured<T> {
  readonly value: T;
  readonly clients: LoadResult;
  readonly peaks: Peaks;
}

/** LevelDB goes on sorting for a while what was written. */
async function whenQuiet(cluster: LocalCluster): Promise<void> {
  await until('the nodes to have nothing to do', QUIET_MS, async () => {
    const shares = await cpuShares(cluster.nodes.map(pidOf), 1_000);
    return shares.every((share) => share < QUIET_SHARE);
  });
}

/** Clients and memory as long as the work takes, which begins when the clients are under way. */
async function measured<T>(cluster: LocalCluster, load: Foreground, work: () => Promise<T>): Promise<Measured<T>> {
  const { value, peaks } = await watchMemory(cluster.nodes.map(pidOf), async () => {
    const done = sleep(load.warmupMs).then(work);
    const clients = await runLoad({ ...load, durationMs: 0 }, done);
    return { clients, value: await done };
  });
  return { ...value, peaks };
}

function memoryRow(node: LocalNode, sender: string, before: Peaks, during: Peaks): string {
  const does = node.id === sender ? 'sends' : node.id === NEW_NODE ? 'receives' : 'follows';
  const [calm, most] = [before.get(pidOf(node))!, during.get(pidOf(node))!];
  const change = (from: number, to: number): string =>
    `${mib(from).padStart(9)} -> ${mib(to).padStart(9)} (${to < from ? '-' : '+'}${mib(Math.abs(to - from))})`;
  return `  ${node.id} ${does.padEnd(9)} resident ${change(calm.residentBytes, most.residentBytes)}   own ${change(calm.ownBytes, most.ownBytes)}`;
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
  console.log(resultRow(`${SHARE} of it`, before.clients));
  const during = await measured(cluster, paced, () => addMember(cluster, NEW_NODE, ARRIVAL_MS));
  console.log(resultRow('meanwhile', during.clients));
  console.log(`  p99 ${(during.clients.p99Ms / before.clients.p99Ms).toFixed(1)}x of that before`);

  const { sender, streams, streamMs, memberMs } = during.value;
  const speed = `${mib(((bytes ?? 0) * 1000) / streamMs)}/s`;
  const again = streams === 1 ? '' : `, of ${streams} that were begun`;
  console.log(
    `snapshot from ${sender} to ${NEW_NODE} in ${(streamMs / 1000).toFixed(1)} s, ${speed}${again}; a member after ${(memberMs / 1000).toFixed(1)} s`,
  );
  console.log('most memory in use, before and meanwhile:');
  for (const node of cluster.nodes) console.log(memoryRow(node, sender, before.peaks, during.peaks));
}

const cluster = await LocalCluster.start({ nodes: 3, shards: 1 });
try {
  await run(cluster);
} finally {
  await cluster.close();
}
