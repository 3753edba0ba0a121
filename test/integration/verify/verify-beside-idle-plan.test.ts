/** A plan with nothing to do, as scripts ask for every few minutes, moves no slots: it takes nothing from a verification. */
import { expect, it } from 'vitest';
import { SimCluster, unwrap } from '../../support/sim-cluster.js';

it('are unaffected by a concurrent empty plan', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, seed: 1 });
  for (let i = 0; i < 40; i++) await cluster.put('n1', `key-${i}`, 'v');
  const { admin } = cluster.node('n1');
  const move = { slots: '0-99', to: 's2', dry_run: false };
  const { id: plan } = unwrap(await cluster.settle(admin.move(move, 5_000)));
  await cluster.untilPlanEnds();
  const request = { shards: ['s2'], plan, mib_per_s: 1, give_up_ms: 3_600_000 };
  const { id } = unwrap(await cluster.settle(admin.verify(request, 5_000)));
  expect(unwrap(await cluster.settle(admin.move(move, 5_000)))).toMatchObject({ id: 'p2', state: 'done', moves: [] });
  const look = async () => unwrap(await cluster.settle(admin.verification({ id }, 5_000)));
  while ((await look()).state === 'running') await cluster.scheduler.runFor(100);
  const view = await look();
  expect([view.result, view.plan!.unchecked]).toEqual(['clean', []]);
});
