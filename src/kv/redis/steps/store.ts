/**
 * Translates the reads and commits of Redis commands into requests to the key-value service, which HTTP uses too. A
 * *name* is a Redis key with its database's prefix, which is the key in the store. A *step* is what takes effect
 * atomically: a command, a script or a MULTI block. A write is *wide* here if it has more than `MAX_TXN_KEYS` keys.
 */

import { LRUCache } from 'lru-cache';
import { ANY_REVISION } from '../../api/data/keys.ts';
import { collectionTypeOf } from '../../api/format/collection-codec.ts';
import { FINGERPRINT_BYTES } from '../../api/format/idempotency-codec.ts';
import type {
  ApiError,
  Compare,
  Condition,
  Idempotency,
  KvOutcome,
  KvRequest,
  KvService,
  KvWrite,
  ReadKeysRequest,
  RequestContext,
  TxnOutcome,
} from '../../api/index.ts';
import {
  OVERLOADS,
  type Reservation,
  type Size,
  UNCOUNTED_BYTES,
  UNLIMITED,
  workOf,
} from '../../api/limits/allowance.ts';
import {
  MAX_NARROW_TXN_KEYS,
  MAX_TXN_KEYS,
  MAX_TXN_RESULT_BYTES,
  REQUEST_TIMEOUT_MS,
} from '../../api/limits/cluster-limits.ts';
import { type Failure, fail, ok, type Result } from '../../api/result.ts';
import { MIN_CACHED_BYTES } from '../keyspace/collection.ts';
import { KEY_BYTES, MAX_WRITTEN_NAME_BYTES, stepBytesMax } from '../keyspace/limits.ts';
import type { Snapshot, Stored, Write } from '../keyspace/workspace.ts';
import { type Bytes, toBuffer } from '../protocol/reply.ts';
import { spliceOf } from './splices.ts';
import type { Step } from './step.ts';

const UNCONDITIONAL: Condition = { kind: 'none' };
/**
 * A fingerprint lets the store detect that a client has reused an idempotency key for a different request. The keys
 * that this file generates are never reused, so their fingerprint can be constant.
 */
const FINGERPRINT = new Uint8Array(FINGERPRINT_BYTES);

/** A wide write that has waited this long for its client's earlier wide writes is rejected as overloaded. */
const MAX_WIDE_WAIT_MS = 6_000;
const MAX_CACHED_BYTES = 16 * 1_048_576;
/** A collection that is written with this share of the value limit counts as nearly full. */
const NEARLY_FULL = 0.8;
const LONG_NAMES = `too much data: the limit for the keys of one atomic step that writes is ${MAX_WRITTEN_NAME_BYTES} bytes`;

type Cached = Pick<Stored, 'value' | 'bytes' | 'revision'>;

/** The state of some keys at one instant. */
export interface KeysRead {
  readonly keys: Snapshot['keys'];
  /** The total size of the values, and how much of that is shared with the cache and so takes no further memory. */
  readonly bytes: number;
  readonly cachedBytes: number;
}

export const contextOf = (
  { allowance, span, isCancelled, caller }: Pick<RequestContext, 'allowance' | 'span' | 'isCancelled' | 'caller'>,
  timeoutMs = REQUEST_TIMEOUT_MS,
): RequestContext => ({ timeoutMs, noForward: false, requestId: '', allowance, span, isCancelled, caller });

/** True if one of the names belongs to the shard. */
export const isOnShard = (kv: KvService, names: readonly Bytes[], shard: number): boolean =>
  names.some((name) => (kv.shardOf(toBuffer(name)) ?? shard) === shard);

export const unreachableError = (shard: number): ApiError => ({
  code: 'no_leader',
  detail: `shard s${shard} has no leader: a majority of its members is unreachable`,
  shard: `s${shard}`,
});

const getOf = (name: Bytes, knownRevision: number): KvRequest => ({
  knownRevision,
  kind: 'get',
  key: toBuffer(name),
  consistency: 'linearizable',
  maxStalenessMs: null,
});

function requestOf(write: Write, condition: Condition, idempotency: Idempotency | null): KvWrite {
  const base = { key: toBuffer(write.name), condition, idempotency };
  switch (write.kind) {
    case 'delete':
      return { kind: 'delete', ...base };
    case 'touch':
      return { kind: 'touch', ...base, ...write.expiry };
    case 'put':
      return { kind: 'put', ...base, value: toBuffer(write.value), contentType: write.contentType, ...write.expiry };
  }
}

const typeOf = (write: Write) => (write.kind === 'put' ? collectionTypeOf(write.contentType) : null);

