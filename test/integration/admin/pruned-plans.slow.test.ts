/** Tests the responses for a plan whose details have been pruned. */
import { expect, it } from 'vitest';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

it('reports a pruned plan as pruned rather than empty', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, seed: 5 });
  const { admin } = cluster.node('n1');
  const move = async (to: string) => {
    const { id } = unwrap(await cluster.settle(admin.move({ slots: '0', to, dry_run: false }, 5_000)));
    await cluster.untilPlanEnds();
    return id;
  };
  const first = await move('s2');
  const fresh = unwrap(await cluster.settle(admin.plan({ id: first }, 5_000)));
  expect([
    fresh.moves.length,
    unwrap(await cluster.settle(admin.receipts({ id: first, after: 0, limit: 10 }, 5_000))).receipts.length,
  ]).toEqual([1, 1]);
  for (let i = 0; i < 100; i++) await move(i % 2 === 0 ? 's1' : 's2');
  const old = unwrap(await cluster.settle(admin.plan({ id: first }, 5_000)));
  expect(old.warnings).toEqual(['the moves and receipts of this old plan are no longer kept']);
  const receipts = await cluster.settle(admin.receipts({ id: first, after: 0, limit: 10 }, 5_000));
  expect(receipts).toMatchObject({ ok: false, error: { code: 'not_found' } });
});
