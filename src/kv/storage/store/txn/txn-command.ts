/**
 * The `txn` command: runs a transaction whose keys are all on this shard. Routers send every transaction in this form,
 * and the leader replaces it with two-phase commit if it spans shards, unless this shard alone can refute it.
 *
 *   body := part shard:u32
 */
import type { GroupId } from '../../../../raft/index.js';
import { LEVEL_3 } from '../../../../shardctrl/index.js';
import { defineCommand } from '../commands/definition.js';
import { keysOf } from '../format/txn-keys.js';
import type { TxnPart } from '../format/txn-types.js';
import { commitRevision, conclude } from './conclude.js';
import { admit, evaluate, type NotAdmitted, partLoading, remember, write } from './execute.js';
import { readNonEmptyPart, writePart } from './part-codec.js';
import { recordingObstacle, refute } from './refute.js';

interface TxnCommand {
  readonly kind: 'txn';
  readonly part: TxnPart;
  /** Named in the results. Set by the leader. */
  readonly shard: GroupId;
}

export const txn = defineCommand<TxnCommand, NotAdmitted>({
  kind: 'txn',
  tag: 25,
  results: ['committed', 'txn_invalid', 'blocked', 'conflict'],
  hasTraits: true,
  write: (writer, { part, shard }) => writePart(writer, part).u32(shard),
  read: (reader) => ({ part: readNonEmptyPart(reader), shard: reader.u32('shard') }),
  ...partLoading,
  apply(state, { part, shard }) {
    const keys = keysOf(part);
    const notAdmitted = admit(state, part, keys);
    const mayRefute =
      notAdmitted?.kind === 'blocked' && state.level >= LEVEL_3 && recordingObstacle(state, part, keys[0]!) === null;
    const refuted = mayRefute ? refute(state, part) : null;
    if (notAdmitted !== null && refuted === null) return notAdmitted;
    const parts = [{ shard, part, vote: refuted ?? evaluate(state, part, state.clockMs) }];
    const result = conclude(part, parts, []);
    if (result.kind !== 'committed') return result;
    write(
      state,
      { ops: result.succeeded ? part.success : part.failure, revision: commitRevision(parts) },
      state.clockMs,
    );
    remember(state, part, keys[0]!, result);
    return result;
  },
});
