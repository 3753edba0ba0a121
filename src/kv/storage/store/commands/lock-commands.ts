/**
 * The commands that change a lock. The holder is the key with the lock's name, and the waiters are one record in the
 * same slot. Each command ends by granting a free lock to the first waiter. See docs/design/leases.md.
 *
 *   acquire  := place:u8 sequence:u32le holder:utf8    -- the payloads; the wait is stored as the TTL
 *   place    := 0 | 1 (`keepsPlace`) | 2 (`hasOwnEntry`)
 *   withdraw := until_ms:f64
 *   release  := is_lock:u8
 */
import { ByteReader, DecodeError } from '../../../../raft/byte-reader.ts';
import { FIRST_LEVEL } from '../../../../shardctrl/index.ts';
import type { AcquireCommand, ReleaseKeyCommand, WithdrawCommand, WriteResult } from '../../../api/data/keys.ts';
import { lockValue } from '../../../api/data/leases.ts';
import { ByteWriter } from '../../../api/format/byte-writer.ts';
import { decodeQueue, encodeQueue, FOREVER_MS, queueKey, type Waiter } from '../../../api/format/lease-codec.ts';
import { MAX_LOCK_QUEUE_BYTES } from '../../../api/limits/cluster-limits.ts';
import type { KeyAccess } from './key-handle.ts';
import { defineWrite } from './write.ts';

const JSON_TYPE = 'application/json';
const MISSING: WriteResult = { kind: 'missing' };
const QUEUE_FULL: WriteResult = {
  kind: 'refused',
  error: { code: 'overloaded', detail: `the waiters of this lock take more than ${MAX_LOCK_QUEUE_BYTES} bytes` },
};

/** One change of a lock. It writes each record at most once, as a transaction requires. */
class LockChange {
  /** In order of arrival, and without those whose wait has passed. A lease has one entry for each of its requests. */
  waiters: Waiter[];
  readonly #key: KeyAccess;
  readonly #queue: KeyAccess;
  readonly #stored: Buffer | undefined;

