/** Late requests under clock faults and in queues, and the cleanup of ended leases under further faults. */
import { expect, it, onTestFinished, vi } from 'vitest';
import { Reserved } from '../../../src/kv/api/data/reserved-keys.ts';
import { Method } from '../../../src/kv/cluster/rpc/typed-rpc.ts';
import { WriteDeadlines } from '../../../src/kv/cluster/time/write-deadlines.ts';
import type { DueRecord } from '../../../src/kv/storage/store/index.ts';
import { CONTROLLER_GROUP } from '../../../src/shardctrl/index.ts';
import { dropMessages } from '../../support/transport/raft-frames.ts';
import { requestedMethod } from '../../support/transport/rpc-frames.ts';
import { afterFirst, keyOn, transfer, useSoloCommits } from '../txn/helpers.ts';
import { LeaseCluster } from './lease-cluster.ts';

const followerOf = ({ sim }: LeaseCluster, group: number): string =>
  ['n1', 'n2'].find((id) => id !== sim.leaderOf(group))!;
const delay = ({ sim }: LeaseCluster, method: Method, delayMs: number): void =>
  sim.network.delayRpc((frame) => requestedMethod(frame) === method, delayMs);
const cutOff = ({ sim }: LeaseCluster, shard: number) =>
  sim.network.filterRaft((frame) => dropMessages(frame, shard, () => true));

it.each([30_000, -30_000])('discards only late writes after the wall clocks jump apart by %i ms', async (byMs) => {
  const cluster = await LeaseCluster.start({ shards: 1 });
  const { sim } = cluster;
  const node = followerOf(cluster, 1);
  delay(cluster, Method.Hello, 2_000);
  sim.machine(node).clock!.jumpWall(byMs);
  sim.machine(sim.leaderOf(1)!).clock!.jumpWall(-byMs);
  expect(await cluster.status('PUT /v1/kv/k?timeout=100ms', { node })).toBe(201);
  delay(cluster, Method.Write, 150);
  expect(await cluster.status('DELETE /v1/kv/k?timeout=100ms', { node })).toBe(504);
  await sim.scheduler.runFor(200);
  expect(await cluster.keys()).toEqual(['k']);
});

it.each([
  ['PUT /v1/kv/k', 1, 201],
  ['PUT /v1/admin/balance', CONTROLLER_GROUP, 200],
])('retries %s if its deadline was wrong for the clock of the leader', async (line, group, status) => {
  const cluster = await LeaseCluster.start({ shards: 1 });
  const node = followerOf(cluster, group);
  const observe = vi.spyOn(WriteDeadlines.prototype, 'observe');
  onTestFinished(() => observe.mockRestore());
  await cluster.sim.scheduler.runFor(1_100);
  delay(cluster, Method.Hello, 2_000);
  for (const each of new Set(observe.mock.contexts as WriteDeadlines[]))
    each.observe(cluster.sim.leaderOf(group)!, 0, 0);
  expect(await cluster.status(`${line}?timeout=500ms`, { node, body: { auto: true } })).toBe(status);
});

it('discards a transaction that times out before its decision, and a write that times out behind it', async () => {
  const cluster = await LeaseCluster.start();
  const { sim } = cluster;
  const [a, b] = [keyOn(sim, 1, 'a'), keyOn(sim, 2, 'b')];
  // Only a solo commit locks the home's key. sharing.slow.test.ts has the case of a shared commit.
  useSoloCommits();
  sim.replica(sim.leaderOf(2)!, 2).pauseProposals('test', 400);
  expect(await cluster.status('POST /v1/txn?timeout=100ms', { body: transfer(a, b) })).toBe(504);
  expect(await cluster.status(`PUT /v1/kv/${a}?timeout=100ms`, { node: sim.leaderOf(1)! })).toBe(503);
  await sim.scheduler.runFor(1_000);
  expect(await cluster.keys()).toEqual([]);
});

it('keeps the place of a repeated wait that ends at the same time as the abandoned one', async () => {
  const cluster = await LeaseCluster.start({ shards: 1 });
  const { sim } = cluster;
  const [node, holder, waiter] = [sim.leaderOf(1)!, await cluster.grant(), await cluster.grant()];
  await cluster.call(`POST /v1/locks/l?lease=${holder}`);
  void cluster.send(`POST /v1/locks/l?lease=${waiter}&wait=30s`, { node, isClientGone: () => true });
  await sim.scheduler.runFor(1_000);
  const repeated = cluster.send(`POST /v1/locks/l?lease=${waiter}&wait=29s`, { node });
  await sim.scheduler.runFor(7_000);
  await cluster.call(`DELETE /v1/locks/l?lease=${holder}`);
  expect((await sim.settle(repeated)).status).toBe(200);
});

it('releases the lock before it reports the end of a lease whose leader died as it ended it', async () => {
  const cluster = await LeaseCluster.start();
  const { sim } = cluster;
  const [lease, lock] = [await cluster.grant('2s', 1), keyOn(sim, 2, 'lock')];
  await cluster.attach(lease, [keyOn(sim, 3, 'key')]);
  await cluster.call(`POST /v1/locks/${lock}?lease=${lease}`);
  cutOff(cluster, 3);
  afterFirst(sim, 'txn', () => sim.kill(sim.leaderOf(1)!));
  await sim.until(() => sim.nodes.length === 2, 'the end of the lease');
  expect(await cluster.status(`POST /v1/leases/${lease}/renew`)).toBe(404);
  expect(await cluster.status(`GET /v1/locks/${lock}`)).toBe(404);
});

it('promptly releases the lock of a lease that expires behind many stuck ones', async () => {
  const cluster = await LeaseCluster.start();
  const { sim } = cluster;
  const [lock, tag] = [keyOn(sim, 1, 'lock'), keyOn(sim, 3, 'key')];
  const grant = async (ttl: string): Promise<string> => {
    const { id } = await cluster.send(`POST /v1/leases?near=${lock}`, { body: { ttl } });
    expect((await cluster.send(`PUT /v1/kv/{${tag}}${id}?lease=${id}`)).status).toBe(201);
    return id;
  };
  await sim.settle(Promise.all(Array.from({ length: 400 }, () => grant('2s'))));
  await cluster.call(`POST /v1/locks/${lock}?lease=${await sim.settle(grant('3s'))}`);
  const waiter = await cluster.grant('1h', 1);
  cutOff(cluster, 3);
  expect(await cluster.status(`POST /v1/locks/${lock}?lease=${waiter}&wait=5s`)).toBe(200);

  // With more stuck leases than fit into a pass, the next pass continues behind them.
  const due = (limit: number, after?: DueRecord) =>
    sim.settle(sim.shard(1).dueRecords(Reserved.Members, 2 ** 50, limit, after));
  // The scan sees only the rows that have reached the engine.
  await sim.settle(sim.replica(sim.leaderOf(1)!, 1).settled());
  const first = await due(300);
  const all = [...first, ...(await due(300, first.at(-1)))];
  expect([all.length, new Set(all.map(({ key }) => key.toString('latin1'))).size]).toEqual([401, 401]);
  sim.network.filterRaft(null);
  await cluster.untilStored(3);
});
