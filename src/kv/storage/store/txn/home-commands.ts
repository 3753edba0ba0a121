/**
 * The commands of two-phase commit that change a transaction's record on its home shard. Of `txn_decide` and
 * `txn_resolve`, the first in the log determines the outcome. A shared commit has `txn_commit` instead of the first two.
 * See docs/design/transactions.md.
 *
 *   txn_begin   := part home:u32
 *   txn_decide  := id decision [json]    -- the result to record for retries
 *   txn_resolve := id
 *   txn_forget  := list(id)
 */

import type { GroupId } from '../../../../raft/index.ts';
import { defineCommand } from '../commands/definition.ts';
import { readList, writeList } from '../format/command-fields.ts';
import { readDecision, readHome, readId, readResult, writeDecision, writeId } from '../format/txn-codec.ts';
import { isEmpty, keysOf } from '../format/txn-keys.ts';
import type { Committed, Decision, TxnId, TxnPart, Vote } from '../format/txn-types.ts';
import type { StoreState } from '../state/store-state.ts';
import { admittedRows, type NotAdmitted, partLoading, remember } from './execute.ts';
import { membersOf } from './members.ts';
import { readPart, writePart } from './part-codec.ts';
import { commitPart, type Done, prepare } from './participant-commands.ts';

interface BeginCommand {
  readonly kind: 'txn_begin';
  readonly home: GroupId;
  /** Empty if the home's keys are to be locked later, by `txn_prepare`. */
  readonly part: TxnPart;
}

interface Begun {
  readonly kind: 'begun';
  readonly id: TxnId;
  readonly vote: Vote | null;
}

interface DecideCommand {
  readonly kind: 'txn_decide';
  readonly id: TxnId;
  readonly decision: Decision;
  /** Null without an idempotency key. */
  readonly result: Committed | null;
}

/** The final outcome. */
interface Resolved {
  readonly kind: 'resolved';
  /** Null if the transaction aborted, or if all participants have finished it. */
  readonly decision: Decision | null;
  /** True if this entry determined the outcome. Participants keep their locks until then, so the votes were valid. */
  readonly wasPending: boolean;
}

/** Creates a pending record and prepares the home's part, or does neither. */
export const txnBegin = defineCommand<BeginCommand, Begun | NotAdmitted>({
  kind: 'txn_begin',
  tag: 26,
  results: ['begun', 'committed', 'txn_invalid', 'blocked', 'conflict'],
  hasTraits: true,
  write: (writer, { home, part }) => writePart(writer, part).u32(home),
  read: (reader) => ({ part: readPart(reader), home: readHome(reader) }),
  ...partLoading,
  apply(state, { home, part }, index) {
    const id = { home, index };
    const vote = isEmpty(part) ? null : prepare(state, id, part, index);
    if (vote !== null && vote.kind !== 'voted') return vote;
    state.txns.putRecord(state.rows, { id, decision: null });
    return { kind: 'begun', id, vote };
  },
});

/** The commit point. Stores the decision and finishes the home's part. */
export const txnDecide = defineCommand<DecideCommand, Resolved>({
  kind: 'txn_decide',
  tag: 28,
  results: ['resolved'],
  write(writer, { id, decision, result }) {
    writeDecision(writeId(writer, id), decision);
    if (result !== null) writer.raw(Buffer.from(JSON.stringify(result)));
  },
  read: (reader) => ({
    id: readId(reader, 'solo'),
    decision: readDecision(reader),
    result: reader.remaining === 0 ? null : readResult(reader.raw(reader.remaining, 'result')),
  }),
  reads(state, { id }) {
    const prepared = state.txns.prepared(id);
    return prepared === undefined ? [] : admittedRows(state, membersOf(prepared).parts[0]!, prepared.keys);
  },
  apply(state, { id, decision, result }) {
    const { txns, rows } = state;
    const prepared = txns.prepared(id);
    // If a new leader has aborted the attempt, participants may have released their locks. If `reassign` has dropped
    // the home's part, it cannot be written. Either way a commit would be partial, so report or cause an abort instead.
    if (txns.record(id)?.decision !== null || prepared === undefined) return resolve(state, id);
    const part = membersOf(prepared).parts[0]!;
    const anchor = keysOf(part)[0]!;
    commitPart(state, prepared, decision);
    if (result !== null) remember(state, part, anchor, result);
    txns.unlock(rows, prepared);
    const record = txns.putRecord(rows, { id, decision, anchorSlot: anchor.slot });
    return { kind: 'resolved', decision: record.decision, wasPending: true };
  },
});

/** Aborts the transaction unless it has committed. */
export const txnResolve = defineCommand<{ readonly kind: 'txn_resolve'; readonly id: TxnId }, Resolved>({
  kind: 'txn_resolve',
  tag: 29,
  results: ['resolved'],
  write: (writer, { id }) => writeId(writer, id),
  read: (reader) => ({ id: readId(reader) }),
  apply: (state, { id }) => resolve(state, id),
});

/** Deletes the decisions that every participant has applied. */
export const txnForget = defineCommand<{ readonly kind: 'txn_forget'; readonly ids: readonly TxnId[] }, Done>({
  kind: 'txn_forget',
  tag: 31,
  results: ['ok'],
  write: (writer, { ids }) => writeList(writer, ids, (id) => writeId(writer, id)),
  read: (reader) => ({ ids: readList(reader, () => readId(reader)) }),
  apply({ txns, rows }, { ids }) {
    for (const id of ids) txns.deleteRecord(rows, id);
    return { kind: 'ok' };
  },
});

/** Deletes a pending record. Ids are not reused, so the missing record stands for the abort from then on. */
function resolve({ txns, rows }: StoreState, id: TxnId): Resolved {
  const decision = txns.record(id)?.decision;
  const prepared = txns.prepared(id);
  if (prepared !== undefined) txns.unlock(rows, prepared);
  if (decision === null) txns.deleteRecord(rows, id);
  return { kind: 'resolved', decision: decision ?? null, wasPending: decision === null };
}
