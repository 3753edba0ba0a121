/** The background deletion of moved data, and its status. */
import { afterEach, expect, it, vi } from 'vitest';
import { kvMachineOf } from '../../../src/kv/cluster/replica/state-access.ts';
import { Table } from '../../../src/kv/storage/store/format/key-layout.ts';
import { RowSweeper } from '../../../src/kv/storage/store/migration/row-sweeper.ts';
import { tableRows } from '../../../src/kv/storage/store/state/slot-table.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

const NODES = ['n1', 'n2', 'n3'];
const KEYS = Array.from({ length: 40 }, (_, i) => `key-${i}`);
const SLOTS = '0-4095';

let cluster: SimCluster;

afterEach(() => {
  vi.restoreAllMocks();
  expect(cluster.errors).toEqual([]);
});

async function start(options: { shards?: number; raft?: { maxRowSnapshotBytes: number } } = {}): Promise<void> {
  cluster = await SimCluster.healthy({ nodes: 3, shards: 2, ...options });
  for (const key of KEYS) await cluster.put('n1', key, 'v');
}

const admin = () => cluster.node('n1').admin;
const status = async () => unwrap(await cluster.settle(admin().latestPlan({}, 5_000)));
const phaseOf = (node: string, shard: number) => kvMachineOf(cluster.replica(node, shard)).unowned.phase;
const compactions = (): number[] => NODES.map((node) => cluster.machine(node).engines.reclaimed.length);

async function move(to: string): Promise<void> {
  unwrap(await cluster.settle(admin().move({ slots: SLOTS, to, dry_run: false }, 5_000)));
  await cluster.untilPlanEnds();
}

async function reshard(shards: number): Promise<void> {
  unwrap(await cluster.settle(admin().reshard({ shards, method: 'auto', dry_run: false }, 5_000)));
  await cluster.untilPlanEnds();
}

/** Counts the stored records that the replica does not serve. */
async function surplus(node: string, shard: number): Promise<number> {
  const replica = cluster.replica(node, shard);
  const rows = await cluster.settle(replica.settled().then(() => tableRows(replica.engine, Table.Record)));
  return rows.length - kvMachineOf(replica).servedTotals().keys;
}

async function expectClean(shards: readonly number[], nodes = NODES): Promise<void> {
  const isClean = () => shards.every((shard) => nodes.every((node) => phaseOf(node, shard) === null));
  await cluster.until(isClean, 'the cleanup', 120_000);
  for (const shard of shards) for (const node of nodes) expect(await surplus(node, shard)).toBe(0);
  for (const key of KEYS) expect(await cluster.value('n1', key)).toBe('v');
}

/** Makes a pass take many seconds. */
function slowDownCleanup(): void {
  const { step } = RowSweeper.prototype;
  vi.spyOn(RowSweeper.prototype, 'step').mockImplementation(async function (this: RowSweeper, limit) {
    const work = await step.call(this, { ...limit, rows: 4 });
    await new Promise<void>((resolve) => cluster.scheduler.after(2_000, resolve));
    return work;
  });
}

it('reports a plan as done and serving before its space is reclaimed', async () => {
  await start();
  const finish: (() => void)[] = [];
  for (const { engines } of cluster.machines.values()) engines.whenReclaimed = (done) => finish.push(done);
  await move('s2');
  await cluster.until(() => finish.length === 3, 'the compactions');
  const plan = await status();
  const replicas = NODES.map((node) => ({ shard: 's1', node, phase: 'compacting', bytes: plan.moves[0]!.bytes }));
  expect(plan).toMatchObject({ state: 'done', serving: true, cleanup: { state: 'running', replicas } });
  for (const done of finish) done();
  await expectClean([1]);
  expect((await status()).cleanup).toEqual({ state: 'done', replicas: [], unreachable: [] });
  expect(compactions()).toEqual([1, 1, 1]);
});

it('reports cleanup only with the latest plan', { tags: 'slow' }, async () => {
  await start();
  await move('s2');
  await move('s1');
  const hasCleanup = async (id: string) => 'cleanup' in unwrap(await cluster.settle(admin().plan({ id }, 5_000)));
  expect([await hasCleanup('p1'), await hasCleanup('p2')]).toEqual([false, true]);
});

it('retries a compaction that a long read prevented, only where garbage is left', { tags: 'slow' }, async () => {
  await start();
  const reclaim = vi.spyOn(cluster.replica('n1', 1).engine, 'reclaim').mockResolvedValue('pinned');
  await move('s2');
  // Routine compactions tolerate a quarter of garbage.
  const shares = () => reclaim.mock.calls.map(([share]) => share).filter((share) => share < 1 / 4);
  await cluster.until(() => shares().length === 3, 'a third attempt');
  expect(shares()).toEqual([0, 1 / 32, 1 / 32]);
  expect(phaseOf('n1', 1)).toBe('compacting');
  reclaim.mockRestore();
  await expectClean([1]);
});

