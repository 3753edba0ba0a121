/** Plans whose new shards are corrupt before they own a slot. */
import { afterEach, describe, expect, it, vi } from 'vitest';
import { MigrationSource } from '../../../src/kv/reshard/migration/source.ts';
import { index, MessageType, term } from '../../../src/raft/index.ts';
import { ReplicaCorruptError } from '../../../src/raft/runtime/context/corruption.ts';
import { CONTROLLER_GROUP, countSlots, SLOT_COUNT } from '../../../src/shardctrl/index.ts';
import { LEVEL_5 } from '../../../src/shardctrl/model/feature-level.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

const NODES = ['n1', 'n2', 'n3'];
const KEYS = [...'abcdefgh'];
const VICTIMS = [[['n2']], [['n2', 'n3']], [NODES]];
type Method = 'split' | 'copy';

let cluster: SimCluster;
afterEach(() => void vi.restoreAllMocks());

const shardIds = (): number[] => cluster.node('n1').maps.map!.shards.map(({ id }) => id);
const change = async (action: 'pausePlan' | 'resumePlan' | 'cancelPlan') =>
  unwrap(await cluster.settle(cluster.node('n1').admin[action]({ id: 'p1' }, 8_000)));
const findings = async () => unwrap(await cluster.settle(cluster.node('n1').admin.cluster({}, 5_000))).findings;

async function startPlan(method: Method, shards: number, level?: number): Promise<void> {
  cluster = await SimCluster.healthy({ nodes: 3, shards: 1, ...(level && { level }) });
  for (const key of KEYS) await cluster.put('n1', key, key);
  unwrap(
    await cluster.settle(
      cluster.node('n1').admin.reshard({ shards, method: method === 'split' ? 'auto' : method, dry_run: false }, 8_000),
    ),
  );
}

/** Pauses a plan from one shard to four before s4 has got any slot. */
async function pausePlan(method: Method, level?: number): Promise<void> {
  await startPlan(method, 4, level);
  await change('pausePlan');
  await cluster.scheduler.runFor(2_000);
  expect(cluster.node('n1').maps.shard(4)?.slots).toEqual([]);
}

/** Restarts all nodes, and meanwhile damages the engine of s4 on some. */
async function restartWith(damage: 'corrupt' | 'missing', victims: readonly string[]): Promise<void> {
  for (const id of NODES) cluster.kill(id);
  for (const id of victims) {
    const { engines } = cluster.machine(id);
    const name = (await engines.list()).find((each) => each.startsWith('g4-'))!;
    if (damage === 'corrupt') engines.corruptEngine(name, 'MANIFEST fails its checksum');
    else await cluster.settle(engines.remove(name));
  }
  for (const id of NODES) await cluster.start(id);
  await cluster.until(() => cluster.leaderOf(CONTROLLER_GROUP) !== null, 'a controller leader');
}

/** As after a fault of the log, the replica cannot tell what it has promised. */
function corrupt(group: number, victims: readonly string[]): void {
  for (const id of victims) cluster.replica(id, group).reportReadError(new ReplicaCorruptError('bad block'));
}

async function expectEnd(status: string, shards?: number): Promise<void> {
  const hasEnded = (): boolean =>
    cluster.leaderOf(CONTROLLER_GROUP) !== null && cluster.controller().runningPlan() === null;
  await cluster.until(hasEnded, 'the end of the plan', 120_000);
  expect(cluster.controller().latestPlan()!.status).toBe(status);
  await expectAllKeys();
  if (shards !== undefined) expect(shardIds()).toHaveLength(shards);
}

async function expectAllKeys(): Promise<void> {
  await cluster.until(() => cluster.nodes.every(({ host }) => host.corrupt().length === 0), 'intact replicas');
  await cluster.untilHealthy();
  expect(countSlots(shardIds().flatMap((id) => cluster.shard(id).servedSlots()))).toBe(SLOT_COUNT);
  for (const key of KEYS) expect(await cluster.value('n1', key)).toBe(key);
}