/** Returns the total size of the values that gets have returned. */
export const bytesFound = (outcomes: readonly KvOutcome[]): number =>
  outcomes.reduce((sum, outcome) => sum + (outcome.kind === 'found' ? outcome.value.length : 0), 0);

/**
 * Estimates the memory to reserve before reading this many keys, whose sizes are still unknown. Above `MAX_TXN_KEYS`,
 * the estimate follows from the number of keys. Otherwise it is what the client's recent reads needed. Without recent
 * reads it is the largest response, or 0 for a single key.
 */
export function typicalBytes(reservation: Reservation, keys: number): number {
  if (keys > MAX_TXN_KEYS) return KEY_BYTES * keys + stepBytesMax(0, keys);
  return keys === 0 ? 0 : (reservation.recentBytes ?? (keys > 1 ? MAX_TXN_RESULT_BYTES : 0));
}

/** Waits for memory, for up to half of the timeout. Resolves to null once it is reserved, or else to the failure. */
export async function reserveOrFail(
  reservation: Reservation,
  bytes: Size,
  { timeoutMs }: RequestContext,
): Promise<Failure | null> {
  return (await reservation.reserve(bytes, timeoutMs / 2)) ? null : { ok: false, error: reservation.rejection };
}

export class Store {
  readonly kv: KvService;
  /** Counts the cache's hits and misses, and the attempts to write a collection that is nearly full. */
  readonly counts = { hit: 0, miss: 0, nearlyFull: 0 };
  /**
   * The monotonic time until which some wide write with an unknown outcome may still be accepted. The timeout of a wide
   * write starts only after its wait, so this can be later than the deadline of its step.
   */
  wideDeadlineMs = 0;
  readonly #prefix: string;
  readonly #monotonicMs: () => number;
  readonly #valueBytes: number;
  readonly #tooLarge: string;
  /**
   * Large hashes, sets, lists and sorted sets, by name. The cache needs no invalidation: every read still goes to the
   * shard, which omits the value if the key still has the cached revision.
   */
  readonly #cache = new LRUCache<Bytes, Cached>({ maxSize: MAX_CACHED_BYTES, sizeCalculation: ({ bytes }) => bytes });
  /** Each client's latest wide write, until it has ended. The client's next wide write waits for it. */
  readonly #wideWrites = new Map<string, Promise<unknown>>();
  #writes = 0;

  /**
   * @param uniqueId the prefix of all idempotency keys. It must be visible ASCII that no other process of the cluster
   *   has used and that no client can guess. Otherwise a write could be mistaken for the repeat of another write.
   */
  constructor(kv: KvService, uniqueId: string, monotonicMs: () => number, valueBytes: number) {
    this.#valueBytes = valueBytes;
    this.#tooLarge = `too much data: the limit for the values that one atomic step reads is ${kv.maxReadBytes} bytes (limits.read_bytes); nothing was applied`;
    this.#monotonicMs = monotonicMs;
    this.kv = kv;
    this.#prefix = uniqueId;
  }

