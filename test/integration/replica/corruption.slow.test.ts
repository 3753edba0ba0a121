/** A replica with unreadable state stops, and its requests fail over to healthy replicas. */
import { describe, expect, it } from 'vitest';
import { SimCluster } from '../../support/sim-cluster.ts';

const KEYS = Array.from({ length: 40 }, (_, i) => `key-${i}`);
const RECORD_TABLE = 0x10;
/** The seed picks the flipped bit. A record's format and lengths are checked first, since they locate what the checksums cover. */
const CORRUPT_RECORD = /checksum|unknown record format|record lengths do not add up/;

async function corruptLeader(seed: number, rest = '') {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, seed });
  for (const key of KEYS) await cluster.put('n1', key, `value of ${key}${rest}`);
  const leader = cluster.leaderOf(1)!;
  // Kept, because the host soon replaces it with a rebuilt one.
  const replica = cluster.replica(leader, 1);
  await cluster.settle(replica.settled());
  const { engines } = cluster.machine(leader);
  const name = (await engines.list()).find((each) => each.startsWith('g1-'))!;
  expect(engines.flipBit(name, cluster.random, (key) => key[0] === RECORD_TABLE)).not.toBeNull();
  return { cluster, leader, replica };
}

describe('a corrupt row on the leader', () => {
  it('does not block a migration', async () => {
    const { cluster, replica } = await corruptLeader(38);
    const [first, second] = cluster.node('n1').maps.map!.shards;
    const slots = first!.slots.map(([a, b]) => `${a}-${b}`).join(',');
    const started = cluster.node('n1').admin.move({ slots, to: `s${second!.id}`, dry_run: false }, 5_000);
    expect((await cluster.settle(started)).ok).toBe(true);
    await cluster.untilPlanEnds();
    expect(cluster.controller().latestPlan()).toMatchObject({ status: 'done' });
    for (const key of KEYS) expect(await cluster.value('n2', key)).toBe(`value of ${key}`);
    expect(replica.failure).toMatch(CORRUPT_RECORD);
  });

  it('stops the replica, and reads fail over', async () => {
    // Too large for the row cache, so every read goes to the engine.
    const long = 'x'.repeat(5_000);
    const { cluster, leader, replica } = await corruptLeader(40, long);
    for (const key of KEYS) expect(await cluster.value(leader, key)).toBe(`value of ${key}${long}`);
    expect(replica.failure).toMatch(CORRUPT_RECORD);
    expect(cluster.leaderOf(1)).not.toBe(leader);
  });

  it('stops the replica, and lists fail over', async () => {
    const { cluster, leader, replica } = await corruptLeader(39);
    const request = { kind: 'list' as const, start: Buffer.alloc(0), end: null, limit: 1_000, keysOnly: false };
    const context = { timeoutMs: 8_000, noForward: false, requestId: 'test' };
    const list = { ...request, consistency: 'linearizable', maxStalenessMs: null } as const;
    const outcome = await cluster.settle(cluster.node(leader).kv.list(list, context));
    if (outcome.kind !== 'page') throw new Error(JSON.stringify(outcome));
    expect(outcome.items.map(({ key, value }) => [String(key), String(value)])).toEqual(
      [...KEYS].sort().map((key) => [key, `value of ${key}`]),
    );
    expect(replica.failure).toMatch(CORRUPT_RECORD);
    expect(cluster.leaderOf(1)).not.toBe(leader);
  });
});

