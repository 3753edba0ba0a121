/**
 * `npm run bench:restart`: kills and restarts all nodes, and measures the time until they listen and until every group
 * has a leader. Set `E2E_PROGRAM` to measure another build.
 */
import { readFlags, whole } from '../command-line.js';
import { LocalCluster, type LocalNode, until } from '../e2e/support/local-cluster.js';

const flags = readFlags(
  { script: 'bench:restart', about: 'Measure recovery time after kill -9 of all nodes.' },
  {
    nodes: { ...whole('number of nodes'), default: '4' },
    runs: { ...whole('number of runs'), default: '3' },
  },
);
const START_MS = 60_000;

const listens = (node: LocalNode): Promise<boolean> =>
  until(`${node.id} to listen`, START_MS, async () => (await fetch(`${node.http}/livez`)).ok);
const since = (beganMs: number): string => `${((performance.now() - beganMs) / 1000).toFixed(1)} s`;

const cluster = await LocalCluster.start({ nodes: flags.nodes, shards: 4 });
try {
  for (let run = 1; run <= flags.runs; run++) {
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
