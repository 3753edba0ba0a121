/** A leader stops responding without closing its connections. */
import { beforeEach, describe, expect, it } from 'vitest';
import { put, SimCluster } from '../../support/sim-cluster.ts';

const range = { kind: 'list', start: Buffer.alloc(0), end: null, limit: 10, keysOnly: false } as const;
const list = { ...range, consistency: 'linearizable', maxStalenessMs: null } as const;
const context = { timeoutMs: 8_000, noForward: false, requestId: 'test' };

describe('a node without a replica of the shard', () => {
  let cluster: SimCluster;
  let outside: string;

  const untilSilent = (): Promise<void> => cluster.scheduler.runUntil(cluster.scheduler.nowMs + 4_000);

  beforeEach(async () => {
    cluster = await SimCluster.healthy({ nodes: 4, shards: 1 });
    outside = [...cluster.machines.keys()].find((id) => cluster.node(id).host.get(1) === undefined)!;
    expect(await cluster.put(outside, 'k', '1')).toMatchObject({ kind: 'stored' });
    cluster.isolate(cluster.leaderOf(1)!);
  });

  it('retries an idempotent write on the new leader', async () => {
    expect(await cluster.put(outside, 'k', '2', { idempotencyKey: 'a' })).toMatchObject({ kind: 'stored', version: 2 });
  });

  it('completes a list on time', { tags: 'slow' }, async () => {
    const listed = await cluster.settle(cluster.node(outside).kv.list(list, context));
    expect(listed).toMatchObject({ kind: 'page', items: [{ value: Buffer.from('1') }] });
  });

  it('stops forwarding to the old leader after a few seconds', async () => {
    await untilSilent();
    const sentMs = cluster.scheduler.nowMs;
    expect(await cluster.execute(outside, put('k', '2'))).toMatchObject({ kind: 'stored', version: 2 });
    expect(cluster.scheduler.nowMs - sentMs).toBeLessThan(1_000);
  });

  it.each([0, 1, 2])('probes only reachable members (member %i isolated)', { tags: 'slow' }, async (member) => {
    cluster.heal();
    await cluster.until(() => cluster.leaderOf(1) !== null, 'a leader');
    const silent = cluster.node(outside).maps.membersOf(1)[member]!;
    await cluster.until(() => {
      const leader = cluster.leaderOf(1);
      if (leader !== null && leader !== silent) cluster.replica(leader, 1).transferLeader(silent);
      return leader === silent;
    }, 'the leadership transfer');
    expect(await cluster.put(outside, 'k', '2')).toMatchObject({ kind: 'stored' });
    cluster.isolate(silent);
    await untilSilent();
    expect(await cluster.put(outside, 'k', '3')).toMatchObject({ kind: 'stored' });
  });
});
