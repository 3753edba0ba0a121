/** Tests dry runs, resharding by size, weights and exclusions on a simulated cluster. */
import { describe, expect, it } from 'vitest';
import type { PlanView, ReshardRequest } from '../../../src/kv/api/index.ts';
import { countSlots, slotOfKey } from '../../../src/shardctrl/index.ts';
import { membersOf } from '../../support/membership.ts';
import { errorOf, put, SimCluster, unwrap } from '../../support/sim-cluster.ts';

type Spec = Omit<ReshardRequest, 'dry_run'>;

const reshard = (cluster: SimCluster, spec: Spec, dry_run: boolean, at = 'n4') =>
  cluster.settle(cluster.node(at).admin.reshard({ ...spec, dry_run }, 8_000));
const dryRun = async (cluster: SimCluster, spec: Spec, at?: string): Promise<PlanView> =>
  unwrap(await reshard(cluster, spec, true, at));
async function runPlan(cluster: SimCluster, spec: Spec): Promise<PlanView> {
  const { id } = unwrap(await reshard(cluster, spec, false));
  await cluster.untilPlanEnds();
  return unwrap(await cluster.settle(cluster.node('n2').admin.plan({ id }, 3_000)));
}

/** Twenty hash tags in distinct slots, all owned by the first of two shards. */
const TAGS = Array.from({ length: 1_000 }, (_, i) => `tag${i}`)
  .filter((tag) => slotOfKey(Buffer.from(tag)) < 8_192)
  .slice(0, 20);

async function skewed(): Promise<SimCluster> {
  const cluster = await SimCluster.healthy({ nodes: 4, shards: 2, seed: 31 });
  for (const [i, tag] of TAGS.entries()) {
    for (let key = 0; key < 3; key++) await cluster.put('n1', `{${tag}}${key}`, 'v'.repeat(100 + 10 * i));
  }
  return cluster;
}

/** Kills one node, so that the two-replica shards on it lose their quorum. */
async function withUnavailableShards() {
  const cluster = await SimCluster.healthy({ nodes: 5, shards: 3, replicas: 2, seed: 5 });
  for (const tag of TAGS) await cluster.put('n1', `{${tag}}`, 'v');
  const { shards } = cluster.controller().map()!;
  const dead = shards[2]!.members.map(({ node }) => node).find((node) => node !== cluster.leaderOf(0))!;
  cluster.kill(dead);
  const names = shards.filter(({ members }) => members.some(({ node }) => node === dead)).map(({ id }) => `s${id}`);
  return { cluster, names, at: ['n2', 'n3', 'n4'].find((node) => node !== dead)! };
}

const totals = (cluster: SimCluster, what: 'keys' | 'bytes'): number[] =>
  cluster
    .controller()
    .map()!
    .shards.map(({ id }) => cluster.shard(id).servedTotals()[what]);

