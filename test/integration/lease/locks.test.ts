/** Fair locks over HTTP. */
import { expect, it, vi } from 'vitest';
import { MAX_LOCK_HOLDER_BYTES, MAX_LOCK_QUEUE_BYTES } from '../../../src/kv/api/limits/cluster-limits.ts';
import { LEVEL_3 } from '../../../src/shardctrl/index.ts';
import { ownerOf, TestWatch } from '../watch/test-watch.ts';
import { LeaseCluster } from './lease-cluster.ts';

const acquire = (lease: string, query = ''): string => `POST /v1/locks/a/l?lease=${lease}${query}`;
const release = (lease: string): string => `DELETE /v1/locks/a/l?lease=${lease}`;
const DESCRIBE = 'GET /v1/locks/a/l';

/** Takes the lock with one lease, and queues the others in order on the three nodes. */
async function queue(cluster: LeaseCluster, waiters: number, query = '&wait=10m') {
  const leases = [await cluster.grant()];
  const grants = [Promise.resolve(await cluster.call(acquire(leases[0]!), { body: { holder: '0' } }))];
  for (let i = 1; i <= waiters; i++) {
    leases.push(await cluster.grant());
    grants.push(cluster.send(acquire(leases[i]!, query), { node: `n${(i % 3) + 1}`, body: { holder: `${i}` } }));
    await cluster.sim.until(() => waiting(cluster) === i, 'the request to wait');
  }
  return { leases, grants };
}

const waiting = ({ sim }: LeaseCluster): number =>
  sim.nodes.reduce((sum, { coordination }) => sum + coordination.locks.waits.size, 0);

it('is granted in order with rising tokens, and its key changes only at a handover', async () => {
  const cluster = await LeaseCluster.start();
  const watch = await TestWatch.open(cluster.sim, 'n2', 'prefix=');
  const { leases, grants } = await queue(cluster, 4);
  let previous = 0;
  for (const [i, lease] of leases.entries()) {
    const { token } = await cluster.sim.settle(grants[i]!, 100);
    expect(Number(token)).toBeGreaterThan(previous);
    expect(await cluster.call(DESCRIBE)).toMatchObject({ holder: `${i}`, token, waiters: 4 - i });
    const fence = (revision: unknown) =>
      cluster.call('POST /v1/txn', { body: { compare: [{ key: 'a/l', revision }] } });
    expect([(await fence(token)).succeeded, (await fence(previous)).succeeded]).toEqual([true, false]);
    expect(waiting(cluster)).toBe(4 - i);
    await cluster.call(i % 2 === 0 ? release(lease) : `DELETE /v1/leases/${lease}`);
    previous = Number(token);
  }
  const puts = leases.map((id, i) => `a/l=${JSON.stringify({ id, holder: `${i}` })}`);
  expect(await watch.read(6)).toEqual([...puts, 'delete a/l']);
  expect(await cluster.call(DESCRIBE)).toMatchObject({ status: 404, code: 'lock_not_found' });
  await cluster.sim.until(() => cluster.sim.nodes.every(({ watches }) => watches.watcherCount <= 1), 'watches to end');
});

it('costs the nodes as many operations per handover with 10 waiters as with 150', { tags: 'slow' }, async () => {
  const costs: number[] = [];
  for (const waiters of [10, 150]) {
    const cluster = await LeaseCluster.start({ shards: 1 });
    const { leases, grants } = await queue(cluster, waiters);
    const operations = (): number => cluster.sim.nodes.reduce((sum, { router }) => sum + router.admitted, 0);
    const handovers: number[] = [];
    for (let i = 0; i < 5; i++) {
      const before = operations();
      await cluster.call(release(leases[i]!));
      await cluster.sim.settle(grants[i + 1]!);
      await cluster.sim.scheduler.runFor(50);
      handovers.push(operations() - before);
    }
    // The cheapest one includes no periodic poll.
    costs.push(Math.min(...handovers));
  }
  expect(costs).toEqual([4, 4]);
});

