/** A link starts to drop packets while requests are in flight, and later delivers what it has held back. */
import { expect, it, onTestFinished, vi } from 'vitest';
import { NodeLiveness } from '../../../src/kv/cluster/peers/node-liveness.js';
import { serveRequest } from '../../support/sim-api.js';
import { SimCluster } from '../../support/sim-cluster.js';
import { SimRedis } from '../../support/sim-redis.js';
import { type PlainConnection, plainRequests } from '../../workloads/plain-requests.js';

/** Sends requests through n1 and n2 during `fault`. Returns the longest latency of each kind. */
async function latenciesDuring(cluster: SimCluster, fault: () => Promise<void>): Promise<Record<string, number>> {
  const { scheduler } = cluster;
  const listeners = new SimRedis(cluster);
  const longestMs: Record<string, number> = {};
  const failures: unknown[] = [];
  const loops: Promise<unknown>[] = [];
  let isDone = false;
  await scheduler.runFor(15_000);
  for (const [i, id] of ['n1', 'n2', 'n1', 'n2'].entries()) {
    const redis = listeners.connect(id);
    const connection: PlainConnection = {
      http: (method, url, body) =>
        serveRequest(cluster.node(id), { method, url, headers: {}, body: Buffer.from(body) }),
      redis: async (...command) => (await redis.send(command.join(' ')))[0],
    };
    for (const [name, send] of Object.entries(await cluster.settle(plainRequests(connection, `p${i}`)))) {
      const loop = async () => {
        for (let n = 1; !isDone; n++) {
          const startMs = scheduler.nowMs;
          await send(n);
          longestMs[name] = Math.max(longestMs[name] ?? 0, scheduler.nowMs - startMs);
          await new Promise<void>((resolve) => scheduler.after(500, resolve));
        }
      };
      loops.push(loop().catch((error) => failures.push(`${name}: ${error}`)));
    }
  }
  await fault();
  isDone = true;
  await cluster.settle(Promise.all(loops));
  expect(failures).toEqual([]);
  return longestMs;
}

it.each([
  { nodes: 3, oneWay: false, forMs: 13_000 },
  { nodes: 3, oneWay: true, forMs: 9_000 },
  { nodes: 5, oneWay: true, forMs: 3_000 },
])('fails no request and applies none twice: %o', async ({ nodes, oneWay, forMs }) => {
  const cluster = await SimCluster.healthy({ nodes, shards: nodes, seed: forMs });
  const longestMs = await latenciesDuring(cluster, async () => {
    cluster.network.partition('n1', 'n2', oneWay);
    await cluster.scheduler.runFor(forMs);
    cluster.heal();
    await cluster.scheduler.runFor(4_000);
  });
  expect(Object.entries(longestMs).filter(([, ms]) => ms > 2_000)).toEqual([]);
});

it('does not take nodes that pause for a broken link', async () => {
  const marked = vi.spyOn(NodeLiveness.prototype, 'markLinkBroken');
  const tested = vi.spyOn(NodeLiveness.prototype, 'peersReaching');
  onTestFinished(() => void vi.restoreAllMocks());
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 3, seed: 1 });
  await latenciesDuring(cluster, async () => {
    tested.mockClear();
    for (let i = 0; i < 9; i++) {
      const clock = cluster.machine(`n${1 + (i % 3)}`).clock!;
      clock.pause();
      await cluster.scheduler.runFor(700);
      clock.resume();
      await cluster.scheduler.runFor(100);
    }
  });
  expect(tested).toHaveBeenCalled();
  expect(marked).not.toHaveBeenCalled();
});
