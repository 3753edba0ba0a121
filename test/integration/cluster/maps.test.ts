/** Distribution of shard maps in a simulated cluster. */
import { describe, expect, it } from 'vitest';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

const CONTROLLER = 0;

describe('shard maps', () => {
  it('reach a node without a controller replica before its next poll', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    expect(cluster.node('n4').host.get(CONTROLLER)).toBeUndefined();
    const before = cluster.node('n4').maps.epoch;
    const leader = cluster.node(cluster.leaderOf(CONTROLLER)!);
    const started = cluster.settle(leader.admin.move({ slots: '0-9', to: 's2', dry_run: false }, 5_000));
    unwrap(await started);
    await cluster.until(() => leader.maps.epoch > before, 'the next epoch at the leader');
    const lateMs = await cluster.until(() => cluster.node('n4').maps.epoch >= leader.maps.epoch, 'the map on n4');
    expect(lateMs).toBeLessThan(50);
    expect(cluster.errors).toEqual([]);
  });

  it('are rendered once for all waiting clients', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
    const { admin, maps } = cluster.node('n1');
    const waiting = Array.from({ length: 100 }, () => admin.map({ wait_epoch: maps.epoch + 1 }, 10_000));
    unwrap(await cluster.settle(admin.move({ slots: '0-9', to: 's2', dry_run: false }, 5_000)));
    const views = (await cluster.settle(Promise.all(waiting))).map(unwrap);
    expect(new Set(views).size).toBe(1);
  });

  it('of every past epoch are available from every node', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    unwrap(await cluster.settle(cluster.node('n4').admin.move({ slots: '0-9', to: 's2', dry_run: false }, 5_000)));
    await cluster.untilPlanEnds();
    const newest = cluster.controller().map()!.epoch;
    for (const id of cluster.machines.keys()) {
      for (let epoch = 1; epoch <= newest; epoch++) {
        const view = unwrap(await cluster.settle(cluster.node(id).admin.map({ epoch }, 2_000)));
        expect([id, view.epoch]).toEqual([id, epoch]);
      }
      const none = await cluster.settle(cluster.node(id).admin.map({ epoch: newest + 1 }, 2_000));
      expect(none).toMatchObject({ ok: false, error: { code: 'not_found' } });
    }
    const first = unwrap(await cluster.settle(cluster.node('n4').admin.map({ epoch: 1 }, 2_000)));
    expect(first.shards.map(({ slots }) => slots)).toEqual(['0-8191', '8192-16383']);
  });
});
