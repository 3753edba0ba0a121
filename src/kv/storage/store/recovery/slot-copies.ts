/** Describes the copies of slots that a shard holds, so that a recovery can choose between them. */
import { type MoveId, type MoveOutcome, type SlotRanges, SlotState, slotsOf } from '../../../../shardctrl/index.ts';
import type { StoreState } from '../state/store-state.ts';

/** Slots in the same state. Sent between nodes as is. */
export interface SlotCopy {
  readonly slots: SlotRanges;
  readonly state: SlotState;
  /** The latest move that touched the slots, or 0, and how it ended on this shard. */
  readonly move: MoveId;
  readonly outcome: MoveOutcome;
  readonly keys: number;
}

export function slotCopies({ slots: table }: StoreState): SlotCopy[] {
  const { state, highestMove, outcome } = table.control;
  const groups = new Map<string, number[]>();
  for (const slot of state.keys()) {
    if (state[slot] === SlotState.None) continue;
    const name = `${state[slot]} ${highestMove[slot]} ${outcome[slot]}`;
    groups.getOrInsert(name, []).push(slot);
  }
  return [...groups.values()].map((group) => ({
    slots: slotsOf(group),
    state: state[group[0]!] as SlotState,
    move: highestMove[group[0]!]!,
    outcome: outcome[group[0]!] as MoveOutcome,
    keys: group.reduce((sum, slot) => sum + table.keys[slot]!, 0),
  }));
}