describe('a blank replica whose database is damaged', () => {
  it.each([
    ['corrupt', ['n2', 'n3']],
    ['corrupt', NODES],
    ['missing', NODES],
  ] as const)('starts again if that is %s on %j, at any feature level', async (damage, victims) => {
    await pausePlan('split', LEVEL_5);
    await restartWith(damage, victims);
    expect(cluster.nodes.flatMap(({ host }) => host.corrupt())).toEqual([]);
    await change('resumePlan');
    await expectEnd('done');
    expect(shardIds()).toEqual([1, 2, 3, 4]);
  });

  it('keeps its term and vote', async () => {
    await pausePlan('split');
    const [from, to] = ['n1', 'n2'].map((id) => cluster.replica(id, 4).id) as [number, number];
    const log = { lastIndex: index(9), lastTerm: term(1), commit: index(0), commitTerm: term(0) };
    cluster.replica('n2', 4).step('n1', { type: MessageType.Vote, from, to, term: term(7), ...log, isTransfer: false });
    await cluster.scheduler.runFor(500);
    await restartWith('corrupt', ['n2']);
    expect(cluster.replica('n2', 4).status()).toMatchObject({ term: 7, vote: from });
  });
});

describe('a new shard whose replicas cannot be rebuilt', () => {
  it.each(VICTIMS)('is replaced before its split if it is corrupt on %j', async (victims) => {
    await pausePlan('split');
    corrupt(4, victims);
    await cluster.until(() => !shardIds().includes(4), 'another shard');
    await change('resumePlan');
    await expectEnd('done', 4);
  });

  it.each(VICTIMS)('is repaired or replaced before its copy if it is corrupt on %j', async (victims) => {
    await pausePlan('copy');
    await restartWith('corrupt', victims);
    await change('resumePlan');
    await expectEnd('done', 4);
    expect(shardIds().includes(4)).toBe(victims.length === 1);
  });

  it.each([
    ['done', 2],
    ['cancelled', 1],
  ])('lets a plan be %s if that happens during the copy', { tags: 'slow' }, async (status, shards) => {
    const { copy } = MigrationSource.prototype;
    const spy = vi.spyOn(MigrationSource.prototype, 'copy').mockImplementation(function (
      this: MigrationSource,
      ...args
    ) {
      spy.mockRestore();
      corrupt(2, ['n2', 'n3']);
      return copy.apply(this, args);
    });
    await startPlan('copy', 2);
    await cluster.until(() => cluster.node('n2').host.corrupt().length > 0, 'the copy');
    if (status === 'cancelled') await change('cancelPlan');
    await expectEnd(status, shards);
  });

  it.each(['split', 'copy'] as const)('is left to a recovery once it has installed a %s', async (method) => {
    const { cutOver } = MigrationSource.prototype;
    // The driver never learns of the Install.
    vi.spyOn(MigrationSource.prototype, 'cutOver').mockImplementation(async function (this: MigrationSource, request) {
      await cutOver.call(this, request);
      corrupt(2, ['n2', 'n3']);
      return new Promise(() => undefined);
    });
    await startPlan(method, 2);
    await cluster.until(() => cluster.node('n3').host.corrupt().length > 0, 'the cutover');
    await cluster.scheduler.runFor(20_000);
    vi.restoreAllMocks();
    expect(shardIds()).toEqual([1, 2]);
    expect(await findings()).toContainEqual(
      expect.objectContaining({ code: 'plan_blocked', message: expect.stringContaining("'quorate recover'") }),
    );
    const recover = async (input: { confirm?: string }) =>
      unwrap(await cluster.settle(cluster.node('n1').admin.recover({ lost: [], ...input }, 30_000)));
    await recover({ confirm: (await recover({})).confirm! });
    await expectAllKeys();
  });

  it.each(['split', 'copy'] as const)('is reported until its %s is cancelled, below level 6', async (method) => {
    await pausePlan(method, LEVEL_5);
    corrupt(4, ['n2', 'n3']);
    await change('resumePlan');
    await cluster.scheduler.runFor(5_000);
    const { health, findings } = unwrap(await cluster.settle(cluster.node('n1').admin.cluster({}, 5_000)));
    expect(findings).toContainEqual(expect.objectContaining({ code: 'plan_blocked', severity: 'degraded' }));
    expect(health).toMatch(/plan \S+ cannot proceed: .*s4 has no majority .*n2 has corrupt data.*n3 has corrupt data/);
    expect(health).not.toContain('shards serve');
    await change('cancelPlan');
    await expectEnd('cancelled');
  });
});
