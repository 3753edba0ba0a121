/**
 * Cancels a plan in each phase: installed slots go forward and the rest is rolled back. The network is slow enough that
 * each phase lasts until the cancellation commits.
 */
import { describe, expect, it } from 'vitest';
import type { MoveEndingView, PlanView } from '../../../src/kv/api/index.ts';
import { Method } from '../../../src/kv/cluster/rpc/typed-rpc.ts';
import {
  containsSlot,
  eachSlot,
  formatSlots,
  parseSlots,
  type SlotBatch,
  type SlotRanges,
  SlotState,
  slotOfKey,
} from '../../../src/shardctrl/index.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { requestedMethod } from '../../support/transport/rpc-frames.ts';

const SLOTS: SlotRanges = [[0, 99]];
const KEYS = Array.from({ length: 4_000 }, (_, i) => `key-${i}`).filter((key) =>
  containsSlot(SLOTS, slotOfKey(Buffer.from(key))),
);

interface Fixture {
  readonly cluster: SimCluster;
  readonly id: string;
  readonly batch: () => SlotBatch | undefined;
  /** States of the first slot. */
  readonly states: () => readonly [source: SlotState, destination: SlotState];
}

/** Starts a plan with one move. */
async function startMove(): Promise<Fixture> {
  const cluster = await SimCluster.healthy({ nodes: 4, shards: 2, seed: 12 });
  for (const key of KEYS) await cluster.put('n1', key, 'v');
  // Keep the shard leaders off the driver's node, so that it learns of their progress late.
  const [driver, source] = [cluster.leaderOf(0)!, cluster.controller().map()!.shards[0]!];
  const elsewhere = source.members.map(({ node }) => node).find((node) => node !== driver && node !== 'n4')!;
  for (const [shard, node] of [
    ['s1', elsewhere],
    ['s2', 'n4'],
  ] as const) {
    unwrap(await cluster.settle(cluster.node('n1').admin.transferLeader({ id: shard, to: node }, 5_000)));
  }
  cluster.network.setFaults({ delayMinMs: 20, delayMaxMs: 25 });
  // The default pause budget is too short for this network.
  const request = { slots: formatSlots(SLOTS), to: 's2', dry_run: false, max_pause_ms: 5_000 };
  const at = cluster.leaderOf(0)!;
  const { id } = unwrap(await cluster.settle(cluster.node(at).admin.move(request, 5_000)));
  const stateAt = (shard: number): SlotState =>
    cluster.leaderOf(shard) === null ? SlotState.None : cluster.shard(shard).stateOf(SLOTS[0]![0]);
  return {
    cluster,
    id,
    batch: () => cluster.controller().batches()[0],
    states: () => [stateAt(1), stateAt(2)],
  };
}

async function cancel({ cluster, id }: Fixture): Promise<PlanView> {
  const at = cluster.leaderOf(0)!;
  return unwrap(await cluster.settle(cluster.node(at).admin.cancelPlan({ id }, 5_000)));
}

const counts = ({ outcome, forward, undoing, undone, not_begun }: MoveEndingView) => ({
  outcome,
  forward: forward.slot_count,
  undoing: undoing.slot_count,
  undone: undone.slot_count,
  not_begun: not_begun.slot_count,
});

/** Waits for the plan to end, checks its report against the shards, and returns the report. */
async function awaitOutcome({ cluster, id }: Fixture) {
  await cluster.untilPlanEnds();
  cluster.network.setFaults({ delayMinMs: 0.1, delayMaxMs: 1 });
  await cluster.scheduler.runFor(1_000);
  const view = unwrap(await cluster.settle(cluster.node('n4').admin.plan({ id }, 5_000)));
  const ending = view.moves[0]!.ending!;
  expect(ending.undoing.slot_count).toBe(0);
  const there = parseSlots(ending.forward.slots);
  if (!there.ok) throw new Error(there.detail);
  const owned = cluster.controller().map()!.shards[1]!.slots;
  for (const slot of eachSlot(SLOTS)) {
    const forward = containsSlot(there.slots, slot);
    expect([slot, containsSlot(owned, slot)]).toEqual([slot, forward]);
    const [source, destination] = forward ? [SlotState.None, SlotState.Own] : [SlotState.Own, SlotState.None];
    expect([slot, cluster.shard(1).stateOf(slot), cluster.shard(2).stateOf(slot)]).toEqual([slot, source, destination]);
  }
  for (const key of KEYS) expect([key, await cluster.value('n3', key)]).toEqual([key, 'v']);
  expect(cluster.errors).toEqual([]);
  return { state: view.state, reason: view.reason, ...counts(ending), why: ending.why };
}

const NOTHING = { forward: 0, undoing: 0, undone: 0, not_begun: 0 };
const CANCELLED = { state: 'cancelled', reason: 'cancelled by request' } as const;