it('hands over with one log entry and no linearizable read if the lease is on its shard', async () => {
  const cluster = await LeaseCluster.start({ shards: 1 });
  const { sim } = cluster;
  const { leases, grants } = await queue(cluster, 6);
  await sim.scheduler.runFor(50);
  const reads = [...sim.machines.keys()].map((id) => vi.spyOn(sim.replica(id, 1), 'read'));
  const leader = sim.replica(sim.leaderOf(1)!, 1);
  const before = leader.lastIndex;
  // Each node has one of these waiters. The former holder queues again, as in a loop.
  for (let i = 0; i < 3; i++) {
    await cluster.call(release(leases[i]!));
    expect(await sim.settle(grants[i + 1]!, 100)).toMatchObject({ status: 200 });
    void cluster.send(acquire(leases[i]!, '&wait=10m'));
    await sim.until(() => waiting(cluster) === 6, 'the request to wait');
  }
  expect(leader.lastIndex - before).toBe(3 * 2);
  expect(reads.flatMap(({ mock }) => mock.calls).length).toBe(0);
});

it('does not take an earlier grant to the lease, which a lagging node sees late, for a new one', async () => {
  const cluster = await LeaseCluster.start({ shards: 1 });
  const { sim } = cluster;
  await sim.chooseLeader(1, 'n2');
  // The last waiter is on n1, which therefore watches the lock.
  const { leases, grants } = await queue(cluster, 3);
  await sim.scheduler.runFor(50);
  sim.network.filterRaft((frame, _, to) => (to === 'n1' ? null : frame));
  for (const lease of leases.slice(0, 2)) await cluster.call(release(lease), { node: 'n2' });
  await sim.settle(grants[2]!, 100);
  const again = cluster.send(acquire(leases[1]!, '&wait=10m'), { node: 'n1' });
  await sim.until(() => waiting(cluster) === 2, 'the request to wait');
  sim.network.filterRaft(null);
  await sim.scheduler.runFor(500);
  expect(waiting(cluster)).toBe(2);
  for (const lease of leases.slice(2)) await cluster.call(release(lease));
  const { token } = await sim.settle(again, 100);
  expect(await cluster.call(DESCRIBE)).toMatchObject({ token, waiters: 0 });
});

it('fails after the wait, and keeps the place only if asked to', { tags: 'slow' }, async () => {
  const cluster = await LeaseCluster.start();
  const { leases } = await queue(cluster, 0);
  const lease = await cluster.grant();
  for (const [query, waitMs, waiters] of [
    ['', 0, 0],
    ['&wait=1s', 1_000, 0],
    ['&keep_place=true', 0, 1],
    ['&wait=1s&keep_place=true', 1_000, 1],
  ] as const) {
    const startMs = cluster.nowMs;
    expect(await cluster.call(acquire(lease, query))).toMatchObject({ status: 409, code: 'lock_held' });
    expect(cluster.nowMs - startMs).toBeCloseTo(waitMs, -2.3);
    expect(await cluster.call(DESCRIBE)).toMatchObject({ waiters });
  }
  expect(await cluster.call(release(leases[0]!))).toMatchObject({ released: true });
  const { token } = await cluster.call(DESCRIBE);
  expect(await cluster.call(acquire(lease))).toMatchObject({ status: 200, token });
});

it('keeps the place for a repeated request, although the first one ends', { tags: 'slow' }, async () => {
  const cluster = await LeaseCluster.start();
  const { leases, grants } = await queue(cluster, 1, '&wait=1s');
  await cluster.call(acquire(await cluster.grant(), '&keep_place=true'));
  const repeated = cluster.send(acquire(leases[1]!, '&wait=1m'), { node: 'n3' });
  expect(await cluster.sim.settle(grants[1]!)).toMatchObject({ status: 409 });
  expect(await cluster.call(DESCRIBE)).toMatchObject({ waiters: 2 });
  await cluster.call(release(leases[0]!));
  expect(await cluster.sim.settle(repeated, 100)).toMatchObject({ status: 200 });
});

it.each(['', '&wait=200ms'])(
  'keeps waiting although a later request of its lease with "%s" fails',
  { tags: 'slow' },
  async (wait) => {
    const cluster = await LeaseCluster.start();
    const { leases, grants } = await queue(cluster, 2);
    expect(await cluster.status(acquire(leases[1]!, wait))).toBe(409);
    expect(await cluster.call(DESCRIBE)).toMatchObject({ waiters: 2 });
    await cluster.call(release(leases[0]!));
    expect(await cluster.sim.settle(grants[1]!, 100)).toMatchObject({ status: 200 });
  },
);

