/** What the status and the preview report while three nodes on three hosts become five. */
import { expect, it } from 'vitest';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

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

it('reports no outage while leaders and replicas move to new nodes', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 6 });
  const { maps } = cluster.node('n3');
  for (const id of ['n4', 'n5', 'n6']) cluster.add(id, [...cluster.bootstrap.nodes.values()]);
  for (const id of ['n4', 'n5', 'n6']) await cluster.start(id);
  const moved = () => maps.map!.shards.flatMap(({ members }) => members).filter(({ node }) => node > 'n3').length;
  const untilMs = cluster.scheduler.nowMs + 15_000;
  while (cluster.scheduler.nowMs < untilMs) {
    // Short timeouts make each call a poll of its own.
    const polls = ['n1', 'n2', 'n3'].map((id) => cluster.node(id).admin.cluster({}, 1_000));
    for (const view of await cluster.settle(Promise.all(polls))) expect(unwrap(view).tolerates.nodes).toBe(1);
    await cluster.scheduler.runFor(10);
  }
  expect(moved()).toBe(9);
});

it('reports no outage during a transfer of leadership', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const status = async () => unwrap(await cluster.settle(cluster.node('n3').admin.cluster({}, 5_000)));
  // The shard can serve before every pair of nodes has exchanged heartbeats.
  while ((await status()).findings.length > 0) await cluster.scheduler.runFor(100);
  for (let round = 0; round < 20; round++) {
    const leader = cluster.leaderOf(1)!;
    expect(cluster.replica(leader, 1).transferLeader(leader === 'n1' ? 'n2' : 'n1').ok).toBe(true);
    await cluster.scheduler.runFor(round / 2);
    const { tolerates, findings } = await status();
    expect([tolerates.nodes, findings]).toEqual([1, []]);
    await cluster.scheduler.runFor(500);
  }
});