describe('cancelling a plan', () => {
  it('before it starts moves nothing', { tags: 'slow' }, async () => {
    const fixture = await startMove();
    const response = await cancel(fixture);
    expect(counts(response.moves[0]!.ending!)).toEqual({ ...NOTHING, outcome: 'undone', not_begun: 100 });
    expect(await awaitOutcome(fixture)).toEqual({
      ...CANCELLED,
      ...NOTHING,
      outcome: 'undone',
      not_begun: 100,
      why: '100 slots had not begun and stay at s1',
    });
  });

  it('while it is paused moves nothing', { tags: 'slow' }, async () => {
    const fixture = await startMove();
    const at = fixture.cluster.leaderOf(0)!;
    unwrap(await fixture.cluster.settle(fixture.cluster.node(at).admin.pausePlan({ id: fixture.id }, 5_000)));
    await fixture.cluster.scheduler.runFor(3_000);
    expect(fixture.batch()).toBeUndefined();
    await cancel(fixture);
    expect(await awaitOutcome(fixture)).toMatchObject({ ...CANCELLED, ...NOTHING, outcome: 'undone', not_begun: 100 });
  });

  it.each([
    ['copies', [SlotState.Exporting, SlotState.Importing]],
    ['has frozen its slots', [SlotState.Frozen, SlotState.Importing]],
  ] as const)('while it %s rolls it back', async (_name, [source, destination]) => {
    const fixture = await startMove();
    const inPhase = (): boolean => fixture.states()[0] === source && fixture.states()[1] === destination;
    // Delay pages, since one may carry the install.
    fixture.cluster.network.delayRpc((frame) => requestedMethod(frame) === Method.Page && inPhase(), 2_000);
    await fixture.cluster.until(inPhase, 'that phase');
    const response = await cancel(fixture);
    expect(fixture.states()[1]).toBe(SlotState.Importing);
    expect(counts(response.moves[0]!.ending!)).toEqual({ ...NOTHING, outcome: 'undoing', undoing: 100 });
    expect(response.moves[0]!.ending!.why).toBe(
      '100 slots in flight will roll back to s1, unless s2 has already taken them over',
    );
    expect(await awaitOutcome(fixture)).toEqual({
      ...CANCELLED,
      ...NOTHING,
      outcome: 'undone',
      undone: 100,
      why: '100 slots in flight were rolled back to s1',
    });
  });

  it('after an install that the controller has not seen completes the move', { tags: 'slow' }, async () => {
    const fixture = await startMove();
    await fixture.cluster.until(() => fixture.states()[1] === SlotState.Own, 'the installation');
    expect(fixture.batch()!.phase).toBe('running');
    const response = await cancel(fixture);
    expect(counts(response.moves[0]!.ending!)).toEqual({ ...NOTHING, outcome: 'undoing', undoing: 100 });
    expect(await awaitOutcome(fixture)).toEqual({
      state: 'done',
      reason: 'cancelled by request, when all of it had been installed',
      ...NOTHING,
      outcome: 'forward',
      forward: 100,
      why: '100 slots had moved and stay at s2, 100 of them while the plan was stopping',
    });
  });

  it('during the purge completes the move', { tags: 'slow' }, async () => {
    const fixture = await startMove();
    await fixture.cluster.until(() => fixture.batch()?.phase === 'published', 'the publication');
    const response = await cancel(fixture);
    expect(counts(response.moves[0]!.ending!)).toEqual({ ...NOTHING, outcome: 'forward', forward: 100 });
    expect(response.moves[0]!.ending!.why).toBe('100 slots had moved and stay at s2; s1 is deleting its copy');
    expect(await awaitOutcome(fixture)).toMatchObject({ state: 'done', outcome: 'forward', forward: 100 });
  });

  it('is not reported for a plan that completes normally', { tags: 'slow' }, async () => {
    const fixture = await startMove();
    await fixture.cluster.untilPlanEnds();
    const view = unwrap(await fixture.cluster.settle(fixture.cluster.node('n4').admin.plan({ id: fixture.id }, 5_000)));
    expect([view.state, view.moves[0]!.ending, view.reason]).toEqual(['done', undefined, undefined]);
  });
});

describe('cancelling a plan with many batches', { tags: 'slow' }, () => {
  it('accounts for every slot of each move', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2, seed: 13 });
    const { id } = unwrap(
      await cluster.settle(cluster.node('n4').admin.reshard({ shards: 4, method: 'copy', dry_run: false }, 5_000)),
    );
    const plan = () => cluster.controller().latestPlan()!;
    await cluster.until(() => plan().moves.some(({ moved }) => moved.length > 0), 'some slots to arrive');
    await cluster.settle(cluster.node('n4').admin.cancelPlan({ id }, 5_000));
    await cluster.untilPlanEnds();
    const view = unwrap(await cluster.settle(cluster.node('n2').admin.plan({ id }, 5_000)));
    expect(view.state).toBe('cancelled');
    const map = cluster.controller().map()!;
    for (const move of view.moves) {
      const { forward, undoing, undone, not_begun } = move.ending!;
      expect(forward.slot_count + undone.slot_count + not_begun.slot_count).toBe(move.slot_count);
      expect(undoing.slot_count).toBe(0);
      const owner = (name: string) => map.shards.find((shard) => `s${shard.id}` === name)!.slots;
      for (const [part, at] of [
        [forward, move.to],
        [undone, move.from],
        [not_begun, move.from],
      ] as const) {
        const parsed = parseSlots(part.slots);
        if (!parsed.ok) throw new Error(parsed.detail);
        for (const slot of eachSlot(parsed.slots)) expect([slot, containsSlot(owner(at), slot)]).toEqual([slot, true]);
      }
    }
    expect(view.moves.some((move) => move.ending!.outcome === 'forward')).toBe(true);
  });
});