describe('a dry run', () => {
  it('reports sizes and estimates without starting a plan', async () => {
    const cluster = await skewed();
    const [keys, bytes] = [totals(cluster, 'keys'), totals(cluster, 'bytes')];
    for (const at of ['n1', 'n4']) {
      const plan = await dryRun(cluster, { shards: 2, by: 'keys' }, at);
      expect(plan).toMatchObject({
        id: 'dry-run',
        state: 'planned',
        by: 'keys',
        excluded_shards: [],
        excluded_nodes: [],
      });
      expect(plan.moves).toMatchObject([{ from: 's1', to: 's2', slot_count: 10, keys: 30 }]);
      const [move] = plan.moves;
      expect(plan.balance).toEqual([
        {
          shard: 's1',
          weight: 1,
          weight_before: 1,
          excluded: false,
          slots_before: 8_192,
          slots_after: 8_182,
          keys_before: 60,
          keys_after: 30,
          bytes_before: bytes[0],
          bytes_after: bytes[0]! - move!.bytes!,
        },
        {
          shard: 's2',
          weight: 1,
          weight_before: 1,
          excluded: false,
          slots_before: 8_192,
          slots_after: 8_202,
          keys_before: 0,
          keys_after: 30,
          bytes_before: 0,
          bytes_after: move!.bytes,
        },
      ]);
      expect(plan.predicted).toMatchObject({ basis: 'defaults', batches: 1 });
      expect(plan.predicted!.time_ms).toBeGreaterThan(0);
      expect(plan.predicted!.from).toContain('no plan has moved enough yet');
    }
    expect(keys).toEqual([60, 0]);
    expect(cluster.controller().latestPlan()).toBeNull();
    // Slot counts are already even, but the statistics are still reported.
    const still = await dryRun(cluster, { shards: 2 });
    expect([still.moves, still.by, still.balance![0]!.keys_before]).toEqual([[], 'slots', 60]);
    const byHand = unwrap(
      await cluster.settle(cluster.node('n4').admin.move({ slots: '0-8191', to: 's2', dry_run: true }, 3_000)),
    );
    expect(byHand.moves).toMatchObject([{ keys: 60, bytes: bytes[0] }]);
    expect(byHand.balance!.map(({ keys_after }) => keys_after)).toEqual([0, 60]);
  });

  it('bases its estimates on the previous plan', async () => {
    const cluster = await skewed();
    // A plan that moves fewer than 1,000 keys is not measured.
    await cluster.settle(
      Promise.all(Array.from({ length: 4_000 }, (_, i) => cluster.send('n1', put(`more-${i}`, 'v')))),
    );
    const done = await runPlan(cluster, { shards: 3, by: 'bytes', method: 'copy' });
    const next = await dryRun(cluster, { shards: 2 });
    expect(next.predicted).toMatchObject({ basis: 'measured' });
    expect(next.predicted!.from).toContain(`receipts of plan ${done.id}`);
    expect(next.predicted!.pause_ms_max).toBe(
      Math.round(Math.max(...done.moves.map(({ pause_ms: pauseMs }) => pauseMs!))),
    );
  });

  it('reports the placement and leader of each new shard', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    const plan = await dryRun(cluster, { shards: 3, exclude_nodes: ['n2'] });
    const [shard] = plan.new_shards!;
    expect(shard!.placement!.map(({ node }) => node)).toEqual(shard!.members);
    expect(shard!.members).not.toContain('n2');
    expect(shard!.placement!.map(({ leads }) => leads)).toEqual([true, false, false]);
    expect(plan.excluded_nodes).toEqual(['n2']);
  });

  it('omits the statistics of unresponsive shards', async () => {
    const { cluster, at, names } = await withUnavailableShards();
    const plan = await dryRun(cluster, { shards: 4 }, at);
    expect(plan.moves).toHaveLength(3);
    for (const { shard, keys_before } of plan.balance!) {
      if (names.includes(shard)) expect([shard, keys_before]).toEqual([shard, null]);
    }
    expect(plan.predicted).toMatchObject({ time_ms: null, pause_ms: null, batches: null });
    expect(plan.predicted!.from).toContain('unknown: some shards did not report');
  });
});

