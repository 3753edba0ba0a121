/** What becomes of a node's leaderships when it is asked to stop. */
import { expect, it } from 'vitest';
import { mapOf } from '../../support/membership.js';
import { put, SimCluster } from '../../support/sim-cluster.js';

it('no write is in doubt because a leadership came back while the node finished its requests', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const preferred = mapOf(cluster).shards[0]!.members[0]!.node;
  const client = ['n1', 'n2', 'n3'].find((id) => id !== preferred)!;
  const leads = (): boolean => cluster.leaderOf(1) === preferred;
  await cluster.until(leads, `${preferred} to lead`);
  await cluster.settle(cluster.node(preferred).transferLeaderships());
  expect(leads()).toBe(false);
  await cluster.until(leads, `the shard to go back to ${preferred}`);

  const ends: string[] = [];
  let asked = 0;
  const write = (): void => {
    void cluster.send(client, put(`key-${++asked}`, 'v')).then(({ kind }) => ends.push(kind));
    if (asked < 200) cluster.scheduler.after(0.5, write);
  };
  write();
  await cluster.scheduler.runFor(20);
  await cluster.settle(cluster.node(preferred).close());
  cluster.kill(preferred);
  await cluster.until(() => ends.length === 200, 'all answers');
  expect(new Set(ends)).toEqual(new Set(['stored']));
});

it.each([
  [5, 1, 10],
  [15, 1, 2],
  [15, 1, 5],
])(
  'leaves no write in doubt that others pass on either, where a sync takes %i ms and a message up to %i (seed %i)',
  async (syncMs, messageMs, seed) => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 3, seed });
    cluster.network.setFaults({ delayMinMs: messageMs / 4, delayMaxMs: messageMs });
    for (const { log } of cluster.machines.values()) log!.setSyncLatency(syncMs * 0.7, syncMs * 1.3);
    await cluster.scheduler.runFor(3_000);
    const stopped = cluster.leaderOf(1)!;
    const client = ['n1', 'n2', 'n3'].find((id) => id !== stopped)!;
    const ends: string[] = [];
    let asked = 0;
    const write = (): void => {
      void cluster.send(client, put(`key-${++asked}`, 'v')).then((outcome) => {
        ends.push(outcome.kind === 'failed' ? outcome.error.code : outcome.kind);
      });
      if (asked < 1_000) cluster.scheduler.after(0.5, write);
    };
    write();
    await cluster.scheduler.runFor(20);
    await cluster.settle(cluster.node(stopped).transferLeaderships());
    await cluster.settle(cluster.node(stopped).close());
    // What has been written to a socket arrives also after the process has ended.
    await cluster.scheduler.runFor(20);
    cluster.kill(stopped);
    await cluster.until(() => ends.length === 1_000, 'all answers');
    expect(new Set(ends)).toEqual(new Set(['stored']));
  },
);