it('writes no deletions to a full disk', { tags: 'slow' }, async () => {
  await start();
  const canFlush = vi.spyOn(cluster.replica('n3', 1).engine, 'canFlush').mockResolvedValue(false);
  unwrap(await cluster.settle(admin().move({ slots: SLOTS, to: 's2', dry_run: false }, 5_000)));
  vi.spyOn(cluster.machine('n3').disk, 'nearlyFull', 'get').mockReturnValue(true);
  await cluster.untilPlanEnds();
  await expectClean([1], ['n1', 'n2']);
  expect(await surplus('n3', 1)).toBe((await status()).moves[0]!.keys);
  canFlush.mockRestore();
  await expectClean([1]);
});

it('drops a retired shard whole', { tags: 'slow' }, async () => {
  await start();
  const step = vi.spyOn(RowSweeper.prototype, 'step');
  await reshard(1);
  await cluster.scheduler.runFor(5_000);
  expect(await status()).toMatchObject({ state: 'done', cleanup: { state: 'retained' } });
  cluster.watch.retentionMs = 1_000;
  await cluster.until(() => NODES.every((node) => !cluster.node(node).host.has(2)), 'the history to expire', 700_000);
  expect((await status()).cleanup!.state).toBe('done');
  expect([step.mock.calls, compactions()]).toEqual([[], [0, 0, 0]]);
});

/** Adds n4 to a shard that still has unowned rows. */
async function addMemberDuringCleanup(encoding: 'rows' | 'files'): Promise<void> {
  await start({ raft: { maxRowSnapshotBytes: encoding === 'rows' ? 2 ** 30 : 0 } });
  await cluster.join('n4', NODES);
  slowDownCleanup();
  await move('s2');
  await cluster.settle(cluster.replica(cluster.leaderOf(1)!, 1).compactLog());
  unwrap(await cluster.settle(admin().changeMembers({ id: 's1', add: ['n4'], remove: [] }, 30_000)));
  await cluster.until(() => cluster.node('n1').maps.shard(1)!.members.length === 4, 'the new member');
  expect(await surplus(cluster.leaderOf(1)!, 1)).toBeGreaterThan(0);
}

it('leaves the unowned rows out of a snapshot that is sent as rows', { tags: 'slow' }, async () => {
  await addMemberDuringCleanup('rows');
  expect([await surplus('n4', 1), phaseOf('n4', 1)]).toEqual([0, null]);
});

it('deletes the unowned rows that arrive in the files of a snapshot', { tags: 'slow' }, async () => {
  await addMemberDuringCleanup('files');
  expect(await surplus('n4', 1)).toBeGreaterThan(0);
  await expectClean([1], ['n4']);
});

it('imports returning slots without making any replica stop applying', { tags: 'slow' }, async () => {
  await start();
  slowDownCleanup();
  const waits = vi.spyOn(RowSweeper.prototype, 'stepIfMarked');
  await move('s2');
  await move('s1');
  expect(waits.mock.results.filter(({ value }) => value !== null)).toEqual([]);
  await expectClean([1, 2]);
});

it('lets a node that was down while slots left and returned delete the old rows first', { tags: 'slow' }, async () => {
  await start();
  const waits = vi.spyOn(RowSweeper.prototype, 'stepIfMarked');
  cluster.kill('n3');
  await move('s2');
  await move('s1');
  await expectClean([1, 2], ['n1', 'n2']);
  expect((await status()).cleanup).toEqual({ state: 'done', replicas: [], unreachable: ['n3'] });
  await cluster.start('n3');
  const isEqual = (shard: number) =>
    cluster.replica('n3', shard).machine.stateHash() === cluster.shard(shard).stateHash();
  await cluster.until(() => [1, 2].every(isEqual), 'n3 to catch up');
  expect(waits.mock.results.some(({ value }) => value !== null)).toBe(true);
  await expectClean([1, 2]);
});

it('cleans up both sides of a split, even if they split again meanwhile', { tags: 'slow' }, async () => {
  await start({ shards: 1 });
  slowDownCleanup();
  await reshard(2);
  await cluster.scheduler.runFor(3_000);
  expect([phaseOf('n1', 1), phaseOf('n1', 2)]).toEqual(['deleting', 'deleting']);
  await reshard(4);
  await expectClean([1, 2, 3, 4]);
  const history = await cluster.settle(tableRows(cluster.replica('n1', 4).engine, Table.History));
  const historyBytes = history.slice(1).reduce((sum, { value }) => sum + value.length, 0);
  expect(historyBytes).toBe(kvMachineOf(cluster.replica('n1', 4)).history.bytes);
});

it('merges right after a split', { tags: 'slow' }, async () => {
  await start();
  slowDownCleanup();
  const waits = vi.spyOn(RowSweeper.prototype, 'stepIfMarked');
  await reshard(4);
  await reshard(2);
  expect(waits.mock.results.filter(({ value }) => value !== null)).toEqual([]);
  await expectClean([1, 2]);
});

it('leaves a replica out of routine compaction while its rows are being deleted', { tags: 'slow' }, async () => {
  await start();
  slowDownCleanup();
  await move('s2');
  const [source, destination] = [1, 2].map((shard) => vi.spyOn(cluster.replica('n1', shard).engine, 'reclaim'));
  await cluster.until(() => destination!.mock.calls.length > 0, 'a routine round', 60_000);
  expect(phaseOf('n1', 1)).toBe('deleting');
  expect(source).not.toHaveBeenCalled();
});
