/** Followers learn of commits with the next message, or at once if something waits for them. */
import { expect, it } from 'vitest';
import { decodeMessages, MessageType } from '../../../src/raft/index.ts';
import { LeaseCluster } from '../lease/lease-cluster.ts';
import { ownerOf, TestWatch } from '../watch/test-watch.ts';

const ROUNDS = 20;

/** Every message takes 1 ms. */
async function start(shape = {}) {
  const cluster = await LeaseCluster.start({ shards: 1, ...shape });
  const { sim } = cluster;
  sim.network.setFaults({ delayMinMs: 1, delayMaxMs: 1 });
  const leader = sim.leaderOf(1)!;
  const follower = sim.nodes[0]!.maps.membersOf(1).findLast((node) => node !== leader)!;
  const seen = { notices: 0 };
  sim.network.filterRaft((frame) => {
    decodeMessages(Buffer.from(frame), (_, message) => {
      if (message.type === MessageType.Append && message.entries.length === 0) seen.notices++;
    });
    return frame;
  });
  /** Returns the longest time that `wait` takes after `prepare`, at various phases of the heartbeat. */
  const slowestMs = async (prepare: (round: number) => Promise<unknown>, wait: (round: number) => Promise<unknown>) => {
    let maxMs = 0;
    for (let round = 0; round < ROUNDS; round++) {
      await sim.scheduler.runFor(37);
      await prepare(round);
      const startMs = cluster.nowMs;
      await wait(round);
      maxMs = Math.max(maxMs, cluster.nowMs - startMs);
    }
    return Math.round(maxMs);
  };
  const write = (round: number) => cluster.call('PUT /v1/kv/k', { node: leader, body: `${round}` });
  const caughtUp = () =>
    sim.until(() => sim.replica(follower, 1).applied === sim.replica(leader, 1).applied, 'the follower to apply');
  return { cluster, sim, leader, follower, seen, slowestMs, write, caughtUp };
}

it('sends no notice for plain writes, which followers apply by the next heartbeat', async () => {
  const { sim, seen, slowestMs, write, caughtUp } = await start();
  expect(await slowestMs(write, caughtUp)).toBeLessThanOrEqual(sim.raft.heartbeatMs + 5);
  // A heartbeat response that overtakes an acknowledgement also causes an empty Append.
  expect(seen.notices).toBeLessThan(ROUNDS / 4);
});

it.each([
  [3, 3],
  [5, 6],
])('does not delay a linearizable read on a follower among %i voters', { tags: 'slow' }, async (nodes, limitMs) => {
  const { cluster, follower, slowestMs, write } = await start({ nodes, replicas: nodes });
  expect(await slowestMs(write, () => cluster.call('GET /v1/kv/k', { node: follower }))).toBeLessThanOrEqual(limitMs);
});

it.each(['/k?consistency=stale', '/k?consistency=session', '?consistency=stale', '?consistency=session'])(
  'keeps a follower current while it serves GET /v1/kv%s, and no longer',
  { tags: 'slow' },
  async (target) => {
    const { cluster, sim, follower, seen, slowestMs, write, caughtUp } = await start();
    await write(0);
    await caughtUp();
    expect(await cluster.status(`GET /v1/kv${target}`, { node: follower })).toBe(200);
    expect(await slowestMs(write, caughtUp)).toBeLessThanOrEqual(2);
    await sim.scheduler.runFor(11_000);
    seen.notices = 0;
    await slowestMs(write, caughtUp);
    expect(seen.notices).toBeLessThan(ROUNDS / 4);
  },
);

it('delivers events on a follower at once, also after a long silence', { tags: 'slow' }, async () => {
  const { sim, follower, slowestMs, write } = await start();
  const watch = await TestWatch.open(sim, follower, 'key=k');
  await watch.next('progress');
  await sim.scheduler.runFor(11_000);
  expect(await slowestMs(write, (round) => watch.read(round + 1))).toBeLessThanOrEqual(3);
});

it('hands a lock to a waiter on a follower at once', { tags: 'slow' }, async () => {
  const { cluster, sim, leader, follower, slowestMs } = await start();
  const leases = [await cluster.grant(), await cluster.grant()];
  const lock = (round: number) => `/v1/locks/l?lease=${leases[round % 2]}`;
  let granted = cluster.call(`POST ${lock(0)}`);
  await granted;
  const release = async (round: number) => {
    granted = cluster.send(`POST ${lock(round + 1)}&wait=1m`, { node: follower });
    await sim.scheduler.runFor(50);
    await cluster.call(`DELETE ${lock(round)}`, { node: leader });
  };
  expect(await slowestMs(release, () => sim.settle(granted))).toBeLessThanOrEqual(7);
});

it('does not delay a read on a follower that waits for the lock of a transaction', { tags: 'slow' }, async () => {
  const { cluster, sim, slowestMs } = await start({ shards: 2 });
  const keys = [1, 2].map((shard) => [...'abcdefgh'].find((key) => ownerOf(sim, key) === shard));
  const commit = () => cluster.call('POST /v1/txn', { body: { success: keys.map((key) => ({ op: 'incr', key })) } });
  const reads = () =>
    ['n1', 'n2', 'n3'].flatMap((node) => keys.map((key) => cluster.send(`GET /v1/kv/${key}`, { node })));
  expect(await slowestMs(commit, () => sim.settle(Promise.all(reads())))).toBeLessThanOrEqual(7);
});

it('needs one round for a list after a write, on a follower that serves lists', { tags: 'slow' }, async () => {
  const { cluster, follower, slowestMs, write } = await start({ shards: 2 });
  await cluster.call('GET /v1/kv', { node: follower });
  const writeAndWait = (round: number) => write(round).then(() => cluster.sim.scheduler.runFor(10));
  expect(await slowestMs(writeAndWait, () => cluster.call('GET /v1/kv', { node: follower }))).toBeLessThanOrEqual(3);
});

it('applies a stream of writes without delay on a follower, whose staleness stays bounded', {
  tags: 'slow',
}, async () => {
  const { sim, follower, write, caughtUp } = await start();
  const replica = sim.replica(follower, 1);
  for (let i = 0; i < 200; i++) {
    await write(i);
    expect(replica.stalenessMs()).toBeLessThan(2 * sim.raft.heartbeatMs + 10);
    expect(replica.commit - replica.applied).toBeLessThanOrEqual(1);
  }
  await caughtUp();
});

it('shows a recent write to the first stale reads on a follower', async () => {
  const { cluster, sim, follower, write } = await start();
  await write(0);
  const reads = ['/k', '/k', ''].map((path) => cluster.send(`GET /v1/kv${path}?consistency=stale`, { node: follower }));
  expect(await sim.settle(Promise.all(reads), 10)).toMatchObject([
    { status: 200 },
    { status: 200 },
    { items: [{ key: 'k' }] },
  ]);
});

it('serves the first stale read on a follower that is cut off', async () => {
  const { cluster, sim, follower, write, caughtUp } = await start();
  await write(0);
  await caughtUp();
  await write(1);
  sim.isolate(follower);
  expect(await sim.settle(cluster.send('GET /v1/kv/k?consistency=stale', { node: follower }), 60)).toMatchObject({
    status: 200,
  });
});
