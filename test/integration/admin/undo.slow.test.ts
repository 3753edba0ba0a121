/** Undoing plans, and reshards that change only what their request names. */
import { describe, expect, it } from 'vitest';
import type { ReshardRequest } from '../../../src/kv/api/index.ts';
import { formatSlots } from '../../../src/shardctrl/index.ts';
import { expectAll, fill, mapOf } from '../../support/membership.ts';
import { errorOf, SimCluster, unwrap } from '../../support/sim-cluster.ts';

const TIMEOUT_MS = 8_000;
/** Slow enough to be cancelled halfway. */
const SLOW = { method: 'copy', max_rate_bytes: 1_024 } as const;

async function start(options: Partial<ConstructorParameters<typeof SimCluster>[0]> = {}) {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 3, ...options });
  await fill(cluster, 'n1');
  const { admin } = cluster.node('n1');
  const begin = (request: Partial<ReshardRequest>) =>
    cluster.settle(admin.reshard({ dry_run: false, ...request }, TIMEOUT_MS));
  const tryUndo = (id: string, dry_run = false) => cluster.settle(admin.undoPlan({ id, dry_run }, TIMEOUT_MS));
  const finish = async (started: Awaited<ReturnType<typeof begin>>) => {
    const plan = unwrap(started);
    await cluster.untilPlanEnds();
    return plan;
  };
  return {
    cluster,
    admin,
    begin,
    tryUndo,
    reshard: async (request: Partial<ReshardRequest>) => finish(await begin(request)),
    undo: async (id: string) => finish(await tryUndo(id)),
    async cancelAfter(id: string, hasAdvanced: () => boolean): Promise<void> {
      await cluster.until(hasAdvanced, 'the plan to advance');
      await finish(await cluster.settle(admin.cancelPlan({ id }, TIMEOUT_MS)));
    },
    /** Everything about the shards except their ids and nodes. */
    layout: () =>
      mapOf(cluster)
        .shards.map(
          ({ slots, weight, members }) => `${formatSlots(slots)} weight ${weight}, ${members.length} replicas`,
        )
        .sort(),
  };
}

describe('an undo', () => {
  it.each<Partial<ReshardRequest>>([
    { shards: 6 },
    { shards: 4, weights: { s1: 2, s4: 3 } },
    { shards: 1 },
    { shards: 2, replicas: 2 },
    { shards: 5, replicas: 4, by: 'bytes' },
  ])('restores the layout from before %j', async (request) => {
    const { cluster, reshard, undo, layout } = await start({ nodes: 5 });
    await reshard({ shards: 3, weights: { s3: 0.5 } });
    const before = layout();
    const { id } = await reshard(request);
    const after = layout();
    expect(after).not.toEqual(before);
    const undone = await undo(id);
    expect([undone.cause, layout()]).toEqual([`undoes plan ${id}`, before]);
    expect(cluster.controller().shareBy()).toBe('slots');
    await undo(undone.id);
    expect(layout()).toEqual(after);
    await expectAll(cluster, 'n2');
    expect(cluster.errors).toEqual([]);
  });

  it('splits a retired shard off again under a new id, as its dry run shows', async () => {
    const { cluster, reshard, tryUndo, undo } = await start({ shards: 2 });
    const { id } = await reshard({ shards: 1 });
    const expected = [{ from: 's1', to: 's3', method: 'split', slots: '8192-16383' }];
    expect(unwrap(await tryUndo(id, true)).moves).toMatchObject(expected);
    expect(mapOf(cluster).shards).toHaveLength(1);
    expect((await undo(id)).moves).toMatchObject(expected);
  });

  it('takes back the part of a cancelled plan that had moved', async () => {
    const { cluster, begin, cancelAfter, tryUndo, undo, layout } = await start();
    const before = layout();
    const { id } = unwrap(await begin({ shards: 4, ...SLOW }));
    expect(errorOf(await tryUndo(id))).toMatchObject({
      code: 'conflict',
      detail: expect.stringContaining('not finished'),
    });
    await cancelAfter(id, () => cluster.controller().plan(id)!.receipts > 0);
    expect([cluster.controller().plan(id)!.status, layout().length]).toEqual(['cancelled', 4]);
    await undo(id);
    expect(layout()).toEqual(before);
    await expectAll(cluster, 'n2');
  });

  it.each([4, 1])(
    'finishes when it is repeated after it was cancelled on the way back from %i shards',
    async (shards) => {
      const { cluster, admin, reshard, cancelAfter, undo, layout } = await start({ nodes: 5 });
      const before = layout();
      await reshard({ shards });
      const { id } = unwrap(await cluster.settle(admin.undoPlan({ id: 'p1', dry_run: false, ...SLOW }, TIMEOUT_MS)));
      await cancelAfter(id, () => cluster.controller().plan(id)!.receipts > 0);
      expect(cluster.controller().plan(id)!.status).toBe('cancelled');
      cluster.kill('n5');
      await cluster.until(() => admin.assessment()!.health.includes('n5 is down'), 'n5 to be down');
      expect((await undo('p1')).undoes).toBe('p1');
      expect(layout()).toEqual(before);
      expect(await undo('p1')).toMatchObject({
        state: 'done',
        moves: [],
        warnings: [expect.stringContaining('already')],
      });
      await expectAll(cluster, 'n2');
    },
  );

  it('finishes a cancelled undo if it names no plan, and reverses a finished undo', async () => {
    const { cluster, admin, reshard, cancelAfter, layout } = await start();
    const undoLatest = (limits = {}) => cluster.settle(admin.undoLatestPlan({ dry_run: false, ...limits }, TIMEOUT_MS));
    expect(errorOf(await undoLatest()).code).toBe('not_found');
    const before = layout();
    await reshard({ shards: 4 });
    const after = layout();
    const { id } = unwrap(await undoLatest(SLOW));
    await cancelAfter(id, () => cluster.controller().plan(id)!.receipts > 0);
    for (const [undoes, expected] of [
      ['p1', before],
      ['p2', after],
    ]) {
      expect(unwrap(await undoLatest()).undoes).toBe(undoes);
      await cluster.untilPlanEnds();
      expect(layout()).toEqual(expected);
    }
  });

  it('undoes the later plans too, as its dry run says', async () => {
    const { cluster, reshard, tryUndo, undo, layout } = await start();
    const before = layout();
    for (const request of [{ shards: 6 }, { replicas: 2 }, { shards: 2 }]) await reshard(request);
    const warning = 'this also undoes 2 later plans: p2, p3';
    expect(unwrap(await tryUndo('p1', true)).warnings).toContain(warning);
    expect((await undo('p1')).warnings).toContain(warning);
    expect(layout()).toEqual(before);
    expect(errorOf(await tryUndo('p9'))).toMatchObject({ code: 'not_found', detail: 'there is no plan p9' });
    await expectAll(cluster, 'n2');
  });

  it('splits all slots off a shard while it moves others back to that shard', async () => {
    const { cluster, admin, reshard, undo, layout } = await start();
    const before = layout();
    const [first, second, third] = mapOf(cluster).shards.map(({ slots }) => formatSlots(slots));
    for (const [slots, to] of [
      [third, 's1'],
      [first, 's2'],
      [second, 's2'],
    ] as const) {
      unwrap(await cluster.settle(admin.move({ slots: slots!, to, dry_run: false }, TIMEOUT_MS)));
      await cluster.untilPlanEnds();
    }
    await reshard({ shards: 2, exclude_shards: ['s1'] });
    expect((await undo('p1')).moves).toMatchObject([
      { from: 's1', to: 's4', method: 'split', slots: third },
      { from: 's2', to: 's1', method: 'copy', slots: first },
    ]);
    expect(layout()).toEqual(before);
    await expectAll(cluster, 'n2');
    expect(cluster.errors).toEqual([]);
  });
});

