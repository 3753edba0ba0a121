/** A planned shutdown leaves no write with an unknown outcome. */
import { expect, it } from 'vitest';
import { mapOf } from '../../support/membership.js';
import { put, SimCluster } from '../../support/sim-cluster.js';

it('completes all writes if leadership returns during shutdown', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const preferred = mapOf(cluster).shards[0]!.members[0]!.node;
  const client = ['n1', 'n2', 'n3'].find((id) => id !== preferred)!;
  const leads = (): boolean => cluster.leaderOf(1) === preferred;
  await cluster.until(leads, `${preferred} to lead`);
  await cluster.settle(cluster.node(preferred).transferLeaderships());
  expect(leads()).toBe(false);
  await cluster.until(leads, `the shard to go back to ${preferred}`);

  const outcomes: string[] = [];
  let sent = 0;
  const write = (): void => {
    void cluster.send(client, put(`key-${++sent}`, 'v')).then(({ kind }) => outcomes.push(kind));
    if (sent < 200) cluster.scheduler.after(0.5, write);
  };
  write();
  await cluster.scheduler.runFor(20);
  await cluster.settle(cluster.node(preferred).close());
  cluster.kill(preferred);
  await cluster.until(() => outcomes.length === 200, 'all responses');
  expect(new Set(outcomes)).toEqual(new Set(['stored']));
});

it.each([
  [5, 1, 10],
  [15, 1, 2],
  [15, 1, 5],
])('completes all forwarded writes (sync %i ms, latency %i ms, seed %i)', async (syncMs, messageMs, seed) => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 3, seed });
  cluster.network.setFaults({ delayMinMs: messageMs / 4, delayMaxMs: messageMs });
  for (const { log } of cluster.machines.values()) log!.setSyncLatency(syncMs * 0.7, syncMs * 1.3);
  await cluster.scheduler.runFor(3_000);
  const stopped = cluster.leaderOf(1)!;
  const client = ['n1', 'n2', 'n3'].find((id) => id !== stopped)!;
  const outcomes: string[] = [];
  let sent = 0;
  const write = (): void => {
    void cluster.send(client, put(`key-${++sent}`, 'v')).then((outcome) => {
      outcomes.push(outcome.kind === 'failed' ? outcome.error.code : outcome.kind);
    });
    if (sent < 1_000) cluster.scheduler.after(0.5, write);
  };
  write();
  await cluster.scheduler.runFor(20);
  await cluster.settle(cluster.node(stopped).transferLeaderships());
  await cluster.settle(cluster.node(stopped).close());
  // Data already written to a socket is delivered after the process exits.
  await cluster.scheduler.runFor(20);
  cluster.kill(stopped);
  await cluster.until(() => outcomes.length === 1_000, 'all responses');
  expect(new Set(outcomes)).toEqual(new Set(['stored']));
});
