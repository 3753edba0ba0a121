/**
 * The `txn` command: runs a transaction whose keys are all on this shard. Routers send every transaction in this form,
 * and the leader replaces it with two-phase commit if it spans shards, unless this shard alone can refute it. The
 * result `too_large` asks for a solo commit, because the entry could not read enough of a range.
 *
 *   body := part shard:u32
 */
import type { GroupId } from '../../../../raft/index.ts';
import { eachSlot, LEVEL_3 } from '../../../../shardctrl/index.ts';
import type { KeyRange } from '../../../api/data/keys.ts';
import { defineCommand } from '../commands/definition.ts';
import { slotsOfRange } from '../format/lock-ranges.ts';
import type { Declined, PartialEvaluation, TxnPart } from '../format/txn-types.ts';
import type { Blocked } from '../format/types.ts';
import type { StoreState } from '../state/store-state.ts';
import { allHold, conclude } from './conclude.ts';
import { Execution, type NotAdmitted, partLoading, remember } from './execute.ts';
import { TOO_LARGE } from './member-loading.ts';
import { readNonEmptyPart, writePart } from './part-codec.ts';
import { loadedRangeVote, rangesToLoad } from './range-votes.ts';
import { neededKeys, neededPart } from './read-limit.ts';
import { isRefuted, recordingObstacle } from './refute.ts';

interface TxnCommand {
  readonly kind: 'txn';
  readonly part: TxnPart;
  /** Named in the results. Set by the leader. */
  readonly shard: GroupId;
}

export const txn = defineCommand<TxnCommand, NotAdmitted | Declined>({
  kind: 'txn',
  tag: 25,
  results: ['committed', 'txn_invalid', 'blocked', 'conflict', 'too_large'],
  hasTraits: true,
  write: (writer, { part, shard }) => writePart(writer, part).u32(shard),
  read: (reader) => ({ part: readNonEmptyPart(reader), shard: reader.u32('shard') }),
  ...partLoading,
  readsRanges: ({ part }) => part.ranges && rangesToLoad(part),
  apply(state, { part, shard }) {
    const needed = neededPart(state, part);
    const keys = neededKeys(part, needed);
    const execution = new Execution(state, needed);
    const notAdmitted = execution.admit(keys) ?? (part.ranges ? unservedRange(state, part.ranges) : null);
    const mayRefute =
      notAdmitted?.kind === 'blocked' && state.level >= LEVEL_3 && recordingObstacle(state, part, keys[0]!) === null;
    if (notAdmitted !== null && !(mayRefute && isRefuted(state, needed))) return notAdmitted;
    const holds = notAdmitted === null && execution.holds();
    const ranges = holds && part.ranges ? loadedRangeVote(state, part) : undefined;
    if (ranges === null) return TOO_LARGE;
    const vote: PartialEvaluation = { holds, ranges, success: null, failure: null, revision: state.revision };
    const parts = [{ shard, part, vote }];
    const branch = allHold(part, parts) ? 'success' : 'failure';
    const needsResults = state.isAwaited || part.idempotency !== null;
    vote[branch] = execution.run(needed[branch], needsResults);
    const revision = state.revision + 1;
    const result = conclude(part, parts, [], revision, state.level, needsResults);
    if (result.kind !== 'committed') return result;
    execution.store({ ops: part[branch], revision });
    remember(state, part, keys[0]!, result);
    return result;
  },
});

function unservedRange({ slots }: StoreState, ranges: readonly KeyRange[]): Blocked | null {
  for (const range of ranges)
    for (const slot of eachSlot(slotsOfRange(range)))
      if (!slots.control.serves(slot)) return { kind: 'blocked', cause: 'slot_moving', slot };
  return null;
}
