/** Derives the layouts from before the plans that ran below feature level 5, which saved none. */

import { WEIGHT_DEFAULT } from '../../model/limits.ts';
import { type PlanId, type PlanState, shareByAfter } from '../../model/plan.ts';
import type { SavedLayout, SavedShard } from '../../model/saved-layout.ts';
import { NO_SLOTS, normalizeSlots, subtractSlots } from '../../model/slot-ranges.ts';

/** Goes back from the current layout, as far as the plans still have their moves. `plans` are all plans, oldest first. */
export function* earlierLayouts(current: SavedLayout, plans: readonly PlanState[]): Generator<[PlanId, SavedLayout]> {
  let { shards } = current;
  for (let i = plans.length - 1; i >= 0 && !plans[i]!.pruned; i--) {
    const plan = plans[i]!;
    shards = shardsBefore(shards, plan, plans[i - 1]);
    yield [plan.id, { by: plan.before?.by ?? shareByAfter(plans.slice(0, i)), shards }];
  }
}

function shardsBefore(after: readonly SavedShard[], plan: PlanState, previous: PlanState | undefined): SavedShard[] {
  // The source of a move owned all of its slots at the start, however far the move then got.
  const planned = normalizeSlots(plan.moves.flatMap(({ slots }) => slots));
  const added = new Set(plan.newShards.map(({ id }) => id));
  const survivors = new Map(after.map((shard) => [shard.id, shard]));
  const ids = new Set([...survivors.keys(), ...plan.retiring, ...plan.moves.map(({ from }) => from)]);
  const sizes = new Map<number, number>();
  for (const { shard, before, after } of plan.resizes ?? [])
    if (!added.has(shard) && before.length !== after.length) sizes.set(shard, before.length);
  const sizeOf = ({ id, replicas }: SavedShard): number => sizes.get(id) ?? replicas;
  // No plan records the size of a shard that it retires.
  const usualSize = Math.max(...after.filter(({ id }) => !added.has(id) || added.size === after.length).map(sizeOf));
  const weights = weightsBefore(plan, previous);
  const shards = [...ids]
    .sort((a, b) => a - b)
    .map((id): SavedShard => {
      const shard = survivors.get(id) ?? { id, slots: NO_SLOTS, weight: WEIGHT_DEFAULT, replicas: usualSize };
      const given = plan.moves.flatMap(({ from, slots }) => (from === id ? slots : []));
      const slots = normalizeSlots([...subtractSlots(shard.slots, planned), ...given]);
      return { id, slots, weight: weights.get(id) ?? shard.weight, replicas: sizeOf(shard) };
    });
  // After a recovery from a lost majority, a new shard may have slots that no plan gave it. They still need an owner.
  return shards.filter(({ id, slots }) => !added.has(id) || slots.length > 0);
}

/** A plan lists the weights that it leaves. Below level 4 it does not list those that it replaces, but the plan before it does. */
function weightsBefore(plan: PlanState, previous: PlanState | undefined): Map<number, number> {
  const leftBy = ({ balance }: PlanState) => balance.map(({ shard, weight }) => [shard, weight] as const);
  const earlier = previous ? leftBy(previous) : plan.balance.map(({ shard }) => [shard, WEIGHT_DEFAULT] as const);
  return new Map([...leftBy(plan), ...(plan.before?.weights ?? earlier)]);
}