describe('a reshard while nodes are down', () => {
  /** Kills two of five nodes in turn, waiting each time until the replicas are rebuilt. */
  async function twoLost() {
    const cluster = await SimCluster.healthy({ nodes: 5, shards: 1, seed: 3 });
    unwrap(await cluster.settle(cluster.node('n1').admin.changeSettings({ rebuild_after: '2s' }, 8_000)));
    const names = ['n1', 'n2', 'n3', 'n4', 'n5'];
    const lost: string[] = [];
    for (let i = 0; i < 2; i++) {
      const gone = cluster.leaderOf(1)!;
      lost.push(gone);
      cluster.kill(gone);
      await cluster.until(
        () =>
          cluster.leaderOf(0) !== null &&
          !membersOf(cluster, 1).includes(gone) &&
          cluster.controller().changes().length === 0,
        `${gone} to be replaced`,
        240_000,
      );
    }
    return { cluster, lost, up: names.filter((id) => !lost.includes(id)) };
  }

  it('places new shards on live nodes, as in the dry run', async () => {
    const { cluster, lost, up } = await twoLost();
    const planned = await dryRun(cluster, { shards: 3 }, up[0]);
    for (const { members } of planned.new_shards!) expect([...members].sort()).toEqual(up);
    const { id } = unwrap(await reshard(cluster, { shards: 3 }, false, up[1]));
    await cluster.untilPlanEnds();
    const done = unwrap(await cluster.settle(cluster.node(up[2]!).admin.plan({ id }, 3_000)));
    expect(done.state).toBe('done');
    expect(done.new_shards!.map(({ members }) => members)).toEqual(planned.new_shards!.map(({ members }) => members));
    // The nodes are eligible again if they return.
    for (const { avoids } of cluster.controller().map()!.shards) expect(avoids).toEqual([]);
    for (const gone of lost) expect(membersOf(cluster, 2)).not.toContain(gone);
  });

  it('is rejected if a new shard would have no majority', async () => {
    const { cluster, lost, up } = await twoLost();
    const downText = `${[...lost].sort().join(', ')} are down`;
    for (const dry of [true, false]) {
      const rejection = errorOf(await reshard(cluster, { shards: 3, exclude_nodes: up.slice(1) }, dry, up[0]));
      expect(rejection).toMatchObject({ code: 'plan_impossible' });
      expect(rejection.detail).toContain(
        `a new shard of 3 replicas needs 2 nodes that are up, and there is 1: ${downText}`,
      );
    }
    expect(cluster.controller().latestPlan()).toBeNull();
  });

  it('warns about shards without a majority, as does a move', async () => {
    const { cluster, at, names } = await withUnavailableShards();
    await cluster.scheduler.runFor(15_000);
    const warning = `${names.join(', ')} ${names.length === 1 ? 'has' : 'have'} no majority while`;
    const to = names[0]!;
    const move = (dry_run: boolean) => cluster.node(at).admin.move({ slots: '0-16383', to, dry_run }, 8_000);
    expect(unwrap(await cluster.settle(move(true))).warnings![0]).toContain(warning);
    expect((await dryRun(cluster, { shards: 4 }, at)).warnings!.join('; ')).toContain(warning);
    expect(unwrap(await cluster.settle(move(false))).warnings![0]).toContain(warning);
  });
});

describe('a reshard by bytes', () => {
  it('evens out shard sizes and stores its statistics', async () => {
    const cluster = await skewed();
    const before = totals(cluster, 'bytes');
    const total = before.reduce((a, b) => a + b, 0);
    const planned = await dryRun(cluster, { shards: 3, by: 'bytes' });
    const done = await runPlan(cluster, { shards: 3, by: 'bytes' });
    const balance = planned.balance!.map(({ weight_before: _, ...share }) => share);
    expect(done).toMatchObject({ state: 'done', by: 'bytes', balance });
    expect(done.moves.map(({ slots }) => slots)).toEqual(planned.moves.map(({ slots }) => slots));
    const largest = Math.max(...cluster.controller().slotStats(done.id)!.bytes);
    for (const held of totals(cluster, 'bytes')) expect(Math.abs(held - total / 3)).toBeLessThanOrEqual(largest);
    expect(totals(cluster, 'bytes')).toEqual(done.balance!.map(({ bytes_after }) => bytes_after));
    for (const tag of TAGS) expect(await cluster.value('n3', `{${tag}}0`)).not.toBeNull();
    expect((await dryRun(cluster, { shards: 3, by: 'bytes' })).moves).toEqual([]);
  });

  it('is rejected unless unresponsive shards are excluded', async () => {
    const { cluster, at, names } = await withUnavailableShards();
    for (const dry of [true, false]) {
      expect(errorOf(await reshard(cluster, { shards: 3, by: 'bytes' }, dry, at))).toMatchObject({
        code: 'unavailable',
        shard: names[0],
        detail: expect.stringContaining(`${names.join(', ')} did not report bytes per slot in time`),
      });
    }
    const without = await reshard(cluster, { shards: 3, by: 'bytes', exclude_shards: names }, true, at);
    expect(unwrap(without).excluded_shards).toEqual(names);
  });

  it('is rejected with the reason if it is impossible', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    for (const dry of [true, false]) {
      const rejection = async (spec: Spec) => errorOf(await reshard(cluster, spec, dry));
      expect(await rejection({ shards: 3, exclude_nodes: ['n1', 'n2'] })).toMatchObject({
        code: 'plan_impossible',
        detail: expect.stringContaining('1 more node needed'),
      });
      expect(await rejection({ shards: 1, exclude_shards: ['s1'] })).toMatchObject({ code: 'plan_impossible' });
      expect(await rejection({ shards: 2, exclude_shards: ['s7'] })).toMatchObject({
        code: 'plan_impossible',
        detail: 's7 cannot be excluded: there is no such shard; there are s1, s2',
      });
      expect(await rejection({ shards: 2, exclude_nodes: ['n9'] })).toMatchObject({ code: 'plan_impossible' });
      expect(await rejection({ shards: 2, weights: { s7: 2 } })).toMatchObject({ code: 'plan_impossible' });
      expect(await rejection({ shards: 2, weights: { seven: 2 } })).toMatchObject({ code: 'invalid_argument' });
      expect(await rejection({ shards: 2, exclude_shards: ['seven'] })).toMatchObject({ code: 'invalid_argument' });
    }
  });
});

