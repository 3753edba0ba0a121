/** The requests to the key-value service by which steps are read and committed. */

import { FINGERPRINT_BYTES } from '../../../api/format/idempotency-codec.js';
import type {
  ApiError,
  Compare,
  Condition,
  Idempotency,
  KvOutcome,
  KvRequest,
  KvService,
  KvWrite,
  RequestContext,
  TxnOutcome,
} from '../../../api/index.js';
import { type Reservation, type Size, UNCOUNTED_BYTES, UNLIMITED, workOf } from '../../../api/limits/allowance.js';
import { MAX_NARROW_TXN_KEYS, MAX_TXN_RESULT_BYTES, REQUEST_TIMEOUT_MS } from '../../../api/limits/cluster-limits.js';
import { type Failure, ok, type Result } from '../../../api/result.js';
import type { Snapshot, Stored, Write } from '../keyspace/workspace.js';
import { type Bytes, toBuffer } from '../protocol/reply.js';
import type { Step } from './step.js';

const UNCONDITIONAL: Condition = { kind: 'none' };
/** A fingerprint detects the reuse of an idempotency key. Generated keys are never reused, so theirs is constant. */
const FINGERPRINT = new Uint8Array(FINGERPRINT_BYTES);

export const contextOf = (
  { allowance, span, isCancelled }: Pick<RequestContext, 'allowance' | 'span' | 'isCancelled'>,
  timeoutMs = REQUEST_TIMEOUT_MS,
): RequestContext => ({ timeoutMs, noForward: false, requestId: '', allowance, span, isCancelled });

/** True if one of the names belongs to the shard. */
export const isOnShard = (kv: KvService, names: readonly Bytes[], shard: number): boolean =>
  names.some((name) => (kv.shardOf(toBuffer(name)) ?? shard) === shard);

export const unreachableError = (shard: number): ApiError => ({
  code: 'no_leader',
  detail: `shard s${shard} has no leader: a majority of its members is unreachable`,
  shard: `s${shard}`,
});

const getOf = (name: Bytes): KvRequest => ({
  kind: 'get',
  key: toBuffer(name),
  consistency: 'linearizable',
  maxStalenessMs: null,
});

function requestOf(write: Write, condition: Condition, idempotency: Idempotency | null): KvWrite {
  const base = { key: toBuffer(write.name), condition, idempotency };
  if (write.kind === 'delete') return { kind: 'delete', ...base };
  if (write.kind === 'touch') return { kind: 'touch', ...base, ...write.expiry };
  return { kind: 'put', ...base, value: toBuffer(write.value), contentType: write.contentType, ...write.expiry };
}

export function storedOf(outcome: KvOutcome): Stored | null {
  if (outcome.kind !== 'found') return null;
  const { value, contentType, revision, expiresAtMs = null } = outcome;
  return { value: value.toString('latin1'), contentType, revision, expiresAtMs };
}

export const bytesFound = (outcomes: readonly KvOutcome[]): number =>
  outcomes.reduce((sum, outcome) => sum + (outcome.kind === 'found' ? outcome.value.length : 0), 0);

/** Returns the memory to reserve for a read: what recent reads needed, or else the maximum if it has several keys. */
export const typicalBytes = (reservation: Reservation, keys: number): number =>
  keys === 0 ? 0 : (reservation.recentBytes ?? (keys > 1 ? MAX_TXN_RESULT_BYTES : 0));

/** Resolves to null once the reservation has the size, or to the reason why the request must fail. */
export async function waitForRoom(
  reservation: Reservation,
  bytes: Size,
  { timeoutMs }: RequestContext,
): Promise<Failure | null> {
  return (await reservation.reserve(bytes, timeoutMs / 2)) ? null : { ok: false, error: reservation.rejection };
}

export class Store {
  readonly kv: KvService;
  readonly #prefix: string;
  readonly #monotonicMs: () => number;
  #writes = 0;

  /** @param uniqueId visible ASCII that no other process of the cluster has had, and that no client can guess */
  constructor(kv: KvService, uniqueId: string, monotonicMs: () => number) {
    this.#monotonicMs = monotonicMs;
    this.kv = kv;
    this.#prefix = uniqueId;
  }