  constructor(key: KeyAccess, name: Uint8Array) {
    this.#key = key;
    this.#queue = key.open(queueKey(name));
    this.#stored = this.#queue.read()?.value;
    this.waiters = decodeQueue(this.#stored).filter(({ untilMs }) => untilMs > key.clockMs);
  }

  /** Makes the first waiter the holder. Returns null if there is none. */
  grant(): { readonly lease: string; readonly revision: number } | null {
    const first = this.waiters.shift();
    if (first === undefined) return null;
    this.remove(first.lease);
    const { holder, sequence } = first;
    const value = Buffer.from(lockValue(first.lease, holder, sequence));
    return { lease: first.lease, revision: this.#key.put(value, JSON_TYPE, 0, first.lease) };
  }

  /** Returns true if the lease was waiting. */
  remove(lease: string): boolean {
    const { length } = this.waiters;
    this.waiters = this.waiters.filter((waiter) => waiter.lease !== lease);
    return this.waiters.length < length;
  }

  /** Grants the lock if it is free, and returns where a request stands. It stays in the queue only if `stays`. */
  settle({ lease, untilMs }: Pick<Waiter, 'lease' | 'untilMs'>, stays: boolean): WriteResult {
    const { revision, lease: holder } = this.#key;
    const granted = revision === null ? this.grant() : null;
    if (holder === lease) this.remove(lease);
    if (!stays) this.waiters = this.waiters.filter((waiter) => waiter.lease !== lease || waiter.untilMs !== untilMs);
    this.save();
    if (granted?.lease === lease) return { kind: 'granted', revision: granted.revision };
    if (holder === lease) return { kind: 'held', token: revision! };
    return stays ? { kind: 'queued', untilMs } : MISSING;
  }

  save(): void {
    const value = encodeQueue(this.waiters);
    if (this.waiters.length === 0) this.#queue.delete();
    else if (!this.#stored?.equals(value)) this.#queue.put(value, JSON_TYPE, 0);
  }
}

function required(lease: string | undefined): string {
  if (lease === undefined) throw new DecodeError('has no lease');
  return lease;
}

/** Joins the queue, or renews the lease's place in it. Runs in a transaction with `attach`. */
export const acquire = defineWrite<AcquireCommand>({
  kind: 'acquire',
  tag: 23,
  level: FIRST_LEVEL,
  results: ['granted', 'held', 'queued', 'missing'],
  mayChangeLock: true,
  addsData: true,
  takesTtl: true,
  payload: ({ keepsPlace, hasOwnEntry, sequence, holder }) =>
    new ByteWriter()
      .u8(keepsPlace ? 1 : hasOwnEntry ? 2 : 0)
      .u32(sequence)
      .raw(Buffer.from(holder))
      .done(),
  build: (key, condition, idempotency, payload, ttlMs, _type, lease) => ({
    kind: 'acquire',
    key,
    lease: required(lease),
    keepsPlace: payload[0] === 1,
    ...(payload[0] === 2 && { hasOwnEntry: true }),
    sequence: new ByteReader(payload.subarray(1)).u32('sequence'),
    holder: payload.toString('utf8', 5),
    ttlMs,
    condition,
    idempotency,
  }),
  apply(key, { key: name, lease, holder, sequence, ttlMs, keepsPlace, hasOwnEntry }) {
    const change = new LockChange(key, name);
    let untilMs = keepsPlace ? FOREVER_MS : Math.min(FOREVER_MS, key.clockMs + ttlMs);
    // A withdrawal names an entry by its time. A client that repeats a request with the rest of its wait can hit the
    // same time, and would lose its place when the first request is withdrawn.
    const taken = new Set(change.waiters.filter((waiter) => waiter.lease === lease).map((waiter) => waiter.untilMs));
    while (hasOwnEntry && untilMs < FOREVER_MS && taken.has(untilMs)) untilMs++;
    const at = change.waiters.findIndex((waiter) => waiter.lease === lease);
    // The lease's earlier requests may still be waiting, and each removes its own entry when it ends. Only the latest
    // request decides whether the lease keeps its place after the wait.
    change.waiters = change.waiters.filter(
      (waiter) => waiter.lease !== lease || (waiter.untilMs !== FOREVER_MS && waiter.untilMs !== untilMs),
    );
    const entry = { lease, holder, sequence: sequence || undefined, untilMs };
    change.waiters.splice(at < 0 ? change.waiters.length : at, 0, entry);
    const stays = untilMs > key.clockMs;
    if (stays && encodeQueue(change.waiters).length > MAX_LOCK_QUEUE_BYTES) return QUEUE_FULL;
    return change.settle({ lease, untilMs }, stays);
  },
});

/** Removes the entry of one request. The lease keeps its place if it has another. */
export const withdraw = defineWrite<WithdrawCommand>({
  kind: 'withdraw',
  endsClaim: true,
  tag: 24,
  level: FIRST_LEVEL,
  results: ['granted', 'held', 'missing'],
  mayChangeLock: true,
  addsData: false,
  payload: ({ untilMs }) => new ByteWriter().f64(untilMs).done(),
  build: (key, condition, idempotency, payload, _ttlMs, _type, lease) => ({
    kind: 'withdraw',
    key,
    lease: required(lease),
    untilMs: new ByteReader(payload).count('time'),
    condition,
    idempotency,
  }),
  apply: (key, { key: name, lease, untilMs }) => new LockChange(key, name).settle({ lease, untilMs }, false),
});

/** Deletes a key if it names the lease. For a lock, it also leaves the queue and hands the lock to the next waiter. */
export const releaseKey = defineWrite<ReleaseKeyCommand>({
  kind: 'release_key',
  endsClaim: true,
  tag: 33,
  level: FIRST_LEVEL,
  results: ['deleted', 'dequeued', 'missing'],
  mayChangeLock: true,
  addsData: false,
  payload: ({ isLock }) => Buffer.of(Number(isLock)),
  build: (key, condition, idempotency, payload, _ttlMs, _type, lease) => ({
    kind: 'release_key',
    key,
    lease: required(lease),
    isLock: payload[0] === 1,
    condition,
    idempotency,
  }),
  apply(key, { key: name, lease, isLock }) {
    const isHolder = key.lease === lease;
    const change = isLock ? new LockChange(key, name) : null;
    const wasWaiting = change?.remove(lease) === true;
    const granted = isHolder || key.revision === null ? change?.grant() : null;
    change?.save();
    if (isHolder) return { kind: 'deleted', revision: granted?.revision ?? key.delete()! };
    return wasWaiting ? { kind: 'dequeued' } : MISSING;
  },
});
