/**
 * `npm run bench -- idle`: measures CPU and memory of three idle nodes with 64 shards. Exits with 1 if a node uses 5%
 * of a core or more.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import type { ClusterView } from '../../src/kv/client/index.ts';
import { readFlags, whole } from '../command-line.ts';
import { LocalCluster, until } from '../e2e/support/local-cluster.ts';
import { mib } from './support/output.ts';
import { cpuShares, memoryOf, pidOf } from './support/process-usage.ts';
import { IS_TINY } from './support/tiny.ts';

const flags = readFlags(
  { script: 'bench idle', about: 'Measure the CPU and memory usage of three idle nodes.' },
  {
    shards: { ...whole('number of shards, with three replicas each'), default: '64' },
    seconds: { ...whole('measurement duration'), default: '60' },
  },
);
const SHARDS = flags.shards;
const MEASURE_MS = flags.seconds * 1000;
const LIMIT = 0.05;
/** Leader balancing after startup makes one transfer every 5 s. */
const UNCHANGED_MS = 15_000;
const SETTLE_MS = 180_000;
const LOOK_EVERY_MS = 500;

const isWell = ({ nodes, shards }: ClusterView): boolean =>
  nodes.every(({ state }) => state === 'healthy') &&
  shards.every(({ state, members }) => state === 'ok' && members.every(({ lag }) => lag === 0));

/** Summarizes the shard map and leadership, to detect changes. */
const placeOf = ({ epoch, controller, shards }: ClusterView): string =>
  JSON.stringify([epoch, [controller, ...shards].map(({ leader, term }) => [leader, term])]);

/** Resolves once nothing has changed for a while. */
async function whenSettled(cluster: LocalCluster): Promise<ClusterView> {
  let place = '';
  let sinceMs = 0;
  return until('the cluster to settle', SETTLE_MS, async () => {
    await sleep(LOOK_EVERY_MS);
    const view = await cluster.clusterView();
    const nowMs = performance.now();
    if (!isWell(view) || placeOf(view) !== place) {
      place = placeOf(view);
      sinceMs = nowMs;
    }
    return nowMs - sinceMs >= UNCHANGED_MS ? view : null;
  });
}

const row = (cells: readonly string[]): string => cells.map((cell) => cell.padEnd(12)).join('');

const cluster = await LocalCluster.start({ nodes: 3, shards: SHARDS, replicas: 3 });
try {
  const { shards } = await whenSettled(cluster);
  const pids = cluster.nodes.map(pidOf);
  const shares = await cpuShares(pids, MEASURE_MS);
  console.log(`${shards.length} shards of three replicas on three nodes, idle for ${flags.seconds} s`);
  console.log(row(['node', 'leads', 'of a core', 'resident', 'own']));
  for (const [i, { id }] of cluster.nodes.entries()) {
    const leads = shards.filter(({ leader }) => leader === id).length;
    const { residentBytes, ownBytes } = memoryOf(pids[i]!);
    const share = `${(100 * shares[i]!).toFixed(2)} %`;
    console.log(row([id, String(leads), share, mib(residentBytes), mib(ownBytes)]));
  }
  const busy = cluster.nodes.filter((_, i) => shares[i]! >= LIMIT).map(({ id }) => id);
  const limit = `${100 * LIMIT} % of a core`;
  console.log(busy.length === 0 ? `every node: less than ${limit}` : `at or above ${limit}: ${busy.join(', ')}`);
  if (busy.length > 0 && !IS_TINY) process.exitCode = 1;
} finally {
  await cluster.close();
}
