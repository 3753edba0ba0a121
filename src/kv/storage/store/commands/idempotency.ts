/**
 * Makes a retried write take effect once. The result of a write with an idempotency key is recorded in the key's slot,
 * so it survives leader changes and migrates with the slot.
 */
import { slotOfKey } from '../../../../shardctrl/index.js';
import {
  encodeIdempotency,
  idempotencyExpires,
  idempotencyId,
  type RecordedResult,
  recordedResult,
  sameFingerprint,
} from '../../../api/format/idempotency-codec.js';
import type { WriteResult } from '../../../api/keys.js';
import { idempotencyRowKey } from '../format/key-layout.js';
import { idempotencySubject } from '../state/change-table.js';
import { putIdempotency, readIdempotency, removeIdempotency } from '../state/record-table.js';
import { type StoreState, timeAfter } from '../state/store-state.js';

/** How long a result is recorded, on the replicated clock. */
export const IDEMPOTENCY_TTL_MS = 600_000;

/** The idempotency key was already used for a different request. */
export interface Conflict {
  readonly kind: 'conflict';
}

/** Returns the key of the row that an `IdempotencyHandle` reads. */
export const tokenRowKey = (key: Uint8Array, token: string): Buffer =>
  idempotencyRowKey(idempotencyId(slotOfKey(key), key, token));

/** Access to the record of one idempotency key in a served slot. Valid for one change. */
export class IdempotencyHandle<Result extends RecordedResult = WriteResult> {
  readonly #state: StoreState;
  readonly #slot: number;
  readonly #key: Uint8Array;
  readonly #token: string;
  readonly #id: Buffer;
  readonly #row: Buffer | undefined;

  constructor(state: StoreState, slot: number, key: Uint8Array, token: string) {
    this.#state = state;
    this.#slot = slot;
    this.#key = key;
    this.#token = token;
    this.#id = idempotencyId(slot, key, token);
    this.#row = readIdempotency(state, this.#id);
  }

  /** Returns the result for a retry, or null if the request is new. An expired record counts as absent. */
  replay(fingerprint: Uint8Array, request: 'write' | 'txn'): Result | Conflict | null {
    const row = this.#row;
    if (row === undefined || idempotencyExpires(row) <= this.#state.clockMs) return null;
    if (!sameFingerprint(row, fingerprint)) return { kind: 'conflict' };
    const result = recordedResult(row);
    // The fingerprint covers the kind of request, but a forged backup can pair it with any result.
    return (result.kind === 'committed') === (request === 'txn') ? (result as Result) : { kind: 'conflict' };
  }

  save(fingerprint: Uint8Array, result: Result): void {
    const expiresMs = timeAfter(IDEMPOTENCY_TTL_MS, this.#state.clockMs);
    const row = encodeIdempotency(this.#id, this.#slot, fingerprint, expiresMs, result);
    putIdempotency(this.#state, this.#slot, this.#id, this.#row, row);
    this.#markDirty(expiresMs);
  }

  /** Returns true if the record was removed. */
  removeIfExpired(): boolean {
    const row = this.#row;
    if (row === undefined || idempotencyExpires(row) > this.#state.clockMs) return false;
    removeIdempotency(this.#state, this.#slot, this.#id, row);
    this.#markDirty(idempotencyExpires(row));
    return true;
  }

  #markDirty(expiresMs: number): void {
    const state = this.#state;
    if (!state.exporting(this.#slot)) return;
    state.dirtyKeys.record(state.rows, this.#slot, idempotencySubject(this.#key, this.#token), expiresMs);
  }
}
