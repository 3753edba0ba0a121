/**
 * Reads and changes one key while a command is applied. Every put, delete and expiry goes through this class, which
 * assigns the revision, tracks the change for a running migration and appends it to the history.
 */

import { LEVEL_6 } from '../../../../shardctrl/index.ts';
import type { KvRecord } from '../../../api/data/keys.ts';
import { mayBeCounter } from '../../../api/data/log-keys.ts';
import { isReserved } from '../../../api/data/reserved-keys.ts';
import type { LogStamp } from '../../../api/format/log-stamp.ts';
import {
  decodeCheckedRecord,
  encodeRecord,
  isUnshared,
  leaseOf,
  revisionOf,
  stampOf,
  type ValueSource,
  valueLengthOf,
  versionOf,
} from '../../../api/format/record-codec.ts';
import { recordKey } from '../format/key-layout.ts';
import { keySubject } from '../state/change-table.ts';
import { isDue, peekRecord, putRecord, readRecord, removeRecord } from '../state/record-table.ts';
import type { StoreState } from '../state/store-state.ts';

/** What a write may do to its key. */
export interface KeyAccess
  extends Pick<KeyHandle, 'revision' | 'version' | 'lease' | 'clockMs' | 'read' | 'put' | 'putStamped' | 'delete'> {
  /** Opens another of the keys that `keysOfOp` or `derivedKeys` returns. */
  open(key: Uint8Array): KeyAccess;
  /** Absent while a transaction is staged, since all of its writes will share a revision anyway. */
  shareRevision?(revision: number): void;
}

export class KeyHandle {
  readonly clockMs: number;
  readonly #state: StoreState;
  readonly #slot: number;
  readonly #key: Uint8Array;
  readonly #rowKey: Buffer;
  #fixedRevision: number | undefined;
  /** The stored row, which may have expired. */
  #stored: Buffer | undefined;
  /** The stored row unless it has expired. */
  #live: Buffer | undefined;

  /**
   * `slot` must be served by this shard.
   * @param clockMs the time against which the key expires and from which a TTL counts
   * @param revision the revision of a transaction's write. Default: the shard's next
   */
  constructor(
    state: StoreState,
    slot: number,
    key: Uint8Array,
    clockMs = state.clockMs,
    revision?: number,
    rowKey = recordKey(key),
  ) {
    this.#state = state;
    this.#slot = slot;
    this.#key = key;
    this.clockMs = clockMs;
    this.#fixedRevision = revision;
    this.#rowKey = rowKey;
    this.#stored = readRecord(state, key, this.#rowKey);
    // A lease stays until its leader ends it, so that a late renewal can still save it.
    const hasExpired = this.#stored !== undefined && isDue(clockMs, this.#stored) && !isReserved(key);
    this.#live = hasExpired ? undefined : this.#stored;
  }

  /** Opens another key of the same slot, as of the same time. */
  open(key: Uint8Array): KeyHandle {
    return new KeyHandle(this.#state, this.#slot, key, this.clockMs, this.#fixedRevision);
  }

  /** Returns the revision of another key of the same slot, or null. That key is likely to be missing, so it is not cached. */
  revisionOf(key: Uint8Array): number | null {
    const row = peekRecord(this.#state, key, recordKey(key));
    return row === undefined ? null : revisionOf(row);
  }

  /** Gives the key's next write the revision of another write of the same command. */
  shareRevision(revision: number): void {
    this.#fixedRevision = revision;
  }

  get lease(): string | undefined {
    return this.#live && leaseOf(this.#live);
  }

  get stamp(): LogStamp | undefined {
    return this.#live && stampOf(this.#live);
  }

  /** True if the record is known to be the only one that its command has written. */
  get isUnshared(): boolean {
    return this.#live !== undefined && isUnshared(this.#live);
  }

  /** 0 if the key does not exist. */
  get valueBytes(): number {
    return this.#live === undefined ? 0 : valueLengthOf(this.#live);
  }

  /** Null if the key does not exist. */
  get revision(): number | null {
    return this.#live === undefined ? null : revisionOf(this.#live);
  }

  /** 0 if the key does not exist. */
  get version(): number {
    return this.#live === undefined ? 0 : versionOf(this.#live);
  }

  /** The size of the row that was loaded, even if it has expired. */
  get storedBytes(): number {
    return this.#stored?.length ?? 0;
  }

  /** Returns the record after verifying its value's checksum, or null if the key does not exist. */
  read(): KvRecord | null {
    return this.#live === undefined ? null : decodeCheckedRecord(this.#key, this.#live);
  }

  /** Stores a value and returns its revision. `kind` tells watchers whether only the expiry has changed. */
  put(
    value: ValueSource,
    contentType: string,
    expiresMs: number,
    lease?: string,
    kind: 'put' | 'touch' = 'put',
  ): number {
    return this.#put(value, contentType, expiresMs, lease, undefined, kind);
  }

  /** Like `put`, for an entry or the counter of a log. */
  putStamped(value: Uint8Array, contentType: string, expiresMs: number, stamp: LogStamp): number {
    return this.#put(value, contentType, expiresMs, undefined, stamp, 'put');
  }

  #put(
    value: ValueSource,
    contentType: string,
    expiresMs: number,
    lease: string | undefined,
    stamp: LogStamp | undefined,
    kind: 'put' | 'touch',
  ): number {
    const revision = this.#state.nextRevision(this.#fixedRevision);
    const isUnshared =
      this.#fixedRevision === undefined && this.#state.level >= LEVEL_6 && mayBeCounter(this.#key, value.length);
    const version = this.version + 1;
    const fields = { slot: this.#slot, contentType, revision, version, expiresMs, lease, stamp, isUnshared };
    const row = encodeRecord(this.#key, fields, value);
    putRecord(this.#state, this.#slot, this.#key, this.#rowKey, this.#stored, row);
    this.#changed(kind, revision, row);
    return revision;
  }

  /** Deletes the key. Returns the revision of the deletion, or null if the key does not exist. */
  delete(): number | null {
    return this.#live === undefined ? null : this.#remove('delete', this.#live);
  }

  /** Removes the stored row if it has expired and, if `revision` is given, has that revision. Returns true if so. */
  removeIfExpired(revision?: number): boolean {
    if (this.#stored === undefined || this.#live !== undefined) return false;
    if (revision !== undefined && revisionOf(this.#stored) !== revision) return false;
    this.#remove('expire', this.#stored);
    return true;
  }

  /** A removal takes a revision too, so that revisions order all events of a key. */
  #remove(kind: 'delete' | 'expire', row: Buffer): number {
    const revision = this.#state.nextRevision(this.#fixedRevision);
    removeRecord(this.#state, this.#slot, this.#key, this.#rowKey, row);
    this.#changed(kind, revision, undefined);
    return revision;
  }

  #changed(kind: 'put' | 'touch' | 'delete' | 'expire', revision: number, row: Buffer | undefined): void {
    const state = this.#state;
    const slot = this.#slot;
    const key = this.#key;
    this.#stored = row;
    this.#live = row;
    if (kind !== 'expire') state.recent.addKey('written', key);
    if (state.exporting(slot)) state.dirtyKeys.record(state.rows, slot, keySubject(key), revision);
    if (isReserved(key)) return;
    const isRemoval = kind === 'delete' || kind === 'expire';
    state.history.append(
      isRemoval ? { kind, key, revision } : { kind: 'put', key, row: row!, isTouch: kind === 'touch' },
    );
  }
}
