/**
 * n2's whole disk is rolled back, and it forms a majority with n3, which was down. Only n1 still has the writes in
 * between, and must neither lose them nor serve as if nothing had happened.
 */
import { describe, expect, it } from 'vitest';
import { scraperOf } from '../../support/scrape.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

const SHARD = 1;

interface Options {
  /** The copy predates the election of the leader that commits the writes, so its term is used twice. */
  readonly sameTerm?: boolean;
  /** Writes that n2 and n3 commit before n1 returns. */
  readonly laterWrites?: number;
  /** The nodes that compact their logs. */
  readonly compacting?: readonly string[];
  /** Restarts n2 and n3 once more, so that another leader has no memory of the first. */
  readonly anotherTerm?: boolean;
}

async function startAll(cluster: SimCluster, ids: readonly string[]): Promise<void> {
  for (const id of ids) await cluster.start(id);
  await cluster.until(() => cluster.leaderOf(0) !== null && cluster.leaderOf(SHARD) !== null, 'leaders');
  await cluster.scheduler.runFor(500);
}

async function rolledBack({ sameTerm, laterWrites = 0, compacting = [], anotherTerm }: Options): Promise<SimCluster> {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const compact = async (ids: readonly string[]): Promise<void> => {
    await cluster.scheduler.runFor(5_000);
    for (const id of ids) if (compacting.includes(id)) await cluster.settle(cluster.replica(id, SHARD).compactLog());
  };
  await cluster.put('n1', 'old', 'v');
  await cluster.scheduler.runFor(2_000);
  const { disk, engines } = cluster.machine('n2');
  const copy = { disk: disk.copy(), engines: engines.copy() };
  for (const id of sameTerm ? ['n1', 'n2', 'n3'] : ['n3']) cluster.kill(id);
  if (sameTerm) await startAll(cluster, ['n1', 'n2']);
  for (let i = 0; i < 20; i++) await cluster.put('n1', `k${i}`, 'v');
  await compact(['n1']);
  const { term } = cluster.replica('n1', SHARD);
  for (const id of ['n1', 'n2']) cluster.kill(id);
  disk.restore(copy.disk);
  engines.restore(copy.engines);
  await startAll(cluster, ['n2', 'n3']);
  expect(cluster.replica('n2', SHARD).term === term).toBe(sameTerm === true);
  for (let i = 0; i < laterWrites; i++) await cluster.put('n2', `later${i}`, 'v');
  if (anotherTerm) {
    for (const id of ['n2', 'n3']) cluster.kill(id);
    await startAll(cluster, ['n2', 'n3']);
  }
  await compact(['n2', 'n3']);
  await cluster.start('n1');
  await cluster.scheduler.runFor(5_000);
  return cluster;
}

const divergedOn = (cluster: SimCluster): string[] =>
  [...cluster.machines.keys()].filter((id) => cluster.node(id).host.failed(SHARD)?.diverged);

const hasWrites = (cluster: SimCluster): boolean =>
  [...cluster.machine('n1').engines.copy().values()].flat().some(([key]) => key.includes('k19'));

const ALL = ['n1', 'n2', 'n3'];

describe('the only replica with acknowledged writes', () => {
  it.each<[string, Options]>([
    ['is idle and has a shorter log', {}],
    ['has a longer log', { laterWrites: 40 }],
    ['has compacted the conflict', { laterWrites: 40, compacting: ALL }],
    ['is the second since then', { laterWrites: 40, anotherTerm: true }],
    ['is the second since then and sends a snapshot', { laterWrites: 40, anotherTerm: true, compacting: ALL }],
    ['has the same term and a shorter log', { sameTerm: true, laterWrites: 5 }],
    ['has the same term and a longer log', { sameTerm: true, laterWrites: 40 }],
    ['continues the same term', { sameTerm: true, laterWrites: 40, anotherTerm: true }],
    ['has the same term and sends a snapshot', { sameTerm: true, laterWrites: 40, compacting: ALL }],
    ['has the same term, and the replica has compacted', { sameTerm: true, laterWrites: 40, compacting: ['n1'] }],
  ])('stops and keeps them if the leader %s', async (_, options) => {
    const cluster = await rolledBack(options);
    expect(divergedOn(cluster)).toEqual(['n1']);
    expect(hasWrites(cluster)).toBe(true);
  });

  it('takes over from an idle leader of the same term, which stops', async () => {
    const cluster = await rolledBack({ sameTerm: true });
    expect(divergedOn(cluster)).toEqual([expect.stringMatching(/n[23]/)]);
    for (const id of ALL) expect(await cluster.value(id, 'k19')).toBe('v');
  });

  it('is reported, and stays stopped after a restart without its peers', async () => {
    const cluster = await rolledBack({});
    const view = unwrap(await cluster.settle(cluster.node('n2').admin.cluster({}, 5_000)));
    expect(view.health).toContain('s1 on n1 has diverged');
    expect(view.diverged_replicas).toContainEqual({ group: 's1', node: 'n1', cause: expect.stringContaining('term') });
    for (const id of ALL) cluster.kill(id, 'power-cut');
    const { admin } = await cluster.start('n1');
    await cluster.scheduler.runFor(1_000);
    const detail = expect.stringMatching(/^diverged: /);
    expect(admin.readiness().checks).toContainEqual({ name: 's1', ok: false, detail });
    expect(await scraperOf(cluster, 'n1')('raft_diverged')).toMatchObject({ s1: 1 });
  });

  it('is not rebuilt, and keeps its files when it is removed from its group', async () => {
    const cluster = await rolledBack({});
    await cluster.scheduler.runFor(30_000);
    const { admin, maps } = cluster.node('n2');
    expect(maps.membersOf(SHARD)).toContain('n1');
    unwrap(await cluster.settle(admin.changeMembers({ id: 's1', add: [], remove: ['n1'] }, 5_000)));
    await cluster.until(() => !maps.membersOf(SHARD).includes('n1'), 'the replica to be removed');
    await cluster.scheduler.runFor(10_000);
    expect(hasWrites(cluster)).toBe(true);
  });
});

it('keeps a follower that has lost acknowledged entries from voting after a restart', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const leader = cluster.leaderOf(SHARD)!;
  const [follower, behind] = ALL.filter((id) => id !== leader) as [string, string];
  const { disk, engines } = cluster.machine(follower);
  const copy = { disk: disk.copy(), engines: engines.copy() };
  cluster.kill(behind);
  await cluster.put(leader, 'k', 'v');
  cluster.kill(follower);
  disk.restore(copy.disk);
  engines.restore(copy.engines);
  const { host } = await cluster.start(follower);
  await cluster.until(() => host.failed(SHARD) !== undefined, 'the loss to be detected');
  for (const id of [leader, follower]) cluster.kill(id);
  for (const id of [follower, behind]) await cluster.start(id);
  await cluster.scheduler.runFor(10_000);
  expect(cluster.leaderOf(SHARD)).toBeNull();
  await cluster.start(leader);
  await cluster.untilHealthy();
  expect(await cluster.value(follower, 'k')).toBe('v');
});
