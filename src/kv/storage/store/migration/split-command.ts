/**
 * The `split` command: freezes slots permanently and records the new shard that takes them. Its cost does not depend on
 * the amount of data. See docs/design/split.md, and state/pending-splits.ts for the encoding.
 */
import { MoveOutcome, type SlotResponse, SlotState } from '../../../../shardctrl/index.js';
import { defineCommand } from '../commands/definition.js';
import { splitKey } from '../format/key-layout.js';
import { readSplit, type Split, writeSplit } from '../state/pending-splits.js';
import { checkSplit } from './move-guards.js';
import { checkSlots, recordFreeze, resultOf, startMove, stepSlots } from './slot-transitions.js';

export interface SplitCommand extends Split {
  readonly kind: 'split';
}

export const split = defineCommand<SplitCommand, SlotResponse>({
  kind: 'split',
  tag: 54,
  results: ['frozen', 'undone', 'stale', 'busy'],
  write: writeSplit,
  read: readSplit,
  apply(state, command, index) {
    const { move, to, slots } = command;
    const verdict = checkSlots(slots, (slot) => checkSplit(state.slots.control, slot, move));
    if (verdict !== 'do') return resultOf(state, move, verdict);
    if (state.txns.hasLocksIn(slots)) return { kind: 'busy' };
    stepSlots(state, slots, { ...startMove(SlotState.Frozen, move), outcome: MoveOutcome.Given });
    state.splits.put(state.rows, splitKey(move), {
      ...command,
      level: state.level,
      inherited: [...state.handoffs.vector],
    });
    state.history.append({ kind: 'departed', slots, install: [to, index] });
    return recordFreeze(state, { move, round: 0, slots }, index);
  },
});
