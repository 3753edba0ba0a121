/** The throttle's wiring on a simulated cluster. */
import { expect, it } from 'vitest';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

it('limits background work on every node while one node has clients, and only then', async () => {
  const cluster = await SimCluster.healthy({ nodes: 4, shards: 1 });
  const controllers = [...cluster.machines.keys()].map((id) => cluster.node(id).rateController);
  const limited = (): number => controllers.filter(({ rate }) => Number.isFinite(rate)).length;
  expect(limited()).toBe(0);
  for (let i = 0; i < 50; i++) {
    await cluster.put('n4', 'key', 'value');
    await cluster.scheduler.runFor(100);
  }
  expect(limited()).toBe(4);
  expect(controllers.map(({ targetMs }) => targetMs)).toEqual([50, 50, 50, 50]);
  await cluster.until(() => limited() === 0, 'full speed', 3_000);
});

it('charges a move on both sides, and the cleanup after it', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  // Slot 3300 belongs to s1.
  for (let i = 0; i < 20; i++) await cluster.put('n1', `{b}${i}`, 'value');
  unwrap(await cluster.settle(cluster.node('n1').admin.move({ slots: '3300', to: 's2', dry_run: false }, 3_000)));
  await cluster.untilPlanEnds();
  const [source, destination] = [1, 2].map((shard) => cluster.node(cluster.leaderOf(shard)!).throttle.stats);
  expect([source!.copy.rows, destination!.import.rows]).toEqual([20, 20]);
  await cluster.until(() => source!.cleanup.rows >= 20, 'the cleanup');
});
