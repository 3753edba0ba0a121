/** What a removed node logs, serves and keeps on disk. */
import { describe, expect, it } from 'vitest';
import type { Result } from '../../../src/kv/node/index.js';
import { fill, joined, left } from '../../support/membership.js';
import { errorOf, get, put, SimCluster, unwrap } from '../../support/sim-cluster.js';

const REMOVED = /was removed from this cluster and no longer serves requests/;

const drain = async (cluster: SimCluster, by: string, id: string): Promise<void> => {
  unwrap(await cluster.settle(cluster.node(by).admin.removeNode({ id }, 8_000)));
  await left(cluster, id);
};

const untilDecommissioned = (cluster: SimCluster, id: string): Promise<number> =>
  cluster.until(
    () =>
      cluster
        .node(id)
        .admin.readiness()
        .checks.some(({ name, ok, detail }) => name === 'cluster' && !ok && REMOVED.test(detail)),
    `${id} to learn of its removal`,
  );

const removalWarnings = (cluster: SimCluster, id: string): string[] =>
  cluster.warnings.filter((text) => text.startsWith(`${id}: `) && REMOVED.test(text));

async function expectNothingServed(cluster: SimCluster, id: string): Promise<void> {
  const { admin, kv } = cluster.node(id);
  const rejection = { code: 'unavailable', detail: expect.stringMatching(REMOVED) };
  const stale = { ...get('key-1'), consistency: 'stale' } as const;
  for (const request of [get('key-1'), stale]) expect(errorOf(await cluster.execute(id, request))).toEqual(rejection);
  expect(errorOf(await cluster.put(id, 'key-1', 'v'))).toEqual(rejection);
  const fromMs = cluster.scheduler.nowMs;
  const list = {
    kind: 'list',
    start: Buffer.alloc(0),
    end: null,
    limit: 10,
    keysOnly: true,
    consistency: 'stale',
    maxStalenessMs: null,
  } as const;
  expect(await cluster.settle(kv.list(list, { timeoutMs: 1_000, noForward: false, requestId: 'test' }))).toEqual({
    kind: 'failed',
    error: rejection,
  });
  const answers: Promise<Result<unknown>>[] = [
    admin.cluster({}, 8_000),
    admin.map({ wait_epoch: 99 }, 8_000),
    admin.latestPlan({}, 8_000),
    admin.reshard({ shards: 3, dry_run: false }, 8_000),
    admin.members({ id: 's1' }, 8_000),
    admin.removeNode({ id: 'n1' }, 8_000),
    admin.settings({}, 8_000),
    admin.changeSettings({ rebuild_after: null }, 8_000),
  ];
  for (const answer of answers) expect(errorOf(await cluster.settle(answer))).toEqual(rejection);
  expect(errorOf(await admin.locate({ key: Buffer.from('key-1') }, 1_000))).toEqual(rejection);
  // Requests are rejected locally, without waiting.
  expect(cluster.scheduler.nowMs - fromMs).toBeLessThan(100);
}

