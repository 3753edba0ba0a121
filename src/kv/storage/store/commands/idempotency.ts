/**
 * Makes a retried write take effect once. The result of a write with an idempotency key is recorded in the key's slot,
 * so it survives leader changes and migrates with the slot.
 */
import { asBuffer } from '../../../../raft/byte-reader.ts';
import { LEVEL_3 } from '../../../../shardctrl/index.ts';
import type { WriteResult } from '../../../api/data/keys.ts';
import {
  encodeIdempotency,
  type IdempotencyId,
  idempotencyExpires,
  idempotencySlot,
  parseIdempotencyId,
  type RecordedResult,
  recordedResult,
  sameFingerprint,
} from '../../../api/format/idempotency-codec.ts';
import { idOfIdempotencyRow } from '../format/key-layout.ts';
import { idempotencySubject } from '../state/change-table.ts';
import {
  type IdempotencyPlace,
  idempotencyPlace,
  idempotencyRowKeys,
  putIdempotency,
  readIdempotency,
  removeIdempotency,
  subtractIdempotency,
} from '../state/record-table.ts';
import { type StoreState, timeAfter } from '../state/store-state.ts';

/** How long a client may retry a write. */
export const RETRY_PERIOD_MS = 600_000;
/** A leader defers a write with an idempotency key if its timestamp could be further behind the cluster time. */
export const MAX_TIMESTAMP_LAG_MS = 60_000;
/** Covers the error of a leader's copy of the cluster time, which is a round trip to its peers. */
const CLOCK_ERROR_MS = 5_000;
/**
 * How long a result is recorded, on the replicated clock. That clock jumps ahead after a lagging timestamp, which must
 * not shorten the retry period. Below feature level 3, a result is recorded for the retry period only.
 */
export const IDEMPOTENCY_TTL_MS = RETRY_PERIOD_MS + MAX_TIMESTAMP_LAG_MS + CLOCK_ERROR_MS;

/** The idempotency key was already used for a different request. */
export interface Conflict {
  readonly kind: 'conflict';
}

type RequestKind = 'write' | 'txn' | 'outcome';

const requestKindOf = ({ kind }: RecordedResult): RequestKind =>
  kind === 'committed' ? 'txn' : kind === 'recorded' ? 'outcome' : 'write';

/** Adds the rows that an `IdempotencyHandle` would read to `rows`. */
export function idempotencyRows(
  state: StoreState,
  key: Uint8Array,
  idempotencyKey: string,
  rows: Buffer[] = [],
): Buffer[] {
  if (state.idempotencyFilter.mayContain(key, idempotencyKey)) rows.push(...idempotencyRowKeys(key, idempotencyKey));
  return rows;
}

/** Returns when a record that is saved now expires. */
export const recordExpiryMs = ({ level, clockMs }: StoreState): number =>
  timeAfter(level >= LEVEL_3 ? IDEMPOTENCY_TTL_MS : RETRY_PERIOD_MS, clockMs);

/** Access to the record of one idempotency key in a served slot. Valid for one change. */
export class IdempotencyHandle<Result extends RecordedResult = WriteResult> {
  readonly #state: StoreState;
  readonly #place: IdempotencyPlace;
  readonly #row: Buffer | undefined;

  constructor(state: StoreState, slot: number, key: Uint8Array, idempotencyKey: string) {
    this.#state = state;
    this.#place = idempotencyPlace(slot, asBuffer(key), idempotencyKey);
    this.#row = readIdempotency(state, this.#place);
  }

  /** Returns the result for a retry, or null if the request is new. An expired record counts as absent. */
  replay(fingerprint: Uint8Array, request: RequestKind, clockMs = this.#state.clockMs): Result | Conflict | null {
    const row = this.#row;
    const { idempotencyChecks: checks, idempotencyFilter: filter } = this.#state;
    if (row !== undefined) checks.found++;
    else if (filter.mayContain(this.#place.key, this.#place.idempotencyKey)) checks.missing++;
    else checks.filtered++;
    if (row === undefined || idempotencyExpires(row) <= clockMs) return null;
    if (!sameFingerprint(row, fingerprint)) return { kind: 'conflict' };
    const result = recordedResult(row);
    // The fingerprint covers the kind of request, but a forged backup can pair it with any result.
    return requestKindOf(result) === request ? (result as Result) : { kind: 'conflict' };
  }

  save(fingerprint: Uint8Array, result: Result): void {
    const expiresMs = recordExpiryMs(this.#state);
    const row = encodeIdempotency(this.#place.id, this.#place.slot, fingerprint, expiresMs, result);
    putIdempotency(this.#state, this.#place, this.#row, row);
    markDirty(this.#state, this.#place, expiresMs);
  }
}

function markDirty(state: StoreState, { slot, key, idempotencyKey }: IdempotencyId, expiresMs: number): void {
  if (!state.exporting(slot)) return;
  state.dirtyKeys.record(state.rows, slot, idempotencySubject(key, idempotencyKey), expiresMs);
}

/** Removes a record of a served slot if it has its own row and has expired. Returns true if so. */
export function expireRecord(state: StoreState, place: IdempotencyPlace): boolean {
  const row = readIdempotency(state, place, false);
  if (row === undefined || idempotencyExpires(row) > state.clockMs) return false;
  removeIdempotency(state, place, row);
  markDirty(state, place, idempotencyExpires(row));
  return true;
}

/**
 * Deletes a pack if it has expired, and returns how many records that has removed. The totals of a frozen or importing
 * slot must not change, so its records get their own rows, and expire once the slot is served.
 */
export function expirePack(state: StoreState, idempotencyKey: string): number {
  let removed = 0;
  for (const { key: rowKey, value: row } of state.packs.takeExpired(idempotencyKey, state.clockMs)) {
    const [slot, id] = [idempotencySlot(row), idOfIdempotencyRow(rowKey)];
    if (!state.slots.control.serves(slot)) {
      state.rows.put(rowKey, row);
      continue;
    }
    subtractIdempotency(state, slot, id, row);
    if (state.exporting(slot)) markDirty(state, parseIdempotencyId(id), idempotencyExpires(row));
    removed++;
  }
  return removed;
}