describe('an unreadable block', () => {
  const LONG = 'x'.repeat(1_000);

  /** Writes more than the row cache holds, so most reads go to the engine. */
  async function unreadableAt(seed: number, pick: (cluster: SimCluster) => string) {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2, seed });
    const keys = Array.from({ length: 400 }, (_, i) => `key-${i}`);
    for (const key of keys) await cluster.put('n1', key, `${key} ${LONG}`);
    const node = pick(cluster);
    await cluster.settle(cluster.replica(node, 1).settled());
    const { engines } = cluster.machine(node);
    const name = (await engines.list()).find((each) => each.startsWith('g1-'))!;
    expect(engines.corruptBlock(name, cluster.random, (key) => key[0] === RECORD_TABLE)).not.toBeNull();
    // Kept, because the host soon replaces it with a rebuilt one.
    const replica = cluster.replica(node, 1);
    const reason = (): string => replica.failure ?? 'none';
    return { cluster, keys, node, reason };
  }

  const leaderOf = (cluster: SimCluster): string => cluster.leaderOf(1)!;
  const followerOf = (cluster: SimCluster): string =>
    ['n1', 'n2', 'n3', 'n4'].find((id) => id !== cluster.leaderOf(1) && cluster.node(id).host.get(1) !== undefined)!;
  const outsiderOf = (cluster: SimCluster): string =>
    ['n1', 'n2', 'n3', 'n4'].find((id) => !cluster.node(id).host.has(1))!;
  /** The member that a node without a replica tries first while the leader is unknown. */
  const firstTriedOf = (cluster: SimCluster): string => cluster.node(outsiderOf(cluster)).maps.membersOf(1)[1]!;

  it('stops the replica, and lists miss no key', async () => {
    const { cluster, keys, node, reason } = await unreadableAt(34, leaderOf);
    const request = { kind: 'list' as const, start: Buffer.alloc(0), end: null, limit: 1_000, keysOnly: true };
    const list = { ...request, consistency: 'linearizable', maxStalenessMs: null } as const;
    const context = { timeoutMs: 8_000, noForward: false, requestId: 'test' };
    const outcome = await cluster.settle(cluster.node(node).kv.list(list, context));
    if (outcome.kind !== 'page') throw new Error(JSON.stringify(outcome));
    expect(outcome.items.map(({ key }) => String(key))).toEqual([...keys].sort());
    expect(reason()).toMatch(/cannot be decoded/);
    expect(cluster.leaderOf(1)).not.toBe(node);
  });

  it.each([
    { of: 'the leader', pick: leaderOf, consistency: 'linearizable', entryNode: (_: SimCluster, node: string) => node },
    {
      of: 'a local follower',
      pick: followerOf,
      consistency: 'stale',
      entryNode: (_: SimCluster, node: string) => node,
    },
    { of: 'a remote follower', pick: firstTriedOf, consistency: 'stale', entryNode: outsiderOf },
  ] as const)('does not block reads from $of', async ({ pick, consistency, entryNode }) => {
    const { cluster, keys, node, reason } = await unreadableAt(35, pick);
    for (const key of keys) {
      const request = { kind: 'get', key: Buffer.from(key), consistency, maxStalenessMs: null } as const;
      const outcome = await cluster.execute(entryNode(cluster, node), request);
      expect(outcome.kind === 'found' && String(outcome.value)).toBe(`${key} ${LONG}`);
    }
    expect(reason()).toMatch(/cannot be decoded/);
    expect(cluster.errors.filter((error) => !error.includes('replica is damaged'))).toEqual([]);
  });
});

describe('running out of file handles', () => {
  const LONG = 'x'.repeat(5_000);

  it.each([
    { of: 'the leader', consistency: 'linearizable', onLeader: true, remote: false },
    { of: 'a local follower', consistency: 'stale', onLeader: false, remote: false },
    { of: 'a remote follower', consistency: 'stale', onLeader: false, remote: true },
  ] as const)('stops the node, and reads from $of fail over', async ({ consistency, ...where }) => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2, seed: 41 });
    for (const key of KEYS) await cluster.put('n1', key, LONG);
    const outsider = ['n1', 'n2', 'n3', 'n4'].find((id) => !cluster.node(id).host.has(1))!;
    const members = cluster.node(outsider).maps.membersOf(1);
    // A node without a replica tries this member first while the leader is unknown.
    const node = where.onLeader ? cluster.leaderOf(1)! : members[1]!;
    const replica = cluster.replica(node, 1);
    await cluster.settle(replica.settled());
    replica.engine.getMany = async () => {
      throw new Error('IO error: 000005.ldb: Too many open files');
    };
    for (const key of KEYS) {
      const request = { kind: 'get', key: Buffer.from(key), consistency, maxStalenessMs: null } as const;
      const outcome = await cluster.execute(where.remote ? outsider : node, request);
      expect(outcome.kind === 'found' && String(outcome.value)).toBe(LONG);
    }
    expect(cluster.errors).toEqual([expect.stringMatching(`^${node} fatal: .*Too many open files`)]);
  });
});