  /** Returns a new idempotency key. Every write has one, so that the router can repeat it after a failover. */
  nextIdempotency(): Idempotency {
    return { key: this.#prefix + (this.#writes++).toString(36), fingerprint: FINGERPRINT };
  }

  /** Reads one or more keys at one instant. A key that had expired when the read began is reported as missing. */
  async read(names: readonly Bytes[], context: RequestContext): Promise<Result<readonly KvOutcome[]>> {
    const startMs = this.#monotonicMs();
    const gets = names.map(getOf);
    if (gets.length === 1) {
      const nowMs = this.kv.unixMs();
      const result = await this.#execute(gets[0]!, context);
      const found = result.ok ? result.value[0]! : null;
      // A get returns an expired key until its deletion has committed, whereas a transaction waits for that.
      if (found?.kind !== 'found' || (found.expiresAtMs ?? Number.POSITIVE_INFINITY) > nowMs) return result;
    }
    return resultsOf(await this.#transact([], gets, null, this.#remaining(context, startMs)));
  }

  /** Like `read`, but returns only each key's revision, or 0 if it is absent. */
  async revisions(names: readonly Bytes[], context: RequestContext): Promise<Result<number[]>> {
    const reservation = (context.allowance ?? UNLIMITED).reservation('redis');
    const startMs = this.#monotonicMs();
    const failure = await waitForRoom(reservation, () => typicalBytes(reservation, names.length), context);
    const result = failure ?? (await this.read(names, this.#remaining(context, startMs)));
    if (!result.ok) return result;
    reservation.record(bytesFound(result.value));
    return ok(result.value.map((outcome) => (outcome.kind === 'found' ? outcome.revision : 0)));
  }

  /** Runs one request per key of the step, atomically. Returns no outcomes if an increment finds a non-number. */
  run(
    build: (key: Buffer, idempotency: Idempotency | null) => KvRequest,
    { names, bytes, isReadOnly }: Step,
    context: RequestContext,
  ): Promise<Result<readonly KvOutcome[]>> {
    const idempotency = isReadOnly ? null : this.nextIdempotency();
    return this.#inTurn(names, bytes, context, (context) => {
      if (names.length === 1) return this.#execute(build(toBuffer(names[0]!), idempotency), context);
      const requests = names.map((name) => build(toBuffer(name), null));
      return this.#transact([], requests, idempotency, context).then(resultsOf);
    });
  }

  /** Applies the writes if the keys in `reads` are still as in the snapshot. Returns false if they are not. */
  commit(
    { keys }: Snapshot,
    { reads, writes }: { readonly reads: readonly Bytes[]; readonly writes: readonly Write[] },
    idempotency: Idempotency,
    context: RequestContext,
  ): Promise<Result<boolean>> {
    const compare = reads.map((name) => ({ key: toBuffer(name), revision: keys.get(name)?.revision ?? 0 }));
    const names = [...new Set([...writes.map(({ name }) => name), ...reads])];
    const bytes = writes.reduce((sum, write) => sum + (write.kind === 'put' ? write.value.length : 0), 0);
    return this.#inTurn(names, bytes, context, async (context) => {
      if (names.length > 1) {
        const requests = writes.map((write) => requestOf(write, UNCONDITIONAL, null));
        const outcome = await this.#transact(compare, requests, idempotency, context);
        return outcome.kind === 'failed' ? { ok: false, error: outcome.error } : ok(outcome.succeeded);
      }
      const condition = conditionOf(compare[0]?.revision);
      const result = await this.#execute(requestOf(writes[0]!, condition, idempotency), context);
      if (!result.ok) return result;
      const { kind } = result.value[0]!;
      return ok(kind !== 'precondition_failed' && (kind !== 'missing' || condition === UNCONDITIONAL));
    });
  }

  /** Starts a costly write once there is room for it among the node's work in flight. */
  #inTurn<T>(
    names: readonly Bytes[],
    bytes: number,
    context: RequestContext,
    write: (context: RequestContext) => Promise<Result<T>>,
  ): Promise<Result<T>> {
    const work = workOf(names.length, bytes);
    if (work <= UNCOUNTED_BYTES) return write(context);
    const startMs = this.#monotonicMs();
    const reservation = (context.allowance ?? UNLIMITED).work(`shard ${this.kv.shardOf(toBuffer(names[0]!))}`);
    return waitForRoom(reservation, work, context)
      .then((failure) => failure ?? write(this.#remaining(context, startMs)))
      .finally(() => reservation.set(0));
  }

  /** Returns the context without the time that has passed since `startMs`. */
  #remaining(context: RequestContext, startMs: number): RequestContext {
    return { ...context, timeoutMs: Math.max(1, Math.ceil(context.timeoutMs - (this.#monotonicMs() - startMs))) };
  }

  #execute(request: KvRequest, context: RequestContext): Promise<Result<readonly KvOutcome[]>> {
    return new Promise((resolve) => {
      this.kv.execute(request, context, (outcome) => {
        if (outcome.kind !== 'failed') resolve(ok([outcome]));
        else resolve(outcome.error.code === 'not_a_number' ? ok([]) : { ok: false, error: outcome.error });
      });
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
  outcome.kind === 'failed' ? { ok: false, error: outcome.error } : ok(outcome.results);
