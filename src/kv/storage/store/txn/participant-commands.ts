/**
 * The commands of two-phase commit that take and release locks. See docs/design/transactions.md.
 *
 *   txn_prepare := part id
 *   txn_finish  := id [prepare_index:f64 outcome manifest]
 */
import { defineCommand } from '../commands/definition.ts';
import { readCommit, readId, writeCommit, writeId } from '../format/txn-codec.ts';
import { distinctKeys, rowKeyOf } from '../format/txn-keys.ts';
import type { Decision, TxnId, TxnPart, Vote } from '../format/txn-types.ts';
import type { StoreState } from '../state/store-state.ts';
import type { Prepared } from '../state/txn-table.ts';
import { Execution, evaluate, type NotAdmitted, newEntriesOf, partLoading, write } from './execute.ts';
import { branchesOf, lockedMembers, membersOf, NO_SHIFT } from './members.ts';
import { encodePart, type Members, readNonEmptyPart, writePart } from './part-codec.ts';
import { neededKeys, neededPart } from './read-limit.ts';

interface PrepareCommand {
  readonly kind: 'txn_prepare';
  readonly id: TxnId;
  readonly part: TxnPart;
}

/** A decision as it concerns one participant. */
export interface Commit extends Omit<Decision, 'participants'> {
  readonly prepareIndex: number;
}

interface FinishCommand {
  readonly kind: 'txn_finish';
  readonly id: TxnId;
  /** Null to abort. */
  readonly commit: Commit | null;
}

export type Done = { readonly kind: 'ok' };

const NO_EVALUATION = { holds: false, success: null, failure: null, revision: 0 };

/**
 * Locks the part's keys and ranges, and votes. While they stay locked, a repeat votes with the same index and results.
 * The leader adds the tallies of the ranges to the vote afterwards.
 */
export function prepare(state: StoreState, id: TxnId, part: TxnPart, entryIndex: number): Vote | NotAdmitted {
  let prepared = state.txns.prepared(id);
  const needed = neededPart(state, part, prepared?.clockMs);
  if (prepared === undefined) {
    const named = neededKeys(part, needed);
    const notAdmitted = new Execution(state, needed).admit(named);
    if (notAdmitted !== null) return notAdmitted;
    const keys = distinctKeys([...named, ...newEntriesOf(state, needed)]);
    prepared = { id, index: entryIndex, clockMs: state.clockMs, keys, ranges: part.ranges, part: encodePart(part) };
    lock(state, prepared, { parts: [part], shift: NO_SHIFT });
  }
  const evaluation = state.isAwaited ? evaluate(state, needed, prepared.clockMs) : NO_EVALUATION;
  return { kind: 'voted', index: prepared.index, handoff: [...state.handoffs.vector], ...evaluation };
}

export function lock(state: StoreState, prepared: Prepared, members: Members): void {
  lockedMembers.set(prepared, members);
  if (prepared.keys.length > 0 || prepared.ranges) state.txns.lock(state.rows, prepared);
  for (const { key } of prepared.keys) state.recent.addKey('locked', key);
}

/** Writes a prepared part, and records the commit in the history for the recovery from a lost majority. */
export function commitPart(state: StoreState, prepared: Prepared, outcome: Omit<Decision, 'participants'>): void {
  for (const branch of branchesOf(membersOf(prepared), outcome)) write(state, branch, prepared.clockMs);
  if (outcome.manifest !== undefined) state.history.append({ kind: 'committed', txn: { ...outcome, id: prepared.id } });
}

export const txnPrepare = defineCommand<PrepareCommand, Vote | NotAdmitted>({
  kind: 'txn_prepare',
  tag: 27,
  results: ['voted', 'committed', 'txn_invalid', 'blocked', 'conflict'],
  hasTraits: true,
  write: (writer, { id, part }) => writeId(writePart(writer, part), id),
  read: (reader) => ({ part: readNonEmptyPart(reader), id: readId(reader, 'solo') }),
  ...partLoading,
  apply: (state, { id, part }, index) => prepare(state, id, part, index),
});

/** Unlocks the keys, and writes them if the transaction committed. */
export const txnFinish = defineCommand<FinishCommand, Done>({
  kind: 'txn_finish',
  tag: 30,
  results: ['ok'],
  write(writer, { id, commit }) {
    writeId(writer, id);
    if (commit !== null) writeCommit(writer.f64(commit.prepareIndex), commit);
  },
  read(reader) {
    const id = readId(reader);
    if (reader.remaining === 0) return { id, commit: null };
    return { id, commit: { prepareIndex: reader.count('index'), ...readCommit(reader) } };
  },
  reads: ({ txns }, { id, commit }) => (commit && txns.prepared(id)?.keys.map(rowKeyOf)) ?? [],
  apply(state, { id, commit }) {
    const prepared = state.txns.prepared(id);
    if (prepared === undefined) return { kind: 'ok' };
    // A delayed duplicate of a prepare can lock the keys again after the transaction has finished here. The decision
    // names the prepare whose vote counted, so any other is only unlocked. Writing it would apply the part twice.
    if (commit?.prepareIndex === prepared.index) commitPart(state, prepared, commit);
    state.txns.unlock(state.rows, prepared);
    return { kind: 'ok' };
  },
});
