/**
 * Measures CPU time per request by cluster size. Nodes on one host share its cores, so throughput says little.
 * On separate hosts the busiest node is the limit, which its CPU time per request of the whole cluster estimates.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { withCluster } from '../support/cluster.js';
import { type LoadOptions, withLoad } from '../support/http-load.js';
import { figure, print, printLoad } from '../support/output.js';
import { cpuShares, pidOf } from '../support/process-usage.js';
import { CLIENTS, fill, READ_SHARES, uniformLoad } from '../support/workload.js';

const KEYS = 10_000;

const printCpu = (name: string, options: LoadOptions, pids: readonly number[], durationMs: number): Promise<void> =>
  withLoad(options, async (load) => {
    // With more nodes, each takes longer to get enough requests for its JIT compiler.
    await sleep((durationMs * pids.length) / 3);
    const shares = cpuShares(pids, durationMs);
    const result = await load.measure(shares);
    printLoad(name, { ...result, errors: load.errors });
    const cpuUs = (await shares).map((share) => (1e6 * share) / result.perSecond);
    const totalUs = cpuUs.reduce((sum, each) => sum + each);
    print(`CPU per ${name}`, `busiest node ${figure(Math.max(...cpuUs))} µs`, `all nodes ${figure(totalUs)} µs`);
  });

/** Shards and clients grow with the nodes, as they would in use. Clients send each request to any node. */
export async function measureNodeCounts(counts: readonly number[], durationMs: number): Promise<void> {
  for (const nodes of counts) {
    const connections = CLIENTS * nodes;
    console.log(`${nodes} nodes, ${nodes} shards, ${connections} clients`);
    await withCluster({ nodes, shards: nodes }, async (cluster) => {
      const pids = cluster.nodes.map(pidOf);
      await fill(cluster, KEYS);
      for (const [name, readShare] of Object.entries(READ_SHARES)) {
        await printCpu(name, { ...uniformLoad(cluster, KEYS, readShare), connections }, pids, durationMs);
      }
      print('idle', `busiest node ${figure(100 * Math.max(...(await cpuShares(pids, durationMs))))}% of a core`);
    });
  }
}
