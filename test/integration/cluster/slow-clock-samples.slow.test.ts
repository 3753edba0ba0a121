/** TTLs in a cluster where n1 restarts with a wrong clock, behind a link that is too slow to reveal the whole error. */
import { beforeEach, describe, expect, it, vi } from 'vitest';
import type { KvRecord } from '../../../src/kv/api/data/keys.ts';
import { leaseKey } from '../../../src/kv/api/format/lease-codec.ts';
import { Replica } from '../../../src/raft/runtime/replica.ts';
import { slotOfKey } from '../../../src/shardctrl/index.ts';
import { SIM_EPOCH_MS } from '../../support/clock.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { SimRedis } from '../../support/sim-redis.ts';

const TTL_MS = 8_000;
/** The round trip of the fast links, and rounding. */
const PRECISION_MS = 5;
/** A round trip of the slow link each for the margin and for the deletion, and the interval between deletions. */
const MAX_LATE_MS = 2_000;
const CONTEXT = { timeoutMs: 8_000, noForward: false, requestId: 'test' };

const stored = (key: string): Buffer => Buffer.from(`redis/0/${key}`);

// Only the test moves leaderships. The cluster would soon take them from the slow node.
const { transferLeader } = Replica.prototype;
beforeEach(() => {
  const spy = vi.spyOn(Replica.prototype, 'transferLeader').mockReturnValue({ ok: false, reason: 'not_leader' });
  return () => spy.mockRestore();
});

async function lead(cluster: SimCluster, id: string, shards = [1, 2]): Promise<void> {
  const isLed = (shard: number): boolean => {
    const leader = cluster.leaderOf(shard);
    if (leader !== null && leader !== id)
      cluster.machine(leader).clock!.run(() => transferLeader.call(cluster.replica(leader, shard), id));
    return leader === id;
  };
  await cluster.until(() => shards.map(isLed).every(Boolean), `${id} to lead`);
}

/** Returns the cluster, and a function that makes the link fast again. */
async function restarted(offsetMs: number, inboundMs: number, outboundMs: number) {
  // With the default timeout, a leadership transfer over the slow link would be abandoned.
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, raft: { electionTimeoutMs: 3_000 } });
  await lead(cluster, 'n2', [0, 1, 2]);
  cluster.kill('n1');
  await cluster.scheduler.runFor(3_000);
  const { network } = cluster;
  const fast = network.delayOfMs.bind(network);
  network.delayOfMs = (link) => fast(link) + (link.to === 'n1' ? inboundMs : link.from === 'n1' ? outboundMs : 0);
  cluster.machine('n1').wallOffsetMs = offsetMs;
  await cluster.start('n1');
  await cluster.scheduler.runFor(8_000);
  return { cluster, speedUp: () => void Object.assign(network, { delayOfMs: fast }) };
}

