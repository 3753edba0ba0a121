/**
 * `npm run bench -- restart`: kills a leader under load, and measures the time until its shard accepts a write. Then
 * kills and restarts all nodes, and measures the time until they listen and until every group has a leader. Set
 * `E2E_PROGRAM` to measure another build.
 */
import { readFlags, whole } from '../command-line.ts';
import { keyOfShard, keysNamed } from '../e2e/support/keys.ts';
import { Load } from '../e2e/support/load.ts';
import { LocalCluster, type LocalNode, until } from '../e2e/support/local-cluster.ts';

const flags = readFlags(
  { script: 'bench restart', about: 'Measure recovery time after kill -9 of a leader and of all nodes.' },
  {
    nodes: { ...whole('number of nodes'), default: '4' },
    runs: { ...whole('number of runs'), default: '3' },
  },
);
const START_MS = 60_000;

const listens = (node: LocalNode): Promise<boolean> =>
  until(`${node.id} to listen`, START_MS, async () => (await fetch(`${node.http}/livez`)).ok);
const since = (beganMs: number): string => `${((performance.now() - beganMs) / 1000).toFixed(2)} s`;

const cluster = await LocalCluster.start({ nodes: flags.nodes, shards: 4 });

async function timeFailover(): Promise<string> {
  const key = await keyOfShard(cluster, 's1', 'probe/');
  const load = Load.start({ endpoints: cluster.endpoints, safe: 32, plain: 32, keys: keysNamed('load/', 150) });
  await load.progress(1_000);
  await cluster.kill(await cluster.leaderOf('s1'));
  const beganMs = performance.now();
  const url = `${cluster.running[0]!.http}/v1/kv/${key}`;
  await until('a write', START_MS, async () => (await fetch(url, { method: 'PUT', body: 'v' })).ok);
  const gap = since(beganMs);
  await load.stop();
  return gap;
}

try {
  for (let run = 1; run <= flags.runs; run++) {
    // Two nodes have no quorum after a kill.
    if (flags.nodes > 2) console.log(`run ${run}: writes resume ${await timeFailover()} after a leader is killed`);
    await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
    const beganMs = performance.now();
    for (const node of cluster.nodes) cluster.startNode(node);
    for (const node of cluster.nodes) await listens(node);
    const listening = since(beganMs);
    await cluster.whenHealthy();
    console.log(`run ${run}: ${flags.nodes} nodes listen after ${listening}, leaders elected after ${since(beganMs)}`);
  }
} finally {
  await cluster.close();
}