describe('weights and exclusions', () => {
  it('keeps weights across a full restart until they are changed', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    await runPlan(cluster, { shards: 2, weights: { s1: 3 } });
    const weights = async (at: string) => {
      const map = unwrap(await cluster.settle(cluster.node(at).admin.map({}, 3_000)));
      const view = unwrap(await cluster.settle(cluster.node(at).admin.cluster({}, 3_000)));
      return [map.shards.map(({ weight }) => weight), view.shards.map(({ weight }) => weight)];
    };
    const untilWeighted = (at: string) =>
      cluster.until(() => cluster.node(at).maps.map?.shards[0]?.weight === 3, 'the weight');
    for (const at of ['n1', 'n4']) {
      await untilWeighted(at);
      expect(await weights(at)).toEqual([
        [3, 1],
        [3, 1],
      ]);
    }
    const slots = cluster
      .controller()
      .map()!
      .shards.map((shard) => countSlots(shard.slots));
    expect(slots).toEqual([12_288, 4_096]);
    for (const id of ['n1', 'n2', 'n3', 'n4']) cluster.kill(id, 'power-cut');
    for (const id of ['n1', 'n2', 'n3', 'n4']) await cluster.start(id);
    await cluster.untilHealthy();
    expect((await dryRun(cluster, { shards: 2 })).moves).toEqual([]);
    await runPlan(cluster, { shards: 2, weights: { s1: 1 } });
    await cluster.until(() => cluster.node('n4').maps.map?.shards[0]?.weight === 1, 'the weight');
    expect((await weights('n4'))[0]).toEqual([1, 1]);
  });

  it('leaves excluded shards unchanged and keeps new shards off excluded nodes', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2, replicas: 2 });
    const owned = cluster.controller().map()!.shards[0]!.slots;
    await runPlan(cluster, { shards: 4, replicas: 2, exclude_shards: ['s1'], exclude_nodes: ['n4'] });
    const spread = (): void => {
      const shards = cluster.controller().map()!.shards;
      expect(shards[0]!.slots).toEqual(owned);
      for (const { id, members, joining } of shards) {
        if (id > 2) expect([...members, ...joining].map(({ node }) => node)).not.toContain('n4');
      }
    };
    spread();
    // Long enough for replica rebalancing to run.
    await cluster.scheduler.runFor(30_000);
    spread();
    const map = unwrap(await cluster.settle(cluster.node('n1').admin.map({}, 3_000)));
    expect(map.shards.map(({ avoids }) => avoids)).toEqual([undefined, undefined, ['n4'], ['n4']]);
  });
});
