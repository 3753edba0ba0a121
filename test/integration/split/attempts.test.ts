/** Splits whose forks are slow or fail, and splits that exceed their pause limit. */
import { afterEach, expect, it, vi } from 'vitest';
import { isFormed, SlotState } from '../../../src/shardctrl/index.ts';
import { SimEngines } from '../../support/engine/sim-engine.ts';
import { put, type SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { dropMessages } from '../../support/transport/raft-frames.ts';
import { afterFirst, onApply } from '../txn/helpers.ts';
import { verify } from '../verify/verify-helpers.ts';
import { TestWatch } from '../watch/test-watch.ts';
import { delayCheckpoints, oneShard, stallSplit, startSplit } from './stalled-split.ts';

let cluster: SimCluster;
afterEach(() => {
  vi.restoreAllMocks();
  expect(cluster.errors.filter((error) => !error.includes('plan_failed'))).toEqual([]);
});

const shardIds = (): number[] =>
  cluster
    .controller()
    .map()!
    .shards.map(({ id }) => id);

const failCheckpoints = () => vi.spyOn(SimEngines.prototype, 'checkpoint').mockRejectedValue(new Error('EMFILE'));

/** Writes to the moving slots through every node until the plan ends. Each write must succeed within `limitMs`. */
async function writeThroughPlan(limitMs: number): Promise<void> {
  let isRunning = true;
  const write = async (node: string): Promise<void> => {
    while (isRunning) {
      expect(await cluster.send(node, put('a', node), { timeoutMs: limitMs })).toMatchObject({ kind: 'stored' });
      await new Promise<void>((resume) => cluster.scheduler.after(10, resume));
    }
  };
  const writers = Promise.all([...cluster.machines.keys()].map(write));
  await cluster.untilPlanEnds();
  isRunning = false;
  await cluster.settle(writers);
}

it('keeps no request waiting for forks that take 5 s, and sends no snapshot', { tags: 'slow' }, async () => {
  cluster = await oneShard();
  delayCheckpoints(() => new Promise<void>((resolve) => cluster.scheduler.after(5_000, resolve)));
  await startSplit(cluster);
  await writeThroughPlan(50);
  const { status, createdMs, moves } = cluster.controller().latestPlan()!;
  expect([status, shardIds()]).toEqual(['done', [1, 2]]);
  expect(moves[0]!.publishedMs! - createdMs).toBeGreaterThan(5_000);
  expect(cluster.nodes.map(({ host }) => host.stats.snapshots.installed)).toEqual([0, 0, 0]);
});

it('keeps no request waiting for forks that fail on all nodes, and leaves nothing behind', {
  tags: 'slow',
}, async () => {
  cluster = await oneShard();
  failCheckpoints();
  await startSplit(cluster);
  await writeThroughPlan(50);
  expect(cluster.controller().latestPlan()).toMatchObject({
    status: 'failed',
    reason: expect.stringContaining('no node could take a checkpoint of s1'),
  });
  expect([shardIds(), cluster.shard(1).countIn(SlotState.Exporting)]).toEqual([[1], 0]);
  await cluster.until(() => cluster.nodes.every(({ host }) => host.size === 2), 'the blank replicas to be removed');
});

it('retries soon if all forks have failed, and the last one fails late', { tags: 'slow' }, async () => {
  cluster = await oneShard();
  const error = new Error('EMFILE');
  vi.spyOn(SimEngines.prototype, 'checkpoint')
    .mockRejectedValueOnce(error)
    .mockRejectedValueOnce(error)
    .mockImplementationOnce(() => new Promise((_, reject) => cluster.scheduler.after(5_000, () => reject(error))));
  await startSplit(cluster);
  const startMs = cluster.scheduler.nowMs;
  await cluster.untilPlanEnds();
  expect(shardIds()).toEqual([1, 3]);
  expect(cluster.scheduler.nowMs - startMs).toBeLessThan(20_000);
});

it('retries with a new shard, which keeps the weight, and which watches follow', { tags: 'slow' }, async () => {
  cluster = await oneShard();
  const watches = [await TestWatch.open(cluster, 'n2', 'key=a'), await TestWatch.open(cluster, 'n2', 'prefix=a')];
  const failing = failCheckpoints();
  afterFirst(cluster, 'unfreeze', () => failing.mockRestore());
  const request = { shards: 2, weights: { s2: 3 }, dry_run: false };
  unwrap(await cluster.settle(cluster.node('n1').admin.reshard(request, 8_000)));
  await cluster.untilPlanEnds();

  expect(unwrap(await cluster.settle(cluster.node('n1').admin.plan({ id: 'p1' }, 8_000)))).toMatchObject({
    state: 'done',
    shares: { s1: 4_096, s3: 12_288 },
    moves: [{ to: 's3', method: 'split' }],
  });
  expect(cluster.controller().map()!.shards.at(-1)).toMatchObject({ id: 3, weight: 3 });
  await cluster.put('n1', 'a', '1');
  for (const watch of watches) expect(await watch.read(1)).toEqual(['a=1']);
  expect(await verify(cluster, 'n1', { plan: 'p1' })).toMatchObject({ result: 'clean' });
});

it('sends snapshots to the replicas that have missed their fork', { tags: 'slow' }, async () => {
  cluster = await oneShard();
  const error = new Error('EMFILE');
  vi.spyOn(SimEngines.prototype, 'checkpoint').mockRejectedValueOnce(error).mockRejectedValueOnce(error);
  await startSplit(cluster);
  await writeThroughPlan(50);
  expect([cluster.controller().latestPlan()!.status, shardIds()]).toEqual(['done', [1, 2]]);
  expect(cluster.nodes.map(({ host }) => host.stats.snapshots.installed).toSorted()).toEqual([0, 1, 1]);
});

it('backs out of a cutover that exceeds max_pause_ms, and completes in the next round', { tags: 'slow' }, async () => {
  cluster = await oneShard();
  const kinds: string[] = [];
  onApply(({ kind }) => kinds.push(kind));
  afterFirst(cluster, 'freeze', () => cluster.network.filterRaft((frame) => dropMessages(frame, 2, () => true)));
  await startSplit(cluster, { max_pause_ms: 20 });
  await cluster.until(() => kinds.includes('freeze'), 'the freeze');
  await cluster.scheduler.runFor(100);
  // The fence can overtake the install only if the leader that has appended the install is replaced.
  const leader = cluster.leaderOf(2)!;
  cluster.kill(leader);
  cluster.network.filterRaft(null);
  await cluster.until(() => kinds.includes('thaw') || kinds.includes('unfreeze'), 'the source to resume');
  await cluster.start(leader);
  await cluster.untilPlanEnds();
  expect(cluster.controller().latestPlan()!.status).toBe('done');
  expect(await cluster.value('n1', 'a')).toBe('0');
});

it.each(['forking', 'importing'] as const)(
  'is cancelled while the new shard is %s',
  { tags: 'slow' },
  async (stage) => {
    cluster = await oneShard();
    const resume = await stallSplit(cluster, stage);
    unwrap(await cluster.settle(cluster.node('n1').admin.cancelPlan({ id: 'p1' }, 8_000)));
    await cluster.untilPlanEnds();
    expect([cluster.controller().latestPlan()!.status, shardIds()]).toEqual(['cancelled', [1]]);
    expect(cluster.shard(1).countIn(SlotState.Exporting)).toBe(0);
    resume();
    await cluster.until(() => cluster.nodes.every(({ host }) => !host.has(2)), 'the new shard to be removed');
    expect(await cluster.value('n1', 'a')).toBe('0');
  },
);

it('says why a split is waiting', async () => {
  cluster = await oneShard();
  await stallSplit(cluster, 'planned');
  await cluster.until(() => cluster.warnings.join().includes('the split of s1 is waiting'), 'a warning');
});

it('resumes with the same shard if the controller gets a new leader during the forks', { tags: 'slow' }, async () => {
  cluster = await oneShard();
  const resume = await stallSplit(cluster, 'forking');
  const leader = cluster.leaderOf(0)!;
  cluster
    .node(leader)
    .host.get(0)!
    .transferLeader(leader === 'n1' ? 'n2' : 'n1');
  await cluster.until(() => ![null, leader].includes(cluster.leaderOf(0)), 'another leader');
  resume();
  await cluster.untilPlanEnds();
  expect(shardIds()).toEqual([1, 2]);
  expect(cluster.controller().map()!.shards.every(isFormed)).toBe(true);
});

it('does not take the silence of a new shard that may have installed for an abort', { tags: 'slow' }, async () => {
  cluster = await oneShard();
  const resume = await stallSplit(cluster, 'serving');
  await cluster.put('n1', 'a', '1');
  // The next driver does not know how far the cutover got, and cannot reach the new shard.
  await cluster.until(() => cluster.leaderOf(0) === null, 'the controller to lose its leader');
  resume();
  cluster.network.filterRaft((frame) => dropMessages(frame, 2, () => true));
  await cluster.scheduler.runFor(150_000);
  expect(cluster.shard(1).countIn(SlotState.Frozen)).toBe(8_192);
  cluster.network.filterRaft(null);
  await cluster.untilPlanEnds();
  expect([await cluster.value('n1', 'a'), shardIds()]).toEqual(['1', [1, 2]]);
});
