/** Works out what a plan has left behind if it was cancelled or has failed. The stored plan holds only its target. */
import { countSlots, isFinished, type PlanMove, type PlanState } from '../../../../shardctrl/index.ts';

type Balance = PlanState['balance'][number];
type BeforeAndAfter = Balance['slots'];

/** Returns the plan with the shards and shares that it has reached. A plan that may still reach its target is unchanged. */
export function withActualResult(plan: PlanState): PlanState {
  if (!isFinished(plan) || plan.status === 'done') return plan;
  const reached = plan.balance.map((balance) => reachedBalance(balance, plan.moves));
  // When a plan stops early, the controller retires those of its new and retiring shards that have no slots.
  const empty = new Set(reached.filter(({ slots }) => slots[1] === 0).map(({ shard }) => shard));
  const abandoned = new Set(plan.newShards.map(({ id }) => id).filter((id) => empty.has(id)));
  const retiring = plan.retiring.filter((shard) => empty.has(shard));
  const balance = reached.filter(({ shard }) => !abandoned.has(shard));
  return {
    ...plan,
    newShards: plan.newShards.filter(({ id }) => !abandoned.has(id)),
    retiring,
    balance,
    shares: balance.filter(({ shard }) => !retiring.includes(shard)).map(({ shard, slots }) => [shard, slots[1]]),
  };
}

function reachedBalance(planned: Balance, moves: readonly PlanMove[]): Balance {
  const own = moves.filter(({ from, to }) => from === planned.shard || to === planned.shard);
  // Keys and bytes were counted at planning, and clients may have written more to the slots before they moved.
  const reached = ([before]: BeforeAndAfter, amountOf: (move: PlanMove) => number): BeforeAndAfter => {
    const gain = own.reduce((sum, move) => sum + (move.to === planned.shard ? 1 : -1) * amountOf(move), 0);
    return [before, Math.max(0, before + gain)];
  };
  const slots = reached(planned.slots, ({ moved }) => countSlots(moved));
  const sizeOf = (what: 'keys' | 'bytes'): BeforeAndAfter | null => {
    const size = planned[what];
    return size && (slots[1] === 0 ? [size[0], 0] : reached(size, (move) => move[what]));
  };
  return { ...planned, slots, keys: sizeOf('keys'), bytes: sizeOf('bytes') };
}