  /** Returns a new idempotency key. Every write has one, so that the router can repeat it after a failover. */
  nextIdempotency(): Idempotency {
    return { key: this.#prefix + (this.#writes++).toString(36), fingerprint: FINGERPRINT };
  }

  /**
   * Reads one or more keys at one instant. A key that had expired when the read began is reported as absent.
   * @param needsValue returns false for a key whose metadata suffices
   * @param maxBytes the total size of the values above which the read fails with `value_too_large`
   */
  async read(
    names: readonly Bytes[],
    needsValue: (name: Bytes) => boolean,
    context: RequestContext,
    maxBytes = this.kv.maxReadBytes,
  ): Promise<Result<KeysRead>> {
    const read = { keys: new Map<Bytes, Stored | null>(), bytes: 0, cachedBytes: 0 };
    // The cached entries whose revisions were sent to the shards. The cache may evict an entry before the response
    // arrives, and the response may omit the value, so the entries are kept here.
    const offered = new Map<Bytes, Cached>();
    const knownRevision = (name: Bytes): number => {
      if (!needsValue(name)) return ANY_REVISION;
      const cached = this.#cache.get(name);
      if (cached !== undefined) offered.set(name, cached);
      return cached?.revision ?? 0;
    };
    const onRead = (name: Bytes, outcome: KvOutcome): boolean => {
      const stored = this.#storedOf(name, outcome, offered.get(name));
      read.bytes += (stored?.value?.length ?? 0) - (read.keys.get(name)?.value?.length ?? 0);
      read.keys.set(name, stored);
      return read.bytes <= maxBytes;
    };
    const error = await this.#readKeys({ names, knownRevision, onRead, maxBytes, tooLarge: this.#tooLarge }, context);
    for (const [name, { revision, bytes }] of offered)
      if (read.keys.get(name)?.revision === revision) read.cachedBytes += bytes;
    return error === null ? ok(read) : { ok: false, error };
  }

  /** Like `KvService.readKeys`, but cheaper for a single key. */
  async #readKeys(request: ReadKeysRequest, context: RequestContext): Promise<ApiError | null> {
    const { names, knownRevision, onRead } = request;
    const [startMs, nowMs] = [this.#monotonicMs(), this.kv.unixMs()];
    if (names.length === 1) {
      const result = await this.#execute(getOf(names[0]!, knownRevision(names[0]!)), context);
      if (!result.ok) return result.error;
      const found = result.value[0]!;
      onRead(names[0]!, found);
      // A get returns an expired key until its deletion has committed. Redis must not show such a key, so fall back to
      // `readKeys`, which waits for the deletion.
      if (found.kind !== 'found' || (found.expiresAtMs ?? Number.POSITIVE_INFINITY) > nowMs) return null;
    }
    return this.kv.readKeys(request, this.#remaining(context, startMs));
  }

  /** Converts the outcome of a get, takes an omitted value from `cached`, and caches a large collection. */
  #storedOf(name: Bytes, outcome: KvOutcome, cached: Cached | undefined): Stored | null {
    if (outcome.kind !== 'found') return null;
    const { contentType, revision, omittedBytes, expiresAtMs = null } = outcome;
    const isHit = cached?.revision === revision;
    const value = isHit ? cached.value : omittedBytes === undefined ? outcome.value.toString('latin1') : undefined;
    const stored = { value, bytes: omittedBytes ?? outcome.value.length, contentType, revision, expiresAtMs };
    if (value === undefined || value.length < MIN_CACHED_BYTES || collectionTypeOf(contentType) === null) return stored;
    this.counts[isHit ? 'hit' : 'miss']++;
    if (!isHit) this.#cache.set(name, stored);
    return stored;
  }

  /** Like `read`, but returns only each key's revision, or 0 if it is absent. */
  async revisions(names: readonly Bytes[], context: RequestContext): Promise<Result<number[]>> {
    const reservation = (context.allowance ?? UNLIMITED).reservation('redis');
    const startMs = this.#monotonicMs();
    const failure = await reserveOrFail(reservation, KEY_BYTES * names.length, context);
    const result = failure ?? (await this.read(names, () => false, this.#remaining(context, startMs)));
    return result.ok ? ok(names.map((name) => result.value.keys.get(name)?.revision ?? 0)) : result;
  }

  /**
   * Runs a step without a snapshot, as one request for each of its keys, atomically. If an increment finds a value that
   * is not a number, nothing is applied and the list of outcomes is empty.
   */
  run(
    build: (key: Buffer, idempotency: Idempotency | null) => KvRequest,
    { names, bytes, isReadOnly }: Step,
    context: RequestContext,
  ): Promise<Result<readonly KvOutcome[]>> {
    const idempotency = isReadOnly ? null : this.nextIdempotency();
    return this.#whenAdmitted(names, bytes, context, (context) => {
      if (names.length === 1) return this.#execute(build(toBuffer(names[0]!), idempotency), context);
      const requests = names.map((name) => build(toBuffer(name), null));
      return this.#transact([], requests, idempotency, context).then(resultsOf);
    });
  }

  /** Applies the writes if the keys in `reads` still have the snapshot's revisions. Resolves to false if not. */
  commit(
    { keys }: Snapshot,
    { reads, writes }: { readonly reads: readonly Bytes[]; readonly writes: readonly Write[] },
    idempotency: Idempotency,
    context: RequestContext,
  ): Promise<Result<boolean>> {
    const compare = reads.map((name) => ({ key: toBuffer(name), revision: keys.get(name)?.revision ?? 0 }));
    const names = [...new Set([...writes.map(({ name }) => name), ...reads])];
    const bytes = writes.reduce((sum, write) => sum + (write.kind === 'put' ? write.value.length : 0), 0);
    return this.#whenAdmitted(names, bytes, context, async (context) => {
      for (const write of writes)
        if (write.kind === 'put' && typeOf(write) && write.value.length >= NEARLY_FULL * this.#valueBytes)
          this.counts.nearlyFull++;
      if (names.length > 1) {
        const requests = writes.map((write) => requestOf(write, UNCONDITIONAL, null));
        const outcome = await this.#transact(compare, requests, idempotency, context);
        return outcome.kind === 'failed' ? { ok: false, error: outcome.error } : ok(outcome.succeeded);
      }
      // A single key needs no transaction. The write's own condition compares the revision, if the key was read.
      const condition = conditionOf(compare[0]?.revision);
      const write = writes[0]!;
      const splice = condition.kind === 'revision' ? spliceOf(write, keys.get(write.name)) : null;
      const request: KvWrite =
        splice !== null
          ? { kind: 'splice', key: toBuffer(write.name), condition, idempotency, ...splice }
          : requestOf(write, condition, idempotency);
      const result = await this.#execute(request, context);
      if (!result.ok) return result;
      const outcome = result.value[0]!;
      if (outcome.kind === 'stored') this.#keepWritten(write, outcome.revision);
      const { kind } = outcome;
      return ok(kind !== 'precondition_failed' && (kind !== 'missing' || condition === UNCONDITIONAL));
    });
  }

