/** Tests controller failover at every step of a plan. */
import { describe, expect, it } from 'vitest';
import { containsSlot, SlotState, slotOfKey } from '../../../src/shardctrl/index.ts';
import {
  allMaps,
  keysNamed,
  mapOf,
  nodeIds,
  putAll,
  SimCluster,
  startMove,
  waitForPlan,
  wrongKeys,
} from './helpers.ts';

const KEYS = keysNamed('key-', 100);
const SLOTS = '0-499';
/** A moving slot that holds a key. */
const SLOT = KEYS.map((key) => slotOfKey(Buffer.from(key))).find((slot) => slot < 500)!;
const same = (key: string): string => key;

interface Move {
  readonly cluster: SimCluster;
  readonly from: number;
  readonly to: number;
}

const stateAt = ({ cluster }: Move, shard: number): SlotState | null =>
  cluster.leaderOf(shard) === null ? null : cluster.shard(shard).stateOf(SLOT);
const published = ({ cluster, to }: Move): boolean =>
  containsSlot(mapOf(cluster).shards.find(({ id }) => id === to)!.slots, SLOT);

/** The steps of a plan, in order. */
const STEPS: readonly (readonly [string, (move: Move) => boolean])[] = [
  ['the plan is stored', ({ cluster }) => cluster.controller().runningPlan() !== null],
  ['a batch has begun', ({ cluster }) => cluster.controller().batches().length > 0],
  ['the source exports', (move) => stateAt(move, move.from) === SlotState.Exporting],
  ['the destination imports', (move) => stateAt(move, move.to) === SlotState.Importing],
  ['the source is frozen', (move) => stateAt(move, move.from) === SlotState.Frozen],
  ['the destination has installed', (move) => stateAt(move, move.to) === SlotState.Own],
  ['the new owner is published', published],
  ['the source has disowned the slots', (move) => published(move) && stateAt(move, move.from) === SlotState.None],
  ['the plan is done', ({ cluster }) => cluster.controller().runningPlan() === null],
];

/** Captures the controller's state for comparison. */
const decided = (cluster: SimCluster): string =>
  JSON.stringify([allMaps(cluster), cluster.controller().history(), cluster.controller().batches()]);

describe('controller failover', () => {
  it('finishes the plan and fences the old leader after a partition at any step', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2, seed: 501 });
    await putAll(cluster, KEYS, same);
    for (const [i, [step, reached]] of STEPS.entries()) {
      const [from, to] = i % 2 === 0 ? [1, 2] : [2, 1];
      const move = { cluster, from, to };
      const plan = await startMove(cluster, SLOTS, `s${to}`, 'n4');
      // Some steps last less than a millisecond.
      const seen = await cluster.scheduler.runWhile(() => !reached(move), cluster.scheduler.nowMs + 10_000);
      expect([step, seen]).toEqual([step, true]);
      const deposed = cluster.leaderOf(0)!;
      cluster.isolate(deposed);
      const others = nodeIds(cluster).filter((id) => id !== deposed);
      const leads = (id: string): boolean => cluster.node(id).host.get(0)?.isReadyLeader === true;
      await cluster.until(() => others.some(leads), `a successor after ${step}`);
      await waitForPlan(cluster, plan);
      expect([step, published(move)]).toEqual([step, true]);
      expect([step, await wrongKeys(cluster, KEYS, same, others[0]!)]).toEqual([step, []]);

      const before = decided(cluster);
      const receipts = cluster.controller().receipts(plan);
      expect(receipts.reduce((sum, { slots }) => sum + slots.length, 0)).toBeGreaterThan(0);
      cluster.heal();
      await cluster.untilHealthy();
      await cluster.scheduler.runFor(3_000);
      expect([step, decided(cluster)]).toEqual([step, before]);
      expect(cluster.controller().receipts(plan)).toEqual(receipts);
      const ofOld = cluster.replica(deposed, 0);
      await cluster.until(
        () => ofOld.applied === cluster.replica(cluster.leaderOf(0)!, 0).applied,
        'the old leader to catch up',
      );
      expect(ofOld.machine.stateHash()).toBe(cluster.controller().stateHash());
      expect([step, await wrongKeys(cluster, KEYS, same, deposed)]).toEqual([step, []]);
    }
    expect(cluster.errors).toEqual([]);
  });
});