describe('a cancelled plan', () => {
  it('removes a new shard that has received no slots', async () => {
    const { cluster, begin, cancelAfter, layout } = await start();
    const before = layout();
    const { id } = unwrap(await begin({ shards: 4, ...SLOW }));
    await cancelAfter(id, () => true);
    expect(layout()).toEqual(before);
    await cluster.until(() => cluster.nodes.every(({ host }) => !host.groups().includes(4)), 's4 to be deleted');
  });

  it('removes a retiring shard that has no slots left, and keeps one that has', async () => {
    const { cluster, admin, begin, cancelAfter } = await start();
    unwrap(await cluster.settle(admin.move({ slots: '10922-16383', to: 's1', dry_run: false }, TIMEOUT_MS)));
    await cluster.untilPlanEnds();
    const { id } = unwrap(await begin({ shards: 1, ...SLOW }));
    await cancelAfter(id, () => true);
    expect(mapOf(cluster).shards.map(({ id }) => id)).toEqual([1, 2]);
  });
});

describe('a reshard', () => {
  it('moves no slots if it names only the replicas', async () => {
    const { cluster, admin, reshard } = await start();
    unwrap(await cluster.settle(admin.move({ slots: '0-999', to: 's2', dry_run: false }, TIMEOUT_MS)));
    await cluster.untilPlanEnds();
    expect(await reshard({ replicas: 2 })).toMatchObject({ moves: [], replica_changes: { length: 3 } });
  });

  it('distributes the same quantity as the last one, unless it names another', async () => {
    const { reshard } = await start();
    expect((await reshard({ by: 'bytes' })).moves).not.toEqual([]);
    expect(await reshard({ shards: 3, replicas: 2 })).toMatchObject({ by: 'bytes', moves: [] });
    expect((await reshard({ replicas: 3 })).by).toBe('bytes');
    expect((await reshard({ by: 'slots' })).moves).not.toEqual([]);
    expect((await reshard({ shards: 4 })).by).toBe('slots');
  });

  it('warns if the nodes would be slower with that many shards', async () => {
    const { begin } = await start();
    expect(unwrap(await begin({ shards: 16, dry_run: true })).warnings).toEqual([]);
    expect(unwrap(await begin({ shards: 40, dry_run: true })).warnings).toEqual([
      expect.stringContaining('3 nodes are slower with 40 shards'),
    ]);
  });

  it('places no new shard on a node that has only just stopped responding', async () => {
    const { cluster, admin, begin } = await start({ nodes: 5 });
    cluster.kill('n5');
    await cluster.until(() => admin.assessment()!.health.includes('n5 is suspect'), 'n5 to be suspect');
    const plan = unwrap(await begin({ shards: 8, method: 'copy', dry_run: true }));
    expect(plan.new_shards!.flatMap(({ members }) => members)).not.toContain('n5');
  });
});
