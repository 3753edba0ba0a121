/** Evaluates a shard's part of a read-only transaction on the applied state, without a log entry. */

import { expiresOf } from '../../../api/format/record-codec.js';
import { MAX_TXN_STORED_BYTES } from '../../../api/limits/cluster-limits.js';
import { recordKey } from '../format/key-layout.js';
import type { LockKey } from '../format/txn-keys.js';
import type { Evaluation, Invalid, TxnPart } from '../format/txn-types.js';
import { readRecord } from '../state/record-table.js';
import type { StoreState } from '../state/store-state.js';
import { evaluate, partLoading, rowsOfPart, TOO_MUCH_STORED } from './execute.js';

export interface ReadPart {
  readonly kind: 'read';
  readonly vote: Evaluation;
  /** The shard's clock, from which the vote's TTLs count. */
  readonly clockMs: number;
  /** When the first of the keys will expire, or 0 if none will. */
  readonly expiresMs: number;
}

/** Returns the result of `query`, which runs once the records of the part are in memory. */
export async function withRecords<T>(state: StoreState, part: TxnPart, query: () => T): Promise<T> {
  const { loader } = state.rows;
  if (loader === undefined || rowsOfPart(state, part).every((row) => loader.isCached(row))) return query();
  const pins = loader.newPins();
  try {
    let load = partLoading.load(state, { part }, pins);
    while (load !== null) {
      await load;
      load = part.limitsStoredBytes ? partLoading.load(state, { part }, pins) : null;
    }
    return query();
  } finally {
    pins.release();
  }
}

/** `keys` are those of the part. They must be served, and unlocked unless there is only one. */
export function readPart(state: StoreState, part: TxnPart, keys: readonly LockKey[]): ReadPart | Invalid {
  // A locked key does not expire.
  const { clockMs } = state.txns.locks.get(keys[0]!.name) ?? state;
  let storedBytes = 0;
  let expiresMs = 0;
  for (const { key } of keys) {
    const row = readRecord(state, key, recordKey(key));
    storedBytes += row?.length ?? 0;
    if (part.limitsStoredBytes && storedBytes > MAX_TXN_STORED_BYTES) return TOO_MUCH_STORED;
    const timeMs = row === undefined ? 0 : expiresOf(row);
    if (timeMs > clockMs && (expiresMs === 0 || timeMs < expiresMs)) expiresMs = timeMs;
  }
  return { kind: 'read', vote: evaluate(state, part, clockMs), clockMs, expiresMs };
}