describe('a node removed while unreachable', () => {
  const outages = {
    'a restart': (cluster: SimCluster, id: string) => cluster.kill(id),
    'a partition': (cluster: SimCluster, id: string) => cluster.isolate(id),
  };
  for (const [how, disconnect] of Object.entries(outages)) {
    it(`warns once, serves nothing and keeps its files after ${how}`, async () => {
      const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
      await fill(cluster, 'n1');
      await cluster.join('n4', ['n1', 'n2']);
      await joined(cluster, 'n4');
      const gone = ['n1', 'n2', 'n3'].find((id) => id !== cluster.leaderOf(0))!;
      const member = ['n1', 'n2', 'n3'].find((id) => id !== gone)!;
      disconnect(cluster, gone);
      const held = cluster.machine(gone).node?.host.groups() ?? null;
      await cluster.scheduler.runFor(15_000);
      await drain(cluster, member, gone);
      cluster.heal();
      if (held === null) await cluster.start(gone);
      await untilDecommissioned(cluster, gone);
      const groups = cluster.node(gone).host.groups();
      expect(groups.length).toBeGreaterThan(0);
      if (held !== null) expect(groups).toEqual(held);
      await cluster.scheduler.runFor(120_000);
      expect(cluster.node(gone).host.groups()).toEqual(groups);
      expect(removalWarnings(cluster, gone)).toEqual([expect.stringMatching(/Its replicas of .*s1.* stay on disk/)]);
      expect(cluster.node(gone).admin.readiness()).toEqual({
        ready: false,
        checks: [{ name: 'cluster', ok: false, detail: expect.stringMatching(REMOVED) }],
      });
      await expectNothingServed(cluster, gone);
      // It leads no group, and the cluster works without it.
      expect(groups.filter((group) => cluster.replica(gone, group).isReadyLeader)).toEqual([]);
      expect(await cluster.value('n4', 'key-1')).toBe('value of key-1');
      expect(cluster.errors).toEqual([]);
      // A restart changes nothing.
      cluster.kill(gone);
      await cluster.start(gone);
      await untilDecommissioned(cluster, gone);
      expect(removalWarnings(cluster, gone)).toHaveLength(2);
      expect(cluster.node(gone).host.groups().length).toBe(groups.length);
    });
  }

  it('keeps its replica of a retired shard', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    const gone = 'n3';
    const held = cluster.node(gone).host.groups();
    cluster.kill(gone);
    await cluster.scheduler.runFor(15_000);
    await drain(cluster, 'n1', gone);
    unwrap(await cluster.settle(cluster.node('n1').admin.reshard({ shards: 1, dry_run: false }, 8_000)));
    await cluster.untilPlanEnds();
    await cluster.start(gone);
    await untilDecommissioned(cluster, gone);
    await cluster.scheduler.runFor(30_000);
    expect([...cluster.node(gone).host.groups()].sort()).toEqual([...held].sort());
  });
});

describe('a node removed while running', () => {
  it('holds no replicas and reports that it can be stopped', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    await drain(cluster, 'n1', 'n4');
    await untilDecommissioned(cluster, 'n4');
    await cluster.scheduler.runFor(60_000);
    expect(cluster.node('n4').host.groups()).toEqual([]);
    expect(removalWarnings(cluster, 'n4')).toEqual([expect.stringContaining('It holds no replica and can be stopped')]);
    await expectNothingServed(cluster, 'n4');
    expect(cluster.errors).toEqual([]);
  });

  it('responds like its peers to a repeated removal', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    await drain(cluster, 'n4', 'n4');
    await untilDecommissioned(cluster, 'n4');
    for (const id of ['n1', 'n4']) {
      const again = await cluster.settle(cluster.node(id).admin.removeNode({ id: 'n4' }, 8_000));
      expect(errorOf(again)).toEqual({ code: 'not_found', detail: 'n4 has left the cluster' });
    }
  });

  it('completes forwarded requests, with no unknown outcomes', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2, seed: 2 });
    const ends = new Set<string>();
    let over = false;
    const client = (writes: boolean, key: string): void => {
      if (over) return;
      const fromMs = cluster.scheduler.nowMs;
      void cluster.send('n4', writes ? put(key, 'v') : get(key)).then((outcome) => {
        const end = outcome.kind === 'failed' ? outcome.error.code : 'answered';
        ends.add(cluster.scheduler.nowMs - fromMs > 3_000 ? `${end}, late` : end);
        cluster.scheduler.after(outcome.kind === 'failed' ? 500 : 20, () => client(writes, key));
      });
    };
    for (let i = 0; i < 12; i++) client(i % 2 === 0, `k${i}`);
    await drain(cluster, 'n1', 'n4');
    await cluster.scheduler.runFor(10_000);
    over = true;
    // `unavailable` means definitely not applied.
    expect([...ends].sort()).toEqual(['answered', 'unavailable']);
  });
});