/** Sets a TTL through the leader in each way, runs `meanwhile`, and checks that none ends early. */
async function expectFullTtls(cluster: SimCluster, leader: string, meanwhile: () => unknown): Promise<void> {
  const { scheduler } = cluster;
  await lead(cluster, leader);
  const redis = new SimRedis(cluster);
  const set = (key: string) => `SET ${key} v PX ${TTL_MS}`;
  const startMs = scheduler.nowMs;
  const pipelines = [
    [`${set('lock')} NX`],
    [set('{b}piped1'), set('{b}piped2')],
    ['MULTI', set('{a}1'), set('{a}2'), 'EXEC'],
    // These keys are on different shards.
    ['MULTI', set('{a}'), set('{b}'), 'EXEC'],
    [`SET dated v PXAT ${Math.ceil(cluster.machine('n3').clock!.wallMs()) + TTL_MS}`],
  ];
  const { leases } = cluster.node(leader).kv;
  const granting = leases.grant({ ttlMs: TTL_MS, scope: '' }, CONTEXT);
  await cluster.settle(Promise.all(pipelines.map((commands) => redis.connect(leader).send(...commands))));
  const lease = unwrap(await cluster.settle(granting));
  const keys = ['lock', '{b}piped1', '{b}piped2', '{a}1', '{a}2', '{a}', '{b}', 'dated'].map(stored);
  const shardOf = (key: Buffer) => cluster.node('n3').maps.ownerOf(slotOfKey(key));
  const lookup = (key: Buffer) => cluster.shard(shardOf(key)).lookup(key);
  const all = [...keys, leaseKey(lease)];
  await cluster.until(() => all.every((key) => lookup(key).kind === 'found'), 'the writes');
  const expiries = all.map((key) => (lookup(key) as { record: KvRecord }).record.expiresMs);
  const endMs = scheduler.nowMs + TTL_MS + MAX_LATE_MS;
  await meanwhile();

  // A write just before the end brings each shard's clock up to date, as a rival's attempt would.
  expect(scheduler.nowMs).toBeLessThan(startMs + TTL_MS - PRECISION_MS);
  await scheduler.runFor(startMs + TTL_MS - PRECISION_MS - scheduler.nowMs);
  const attempts = ['lock', '{a}', '{b}'].map((key) =>
    redis.connect(cluster.leaderOf(shardOf(stored(key)))!).send(`SET ${key} rival NX`),
  );
  expect((await cluster.settle(Promise.all(attempts))).flat()).toEqual([null, null, null]);
  // Most clocks are right, so cluster time is the true time.
  expect(Math.min(...expiries)).toBeGreaterThanOrEqual(SIM_EPOCH_MS + startMs + TTL_MS - PRECISION_MS);
  await cluster.until(
    () => keys.every((key) => lookup(key).kind === 'missing'),
    'the keys to expire',
    endMs - scheduler.nowMs,
  );
}

describe.each([-3_600_000, -2_000, -90, 0, 400, 2_000])('with a clock that is off by %i ms', (offsetMs) => {
  describe.each([
    [0, 0],
    [600, 0],
    [0, 600],
    [400, 400],
  ])('and delays of %i ms in and %i ms out, no TTL is short', (inboundMs, outboundMs) => {
    it('if the node sets it, and its link recovers', async () => {
      const { cluster, speedUp } = await restarted(offsetMs, inboundMs, outboundMs);
      await expectFullTtls(cluster, 'n1', speedUp);
    });

    it.each([
      ['n1', 'n2'],
      ['n2', 'n1'],
    ])('if %s sets it, and %s becomes the leader', async (first, second) => {
      const { cluster } = await restarted(offsetMs, inboundMs, outboundMs);
      await expectFullTtls(cluster, first, () => lead(cluster, second));
    });
  });
});

it('keeps a TTL whose slot moves to a shard with a right clock', async () => {
  const { cluster, speedUp } = await restarted(-2_000, 600, 0);
  await expectFullTtls(cluster, 'n1', async () => {
    speedUp();
    await lead(cluster, 'n2', [1]);
    unwrap(await cluster.settle(cluster.node('n2').admin.reshard({ shards: 1, by: 'slots', dry_run: false }, 5_000)));
    await cluster.until(() => cluster.shard(1).serves(slotOfKey(stored('{a}'))), 'the slot to move');
  });
});

it('replays a write for ten minutes if the node has recorded it with a clock that was behind', async () => {
  const { cluster, speedUp } = await restarted(-2_000, 600, 0);
  await lead(cluster, 'n1');
  const endMs = cluster.scheduler.nowMs + 600_000;
  await cluster.put('n1', 'k', 'first', { idempotencyKey: 'once' });
  speedUp();
  await cluster.put('n1', 'k', 'second');
  await cluster.scheduler.runFor(endMs - PRECISION_MS - cluster.scheduler.nowMs);
  await cluster.put('n1', 'k', 'first', { idempotencyKey: 'once' });
  expect(await cluster.value('n1', 'k')).toBe('second');
});
