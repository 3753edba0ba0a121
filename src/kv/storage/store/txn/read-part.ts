/** Evaluates a shard's part of a read-only transaction on the applied state, without a log entry. */

import type { RowPins } from '../../../../raft/index.ts';
import { earlierExpiry } from '../../../api/data/expiry-time.ts';
import { expiresOf } from '../../../api/format/record-codec.ts';
import { MAX_NARROW_TXN_KEYS, MAX_TXN_RESULT_BYTES, MAX_TXN_STORED_BYTES } from '../../../api/limits/cluster-limits.ts';
import { keysOf, type LockKey, rowKeyOf } from '../format/txn-keys.ts';
import type { Evaluation, Invalid, StepResult, TxnPart } from '../format/txn-types.ts';
import { queryRecord, readRecord } from '../state/record-table.ts';
import { afterLoading, loadInSteps, queryRows, type RowSteps, resultOf } from '../state/row-queries.ts';
import type { StoreState } from '../state/store-state.ts';
import { admittedSteps, evaluate, getResult, type NotAdmitted, replay, TOO_MUCH_STORED } from './execute.ts';
import { cutAtLimit } from './read-limit.ts';

export interface ReadPart {
  readonly kind: 'read';
  readonly vote: Evaluation;
  /** The shard's clock, from which the vote's TTLs count. */
  readonly clockMs: number;
  /** When the first of the keys will expire, or 0 if none will. */
  readonly expiresMs: number;
}

function* neededSteps(state: StoreState, part: TxnPart, pins: RowPins, knownRevisions?: readonly number[]): RowSteps {
  yield* admittedSteps(state, part, keysOf(yield* cutAtLimit(state, part, state.clockMs, knownRevisions)), pins);
}

/** Returns the result of `query`, which runs once the records that `readPart` or `readKeys` needs are in memory. */
export function withRecords<T>(
  state: StoreState,
  part: TxnPart,
  query: () => T | Promise<T>,
  knownRevisions?: readonly number[],
): Promise<T> {
  const { loader } = state.rows;
  const isCached = loader === undefined || keysOf(part).every((key) => loader.isCached(rowKeyOf(key)));
  const load = (pins: RowPins) => loadInSteps(pins, () => neededSteps(state, part, pins, knownRevisions));
  return afterLoading(isCached ? undefined : loader, load, query);
}

/** `keys` are those of the part. They must be served, and unlocked unless there is only one. */
export function readPart(state: StoreState, part: TxnPart, keys: readonly LockKey[]): ReadPart | Invalid {
  // A locked key does not expire.
  const { clockMs } = (keys[0] && state.txns.locks.get(keys[0].name)) ?? state;
  const needed = resultOf(cutAtLimit(state, part, clockMs));
  let storedBytes = 0;
  let expiresMs = 0;
  for (const key of keysOf(needed)) {
    const row = readRecord(state, key.key, rowKeyOf(key));
    storedBytes += row?.length ?? 0;
    if (part.limitsStoredBytes && storedBytes > MAX_TXN_STORED_BYTES) return TOO_MUCH_STORED;
    const timeMs = row === undefined ? 0 : expiresOf(row);
    if (timeMs > clockMs) expiresMs = earlierExpiry(expiresMs, timeMs);
  }
  return { kind: 'read', vote: evaluate(state, needed, clockMs), clockMs, expiresMs };
}

/** Like `readPart` for one get per key, but omits the values that the reader has or does not need. */
export function readKeys(
  state: StoreState,
  keys: readonly LockKey[],
  knownRevisions: readonly number[],
): ReadPart | Invalid {
  const { clockMs } = state.txns.locks.get(keys[0]!.name) ?? state;
  const results: StepResult[] = [];
  let [valueBytes, omittedBytes, expiresMs] = [0, 0, 0];
  for (let i = 0; i < keys.length && valueBytes <= MAX_TXN_RESULT_BYTES; i++) {
    const record = queryRecord(state, keys[i]!.key, knownRevisions[i] ?? 0) ?? null;
    valueBytes += record?.value.length ?? 0;
    omittedBytes += record?.omittedBytes ?? 0;
    if (omittedBytes > MAX_TXN_STORED_BYTES && keys.length > MAX_NARROW_TXN_KEYS) return TOO_MUCH_STORED;
    const timeMs = record?.expiresMs ?? 0;
    if (timeMs > clockMs) expiresMs = earlierExpiry(expiresMs, timeMs);
    results.push(getResult(timeMs === 0 || timeMs > clockMs ? record : null, clockMs));
  }
  // The reader divides keys whose values exceed one response. It cannot divide a single value.
  const success = valueBytes > MAX_TXN_RESULT_BYTES && keys.length > 1 ? null : results;
  return { kind: 'read', vote: { holds: true, success, failure: [], revision: state.revision }, clockMs, expiresMs };
}

/** Looks up the result for a retry. Null proves nothing, since the log may have more. Rejects with `CorruptStateError`. */
export async function recordedResult(
  state: StoreState,
  txn: TxnPart,
  anchor: LockKey,
  nowMs: number,
): Promise<NotAdmitted | null> {
  if (txn.idempotency === null || !state.idempotencyFilter.mayContain(anchor.key, txn.idempotency.key)) return null;
  return queryRows(state.rows, () => replay(state, txn, anchor, Math.max(nowMs, state.clockMs)));
}
