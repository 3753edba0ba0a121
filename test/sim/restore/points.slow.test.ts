/**
 * Runs the simulator's continuous backup on a small cluster, in which every seed has kills, partitions, splits and merges.
 * A full run costs several times as much, and draws only some of these. `POINT_SEEDS=200` sets the number of seeds.
 */
import { expect, it } from 'vitest';
import { QuorateError } from '../../../src/kv/client/index.ts';
import { SimCluster } from '../../support/sim-cluster.ts';
import { CommittedChanges } from '../invariants/watch/committed-changes.ts';
import { FollowedBackup } from '../workload/restore-points.ts';

const SEEDS = Array.from({ length: Number(process.env['POINT_SEEDS'] ?? 6) }, (_, i) => i + 1);
const NODES = ['n1', 'n2', 'n3'];

function ignoreFailure(error: unknown): void {
  if (!(error instanceof QuorateError)) throw error;
}

async function simulate(seed: number, committed: CommittedChanges, failed: (what: string) => void): Promise<void> {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, seed });
  const { scheduler, http } = cluster;
  const random = cluster.random.fork('points');
  cluster.watch.retentionMs = random.pick([4_000, 600_000, 600_000]);
  const client = http.client({
    endpoints: NODES.map((id) => `http://${id}:80`),
    timeoutMs: 20_000,
    direct: false,
    random,
  });
  const nodes = NODES.map((id) => ({ id }));
  const backup = new FollowedBackup({ scheduler, http, nodes, random, committed, failed, trace: { add() {} } });
  const key = (): string => `k${Math.floor(random.between(0, 60))}`;
  const writes = [
    () => client.put(key(), 'v'.repeat(random.pick([1, 4_096, 4_097]))),
    () => client.put(key(), 'v', { ttlMs: 1_000 }),
    () => client.delete(key()),
    async () => client.put(key(), 'v', { lease: await client.grantLease({ ttlMs: 2_000 }) }),
  ];
  const writeSoon = (): void => {
    timer = scheduler.after(random.between(0, 250), writeSoon);
    random.pick(writes)().catch(ignoreFailure);
  };
  let timer = scheduler.after(0, writeSoon);
  const isKillFirst = random.chance(0.5);
  for (const [i, shards] of random.shuffle([3, 1]).entries()) {
    await scheduler.runFor(random.between(500, 2_000));
    await cluster.settle(client.admin.reshard({ shards }));
    await scheduler.runFor(random.between(0, 600));
    const [node, isKill] = [random.pick(NODES), isKillFirst === (i === 0)];
    if (isKill) cluster.kill(node, random.pick(['kill', 'power-cut'] as const));
    else cluster.isolate(node);
    await scheduler.runFor(random.between(500, 3_500));
    await (isKill ? cluster.start(node) : cluster.heal());
    await cluster.untilHealthy();
    await cluster.untilPlanEnds();
    expect(cluster.controller().map()!.shards).toHaveLength(shards);
  }
  timer.cancel();
  backup.stop();
  await cluster.until(() => backup.finished, 'the last points', 120_000);
  await scheduler.runFor(1_000);
  await backup.check();
}

it.each(SEEDS)('restores the state at the cut of every point, with seed %i', async (seed) => {
  const [committed, failures] = [new CommittedChanges(), [] as string[]];
  await committed.during(() => simulate(seed, committed, (what) => failures.push(what)));
  expect(failures).toEqual([]);
});
