/** Runs writes on copies of records, to compute what a shard will store once it finishes a transaction. */
import { asBuffer } from '../../../../raft/byte-reader.ts';
import type { KvRecord } from '../../../api/data/keys.ts';
import { isReserved } from '../../../api/data/reserved-keys.ts';
import type { LogStamp } from '../../../api/format/log-stamp.ts';
import type { ValueSource } from '../../../api/format/record-codec.ts';
import type { KeyAccess } from '../commands/key-handle.ts';
import { lockName } from '../format/txn-keys.ts';

/** By `LockKey.name`. Null for a missing key. */
export type DetachedRecords = Map<string, KvRecord | null>;

/** Must behave exactly like a `KeyHandle` with the same clock and revision. */
export class DetachedKey implements KeyAccess {
  readonly clockMs: number;
  readonly #records: DetachedRecords;
  readonly #name: string;
  #nextRevision: number;
  #live: KvRecord | null;

  constructor(records: DetachedRecords, key: Uint8Array, clockMs: number, revision = 0) {
    this.clockMs = clockMs;
    this.#records = records;
    this.#name = lockName(key);
    this.#nextRevision = revision;
    const stored = records.get(this.#name) ?? null;
    // An earlier member of the same commit may have set an expiry time that has already passed.
    const hasExpired = stored !== null && stored.expiresMs !== 0 && stored.expiresMs <= clockMs && !isReserved(key);
    this.#live = hasExpired ? null : stored;
  }

  get revision(): number | null {
    return this.#live?.revision ?? null;
  }

  get version(): number {
    return this.#live?.version ?? 0;
  }

  get lease(): string | undefined {
    return this.#live?.lease;
  }

  open(key: Uint8Array): DetachedKey {
    return new DetachedKey(this.#records, key, this.clockMs, this.#nextRevision);
  }

  shareRevision(revision: number): void {
    this.#nextRevision = revision;
  }

  read(): KvRecord | null {
    return this.#live;
  }

  put(source: ValueSource, contentType: string, expiresMs: number, lease?: string): number {
    const value = Array.isArray(source) ? Buffer.concat(source) : asBuffer(source);
    const revision = this.#nextRevision;
    return this.#set({ value, contentType, revision, version: this.version + 1, expiresMs, lease });
  }

  putStamped(value: Uint8Array, contentType: string, expiresMs: number, stamp: LogStamp): number {
    this.put(value, contentType, expiresMs);
    return this.#set({ ...this.#live!, stamp });
  }

  delete(): number | null {
    return this.#live === null ? null : this.#set(null);
  }

  #set(record: KvRecord | null): number {
    this.#live = record;
    this.#records.set(this.#name, record);
    return this.#nextRevision;
  }
}
