/** What the status and the preview report while three nodes on three hosts become five. */
import { expect, it } from 'vitest';
import { SimCluster, unwrap } from '../../support/sim-cluster.js';

it('tolerates one host throughout, also if the second new node fails before it is a member', async () => {
  const cluster = new SimCluster({ nodes: 3, shards: 3 });
  async function start(id: string, host: string): Promise<void> {
    if (!cluster.machines.has(id)) cluster.add(id, [...cluster.bootstrap.nodes.values()]);
    cluster.machine(id).labels = { host };
    await cluster.start(id);
  }
  for (const [i, host] of [...'abc'].entries()) await start(`n${i + 1}`, host);
  await cluster.untilHealthy();
  const { admin, maps } = cluster.node('n3');
  async function expectOneHostUntil(isDone: () => boolean): Promise<void> {
    const deadlineMs = cluster.scheduler.nowMs + 120_000;
    do {
      expect(cluster.scheduler.nowMs).toBeLessThan(deadlineMs);
      expect(maps.map!.controller.members).not.toHaveLength(4);
      expect(unwrap(await cluster.settle(admin.cluster({}, 5_000))).tolerates.hosts).toBe(1);
      await cluster.scheduler.runFor(100);
    } while (!isDone());
  }

  await start('n4', 'a');
  await cluster.scheduler.runFor(20_000);
  await start('n5', 'b');
  await cluster.until(() => maps.map!.controller.joining.length > 0, 'the controller to grow');
  cluster.kill('n5');
  await expectOneHostUntil(() => maps.map!.controller.joining.length === 0);
  expect(maps.map!.controller.members).toHaveLength(3);
  await cluster.start('n5');
  await expectOneHostUntil(() => maps.map!.controller.members.length === 5);

  await cluster.untilHealthy();
  const preview = async (replicas: number) =>
    unwrap(await cluster.settle(admin.reshard({ replicas, dry_run: true }, 8_000))).warnings;
  expect(await preview(4)).toEqual([expect.stringContaining('will tolerate the failure of 0 hosts instead of 1')]);
  expect(await preview(5)).toEqual([]);
});