  /** Caches a large collection that this node has written, so that its next command need not fetch it. */
  #keepWritten(write: Write, revision: number): void {
    if (write.kind === 'put' && typeOf(write) !== null && write.value.length >= MIN_CACHED_BYTES)
      this.#cache.set(write.name, { value: write.value, bytes: write.value.length, revision });
  }

  /**
   * Calls `write` once the node's limit on work in flight admits it. A small write starts at once. The context that
   * `write` gets has the remaining timeout.
   */
  #whenAdmitted<T>(
    names: readonly Bytes[],
    bytes: number,
    context: RequestContext,
    write: (context: RequestContext) => Promise<Result<T>>,
  ): Promise<Result<T>> {
    const work = workOf(names.length, bytes);
    if (work <= UNCOUNTED_BYTES) return write(context);
    const isWide = names.length > MAX_TXN_KEYS;
    if (names.reduce((sum, { length }) => sum + length, 0) > MAX_WRITTEN_NAME_BYTES)
      return Promise.resolve(fail('value_too_large', `${LONG_NAMES}; nothing was applied`));
    const startMs = this.#monotonicMs();
    const allowance = context.allowance ?? UNLIMITED;
    const reservation = allowance.work(`shard ${this.kv.shardOf(toBuffer(names[0]!))}`);
    const start = (sinceMs: number) =>
      reserveOrFail(reservation, work, context)
        .then((failure) => failure ?? write(this.#remaining(context, sinceMs)))
        .finally(() => reservation.set(0));
    if (!isWide) return start(startMs);
    // A wide write can take a good part of its timeout. Several at once would slow each other down, and all end with an
    // unknown outcome. So a client's wide writes run one after another, and each gets the whole timeout.
    const next = async (): Promise<Result<T>> => {
      const turnMs = this.#monotonicMs();
      if (context.isCancelled?.() || turnMs - startMs > MAX_WIDE_WAIT_MS) return { ok: false, error: OVERLOADS.work };
      const result = await start(turnMs);
      if (!result.ok && result.error.code === 'outcome_unknown')
        this.wideDeadlineMs = Math.max(this.wideDeadlineMs, turnMs + context.timeoutMs);
      return result;
    };
    const result = Promise.resolve(this.#wideWrites.get(allowance.client)).then(next, next);
    this.#wideWrites.set(allowance.client, result);
    return result.finally(
      () => this.#wideWrites.get(allowance.client) === result && this.#wideWrites.delete(allowance.client),
    );
  }

  /** Returns the context with its timeout reduced by the time since `startMs`. */
  #remaining(context: RequestContext, startMs: number): RequestContext {
    return { ...context, timeoutMs: Math.max(1, Math.ceil(context.timeoutMs - (this.#monotonicMs() - startMs))) };
  }

  #execute(request: KvRequest, context: RequestContext): Promise<Result<readonly KvOutcome[]>> {
    return new Promise((resolve) => {
      this.kv.execute(request, context, (outcome) =>
        resolve(outcome.kind === 'failed' ? failureOf(outcome.error) : ok([outcome])),
      );
    });
  }

  #transact(compare: Compare[], success: KvRequest[], idempotency: Idempotency | null, context: RequestContext) {
    const limitsStoredBytes = compare.length + success.length > MAX_NARROW_TXN_KEYS;
    return this.kv.transact({ compare, success, failure: [], idempotency, limitsStoredBytes }, context);
  }
}

function conditionOf(revision: number | undefined): Condition {
  if (revision === undefined) return UNCONDITIONAL;
  return revision === 0 ? { kind: 'absent' } : { kind: 'revision', revision };
}

const resultsOf = (outcome: TxnOutcome): Result<readonly KvOutcome[]> =>
  outcome.kind === 'failed' ? failureOf(outcome.error) : ok(outcome.results);

/** An increment of a non-number is not an error here: the caller reads the value to find the reply that Redis gives. */
const failureOf = (error: ApiError): Result<readonly KvOutcome[]> =>
  error.code === 'not_a_number' ? ok([]) : { ok: false, error };
