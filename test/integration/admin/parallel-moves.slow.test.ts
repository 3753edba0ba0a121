/** Tests growing a simulated cluster from three to six nodes while clients use every node. */
import { expect, it, onTestFinished, vi } from 'vitest';
import { replicaCounts } from '../../../src/shardctrl/planner/placement.ts';
import { SimEngines } from '../../support/engine/sim-engine.ts';
import { expectAll, expectSettled, fill, mapOf } from '../../support/membership.ts';
import { get, put, SimCluster } from '../../support/sim-cluster.ts';
import { TestWatch } from '../watch/test-watch.ts';

const SNAPSHOT_MS = 1_500;
const NEW_NODES = ['n4', 'n5', 'n6'];

/** Writes and reads through each node in turn until `isDone`. Returns the longest request. */
async function longestRequestMs(cluster: SimCluster, client: number, isDone: () => boolean): Promise<number> {
  let longestMs = 0;
  for (let i = 0; !isDone(); i++) {
    // A leadership transfer makes all members of a shard unready for an instant, so the old nodes are used regardless.
    const nodes = ['n1', 'n2', 'n3', ...NEW_NODES.filter((id) => cluster.node(id).admin.readiness().ready)];
    const key = `client-${client}-${(i >> 1) % 50}`;
    const startedMs = cluster.scheduler.nowMs;
    const outcome = await cluster.send(nodes[(i >> 1) % nodes.length]!, i % 2 === 0 ? put(key, 'v') : get(key));
    expect(outcome.kind).toBe(i % 2 === 0 ? 'stored' : 'found');
    longestMs = Math.max(longestMs, cluster.scheduler.nowMs - startedMs);
    await new Promise<void>((resolve) => cluster.scheduler.after(10, resolve));
  }
  return longestMs;
}

/** Delays only the receiver, so that the total does not depend on whether a new node happens to send a snapshot too. */
function slowDownSnapshots({ scheduler }: SimCluster): void {
  const { importFiles } = SimEngines.prototype;
  const spy = vi.spyOn(SimEngines.prototype, 'importFiles').mockImplementation(async function (this: SimEngines, name) {
    const files = await importFiles.call(this, name);
    const delay = () => new Promise<void>((resolve) => scheduler.after(SNAPSHOT_MS, resolve));
    return { ...files, finish: (...args) => delay().then(() => files.finish(...args)) };
  });
  onTestFinished(() => spy.mockRestore());
}

it('moves replicas to three new nodes at once, with one snapshot each and without stalling clients', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 8 });
  await fill(cluster, 'n1');
  slowDownSnapshots(cluster);
  for (const id of NEW_NODES) await cluster.join(id, ['n1']);
  let isDone = false;
  const clients = Promise.all([1, 2, 3, 4].map((client) => longestRequestMs(cluster, client, () => isDone)));
  const learners = () => mapOf(cluster).shards.flatMap(({ joining }) => joining.map(({ node }) => node));
  await cluster.until(() => new Set(learners()).size === 3, 'a learner on each new node');
  const n4 = cluster.node('n4').host;
  await cluster.until(() => n4.groups().some((id) => id !== 0 && n4.get(id)?.snapshotIncoming), 'a snapshot on n4');
  const openedMs = cluster.scheduler.nowMs;
  (await TestWatch.open(cluster, 'n4', 'prefix=key-')).stream.close();
  expect(cluster.scheduler.nowMs - openedMs).toBeLessThan(100);
  const isEven = () => [...replicaCounts(mapOf(cluster)).values()].every((count) => count === 4);
  expect(await cluster.until(() => isEven() && learners().length === 0, 'an even spread')).toBeLessThan(
    6 * SNAPSHOT_MS,
  );
  isDone = true;
  // A request that meets a leadership transfer is retried after 20 to 40 ms.
  expect(Math.max(...(await cluster.settle(clients)))).toBeLessThan(100);
  const total = (outcome: 'sent' | 'failed') =>
    cluster.nodes.reduce((sum, { host }) => sum + host.stats.snapshots[outcome], 0);
  // Twelve for the shards and two for the controller.
  expect([total('sent'), total('failed')]).toEqual([14, 0]);
  await expectSettled(cluster);
  await expectAll(cluster, 'n6');
  expect(cluster.errors).toEqual([]);
});