it('grants nothing when a waiter leaves or loses its lease, and tells that waiter', { tags: 'slow' }, async () => {
  const cluster = await LeaseCluster.start();
  const { leases, grants } = await queue(cluster, 3);
  expect(await cluster.call(release(leases[1]!))).toMatchObject({ status: 200, released: false });
  await cluster.call(`DELETE /v1/leases/${leases[2]}`);
  const ended = await cluster.sim.settle(Promise.all(grants.slice(1, 3)), 1_500);
  expect(ended).toMatchObject([{ code: 'lock_held' }, { code: 'lease_not_found' }]);
  expect(await cluster.call(DESCRIBE)).toMatchObject({ holder: '0', waiters: 1 });
  expect(waiting(cluster)).toBe(1);
});

it('gives up the place of a client that has gone, after a time for its retry', { tags: 'slow' }, async () => {
  const cluster = await LeaseCluster.start();
  await queue(cluster, 0);
  await cluster.call(acquire(await cluster.grant(), '&wait=1h'), { isClientGone: () => waiting(cluster) > 0 });
  await cluster.sim.scheduler.runFor(4_000);
  expect(await cluster.call(DESCRIBE)).toMatchObject({ waiters: 1 });
  await cluster.sim.scheduler.runFor(1_500);
  expect(await cluster.call(DESCRIBE)).toMatchObject({ waiters: 0 });
});

it('keeps the queue when the node of a waiter dies and the slot moves', { tags: 'slow' }, async () => {
  const cluster = await LeaseCluster.start();
  const { leases, grants } = await queue(cluster, 2);
  await cluster.startMove(Buffer.from('a/l'), (ownerOf(cluster.sim, 'a/l') % 3) + 1);
  await cluster.sim.untilPlanEnds();
  cluster.sim.kill('n2');
  const repeated = cluster.send(acquire(leases[1]!, '&wait=1m'));
  await cluster.sim.until(() => waiting(cluster) === 2, 'the repeated request');
  await cluster.call(release(leases[0]!));
  expect(await cluster.sim.settle(repeated)).toMatchObject({ status: 200 });
  await cluster.call(release(leases[1]!));
  expect(await cluster.sim.settle(grants[2]!)).toMatchObject({ status: 200 });
});

it('passes to the next waiter when its key is deleted or expires, below feature level 4', {
  tags: 'slow',
}, async () => {
  const cluster = await LeaseCluster.start({ level: LEVEL_3 });
  const { grants } = await queue(cluster, 2);
  await cluster.call('DELETE /v1/kv/a/l');
  expect(await cluster.sim.settle(grants[1]!, 100)).toMatchObject({ status: 200 });
  await cluster.call('PUT /v1/kv/a/l?ttl=500ms', { body: 'not JSON' });
  expect(await cluster.call(DESCRIBE)).toMatchObject({ holder: null, waiters: 1 });
  expect(await cluster.sim.settle(grants[2]!, 800)).toMatchObject({ status: 200 });
});

it('refuses waiters beyond the size of its queue', { tags: 'slow' }, async () => {
  const cluster = await LeaseCluster.start({ shards: 1 });
  const body = { holder: 'x'.repeat(MAX_LOCK_HOLDER_BYTES) };
  const statuses: number[] = [];
  while (statuses.length <= MAX_LOCK_QUEUE_BYTES / MAX_LOCK_HOLDER_BYTES) {
    statuses.push(await cluster.status(acquire(await cluster.grant(), '&keep_place=true'), { body }));
  }
  expect(statuses.slice(-2)).toEqual([409, 429]);
});

it('releases only the acquisition that a token names, and replays a release with an idempotency key', {
  tags: 'slow',
}, async () => {
  const cluster = await LeaseCluster.start();
  const { leases, grants } = await queue(cluster, 1);
  const [holder, waiter] = leases.map(release);
  const { token } = await grants[0]!;
  for (const line of [`${waiter}&token=${token}`, `${holder}&token=0`, `${holder}&token=${'9'.repeat(30)}`])
    expect(await cluster.call(line)).toMatchObject({ code: 'lock_not_found' });
  for (const bad of ['', '-1', '1.5']) expect(await cluster.status(`${holder}&token=${bad}`)).toBe(400);
  expect(await cluster.call(DESCRIBE)).toMatchObject({ token, waiters: 1 });
  const headers = { 'idempotency-key': 'once' };
  for (const node of ['n1', 'n2'])
    expect(await cluster.call(`${holder}&token=${token}`, { node, headers })).toMatchObject({ released: true });
  expect(await cluster.call(waiter!, { headers })).toMatchObject({ code: 'conflict' });
});
