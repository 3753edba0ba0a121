/** The command that records the result of a shard's verification, whether scheduled or requested. */
import * as z from 'zod';
import { LEVEL_2 } from '../../model/feature-level.ts';
import { MAX_REPLICAS } from '../../model/limits.ts';
import { groupOf } from '../../model/shard-map.ts';
import { sameReplicas } from '../../model/verification.ts';
import { defineCommand, field } from './define.ts';

export const recordVerification = defineCommand(
  'record_verification',
  {
    shard: field.shard,
    /** The replica ids of the members when the verification began. */
    seen: z.array(field.count).max(MAX_REPLICAS).readonly(),
    /** The checkpoint's index in the shard's log, or null if none was committed. */
    index: field.count.nullable(),
    /** What differs, if anything. */
    difference: field.text.nullable(),
    /** Why a member was not compared, or null if all were. */
    unread: field.text.nullable(),
    /** The node whose replica is being rebuilt as a result. */
    rebuilding: field.name.nullable(),
  },
  (state, { shard, seen, index, difference, unread, rebuilding }, { timestampMs: atMs }) => {
    const before = state.verifications.get(shard);
    if (before === undefined) return { kind: 'unknown_group', group: shard };
    // A late result must not replace a newer one. Indexes are comparable only among the same members, because the
    // recovery from a lost majority can shorten the log.
    const lastIndex = before.attempt !== null && sameReplicas(before.attempt.seen, seen) ? before.attempt.index : 0;
    if (index !== null && index <= lastIndex) return { kind: 'nothing', detail: 'a newer result is recorded' };
    const members = groupOf(state.requireMap(), shard)!.members.map(({ replica }) => replica);
    if (difference === null && !sameReplicas(members, seen)) {
      return { kind: 'nothing', detail: 'the members changed during the verification' };
    }
    // The replica that was not compared may be the one that differs.
    const standing = difference ?? (unread !== null && before.result === 'differences' ? before.detail : null);
    state.verifications.put({
      shard,
      result: standing !== null ? 'differences' : unread === null ? 'clean' : 'incomplete',
      detail: standing ?? unread,
      sinceMs: unread === null ? atMs : before.sinceMs,
      attempt: { atMs, index: index ?? lastIndex, seen },
      rebuild: rebuilding === null ? before.rebuild : { atMs, node: rebuilding },
    });
    return { kind: 'ok' };
  },
  { level: LEVEL_2 },
);
