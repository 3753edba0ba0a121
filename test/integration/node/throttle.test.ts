/** The throttle's wiring on a simulated cluster. */
import { expect, it } from 'vitest';
import { SimCluster } from '../../support/sim-cluster.js';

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
  expect(controllers.map(({ targetMs }) => targetMs !== null)).toEqual([false, false, false, true]);
  await cluster.until(() => limited() === 0, 'full speed', 3_000);
});
