/** A planned shutdown leaves no write with an unknown outcome. */
import { expect, it, onTestFinished, vi } from 'vitest';
import { RemoteShards } from '../../../src/kv/data/txn/txn-rpc.ts';
import { LOCKED } from '../../../src/kv/storage/store/index.ts';
import { mapOf } from '../../support/membership.ts';
import { put, SimCluster } from '../../support/sim-cluster.ts';
import { expectNoLeftovers, keyOn, readAll, run, send, transfer, useSoloCommits } from '../txn/helpers.ts';

it('does not return a leadership to a node that has announced its stop', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const preferred = mapOf(cluster).shards[0]!.members[0]!.node;
  await cluster.until(() => cluster.leaderOf(1) === preferred, `${preferred} to lead`);
  await cluster.settle(cluster.node(preferred).prepareStop(5_000));
  await cluster.settle(cluster.node(preferred).transferLeaderships());
  await cluster.scheduler.runFor(20_000);
  expect(cluster.leaderOf(1)).not.toBe(preferred);
});

it('does not pass leaderships back and forth while all nodes stop', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 3 });
  // A node goes on transferring while it leads any group, so two nodes must lead different ones.
  for (const group of [1, 2, 3]) await cluster.chooseLeader(group, `n${group}`);
  const termOf = (): number => cluster.replica('n1', 1).term;
  const before = termOf();
  await cluster.settle(Promise.all(cluster.nodes.map((node) => node.prepareStop(5_000))));
  await cluster.settle(Promise.all(cluster.nodes.map((node) => node.transferLeaderships())));
  expect(termOf() - before).toBeLessThanOrEqual(3);
});

it.each([
  ['solo commits', useSoloCommits],
  ['shared commits', () => {}],
])('completes forwarded transactions that wait for another shard, with %s', async (_, setUp) => {
  setUp();
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  const [from, to] = [keyOn(cluster, 1, 'a'), keyOn(cluster, 2, 'b')];
  const stopped = cluster.leaderOf(1)!;
  const node = ['n1', 'n2', 'n3'].find((id) => id !== stopped)!;
  // As if the other shard's key stayed locked for the longest wait that a shard allows.
  const locked = new Promise<typeof LOCKED>((resolve) => cluster.scheduler.after(1_500, () => resolve(LOCKED)));
  const waits = vi.spyOn(RemoteShards.prototype, 'send').mockReturnValue(locked);
  onTestFinished(() => waits.mockRestore());
  const replies = [1, 2, 3].map(() => send(cluster, transfer(from, to), { node }));
  await cluster.until(() => waits.mock.calls.length > 0, 'the call to the other shard');
  waits.mockRestore();
  await cluster.settle(cluster.node(stopped).close());
  cluster.kill(stopped);
  expect((await cluster.settle(Promise.all(replies))).map(({ status }) => status)).toEqual([200, 200, 200]);
  expect((await run(cluster, readAll([from, to]), { node })).results).toMatchObject([{ value: '-3' }, { value: '3' }]);
  await expectNoLeftovers(cluster);
});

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
