/** What a removed node logs, serves and keeps on disk. */
import { describe, expect, it } from 'vitest';
import { errorOf, get, put, SimCluster } from '../../support/sim-cluster.ts';
import { drain, expectNothingServed, removalWarnings, untilDecommissioned } from './decommission-helpers.ts';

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

  it('responds like its peers to a repeated removal', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    await drain(cluster, 'n4', 'n4');
    await untilDecommissioned(cluster, 'n4');
    for (const id of ['n1', 'n4']) {
      const again = await cluster.settle(cluster.node(id).admin.removeNode({ id: 'n4' }, 8_000));
      expect(errorOf(again)).toEqual({ code: 'not_found', detail: 'n4 has left the cluster', reason: 'node_left' });
    }
  });

  it('completes forwarded requests, with no unknown outcomes', { tags: 'slow' }, async () => {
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
