/** Acquires, releases and describes fair locks. See docs/design/leases.md. */

import { leaseIdOf, lockHolderOf, quotedLockName, type ReleaseRequest } from '../../api/data/leases.ts';
import { decodeQueue, FOREVER_MS, leaseKey, queueKey } from '../../api/format/lease-codec.ts';
import type { AcquireRequest, KvOutcome, LockState, RequestContext } from '../../api/index.ts';
import { type Failure, fail, ok, type Result } from '../../api/result.ts';
import { mayHaveApplied, type WriteAudit } from '../../auth/write-audit.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { delay } from '../../cluster/rpc/waiting.ts';
import type { LeasedWrites } from './leased-writes.ts';
import { notFound } from './leases.ts';
import { LockWaits, type LockWaitsOptions } from './lock-waits.ts';
import { background, StoreCalls, UNCONDITIONAL } from './store-calls.ts';

/** How long a lease keeps its place for a repeated request after its client has gone. */
const ABANDONED_MS = 5_000;
/** No client is expected to give up on a release sooner than this. */
const PROMPT_MS = 250;
/** How long finding the reason for `lock_held` may delay that response. */
const MAX_EXPLAIN_MS = 1_000;

interface LocksOptions extends LockWaitsOptions {
  readonly writes: LeasedWrites;
  readonly audit: WriteAudit;
  /** The cluster time. */
  readonly nowMs: () => number;
}

/**
 * True if the request may have waited in its socket for longer than its timeout. Its client may then have repeated it
 * elsewhere and gone on, so that it would take or release the lock a second time.
 */
const mayBeLate = ({ pausedMs = 0, timeoutMs }: RequestContext): boolean => pausedMs > timeoutMs;
const MAYBE_LATE = fail('unavailable', 'this node was paused for longer than the timeout of the request; repeat it');

const held = (name: Buffer): Failure => fail('lock_held', `the lock ${quotedLockName(name)} is held by someone else`);

const interrupted = (name: Buffer, cause: string): Failure =>
  fail(
    'outcome_unknown',
    `the lease may still get the lock ${quotedLockName(name)}; repeat the request or release it: ${cause}`,
  );

function fencingTokenOf(outcome: KvOutcome): number | null {
  if (outcome.kind === 'granted') return outcome.revision;
  return outcome.kind === 'held' ? outcome.token : null;
}

/** True if the lock's key stores other data, which no release will remove. False also if the key cannot be read. */
async function isRecord(calls: StoreCalls, name: Buffer): Promise<boolean> {
  // In the usual case, this node's replica shows a lock, and no message is needed.
  const seen = await calls.peek(name);
  if (seen !== null && lockHolderOf(seen.value, seen.lease) !== null) return false;
  const found = await calls.get(name);
  if (!found.ok || found.value === null) return false;
  return lockHolderOf(found.value.value, found.value.lease) === null;
}

/** A request's entry in the queue, and a revision at which the queue had it. */
interface Place {
  readonly untilMs: number;
  readonly revision: number;
}

/**
 * Returns the lease's place if a request with `keep_place` would change nothing. Waiters repeat theirs every few seconds.
 * As transactions, those of a long queue would keep the lock's key locked, and delay every handover.
 */
async function keptPlace(calls: StoreCalls, { name, lease, holder, sequence }: AcquireRequest): Promise<Place | null> {
  const [queue, head] = await Promise.all([calls.get(queueKey(name)), calls.get(leaseKey(lease))]);
  if (!queue.ok || queue.value === null || !head.ok || head.value === null) return null;
  const place = decodeQueue(queue.value.value).find((waiter) => waiter.lease === lease);
  const isSame = place?.untilMs === FOREVER_MS && place.holder === holder && (place.sequence ?? 0) === sequence;
  return isSame ? { untilMs: FOREVER_MS, revision: queue.value.revision } : null;
}

/**
 * True if this node's replica shows that the lease was live when it got the lock, which needs no message. The replica
 * must have both, so that it reads the lease from a state that includes the grant.
 */
async function isSeenLive(calls: StoreCalls, { name, lease }: AcquireRequest, token: number): Promise<boolean> {
  const lock = await calls.peek(name);
  return lock?.revision === token && (await calls.peek(leaseKey(lease)))?.shard === lock.shard;
}

/** @param revision if given, the release has no effect unless the lock's key has it */
function sendRelease(calls: StoreCalls, request: ReleaseRequest, revision?: number): Promise<KvOutcome> {
  const { name: key, lease } = request;
  const condition = revision === undefined ? UNCONDITIONAL.condition : ({ kind: 'revision', revision } as const);
  const idempotency = request.idempotency ?? calls.newIdempotency();
  return calls.execute({ kind: 'release_key', key, lease, isLock: true, condition, idempotency });
}

/** Releases the acquisition with this fencing token, which is the revision of the lock's key. */
async function releaseOnly(calls: StoreCalls, request: ReleaseRequest, token: number): Promise<KvOutcome> {
  // With the token of another lease, the condition would hold, and the command would remove this lease from the queue.
  // The owner of a revision never changes, so any replica that has the revision can tell.
  const seen = await calls.peek(request.name);
  const holder = seen?.revision === token ? ok(seen) : await calls.get(request.name);
  if (!holder.ok) return { kind: 'failed', error: holder.error };
  // No key has revision 0. The command is still sent, because a retry must get the result of the first request.
  return sendRelease(calls, request, holder.value?.lease === request.lease ? token : 0);
}

/** Releases the lock or leaves its queue. */
async function releaseAny(calls: StoreCalls, request: ReleaseRequest): Promise<KvOutcome> {
  // The write's deadline does not protect a client that gives up before its timeout. So name the acquisition on the
  // client's behalf, if this node has seen it.
  const seen = request.idempotency === null ? await calls.peek(request.name) : null;
  if (seen?.lease !== request.lease) return sendRelease(calls, request);
  const outcome = await sendRelease(calls, request, seen.revision);
  if (outcome.kind !== 'precondition_failed') return outcome;
  // Either this node's replica was behind, or the lock has changed since. After a slow response, the change may be the
  // client's next acquisition, and a client that has closed its connection is not noticed at once.
  if (!calls.deadline.isExpired(Math.max(0, calls.context.timeoutMs - PROMPT_MS))) return sendRelease(calls, request);
  return { kind: 'failed', error: { code: 'unavailable', detail: 'the lock changed while the release was delayed' } };
}

export class Locks {
  readonly waits: LockWaits;
  readonly #options: LocksOptions;
  #closed = false;

  constructor(options: LocksOptions) {
    this.#options = options;
    this.waits = new LockWaits(options);
  }

  close(): void {
    this.#closed = true;
    this.waits.close();
  }

  async acquire(request: AcquireRequest, context: RequestContext): Promise<Result<number>> {
    const result = await this.#acquire(request, context);
    if (result.ok || mayHaveApplied(result.error))
      this.#options.audit.record(context, 'lock', request.name, result.ok ? result.value : null);
    if (result.ok || result.error.code !== 'lock_held') return result;
    const calls = new StoreCalls(this.#options, { ...context, timeoutMs: Math.min(context.timeoutMs, MAX_EXPLAIN_MS) });
    if (!(await isRecord(calls, request.name))) return result;
    const detail = `the key ${quotedLockName(request.name)} exists and is not a lock; give the lock another name`;
    return { ok: false, error: { code: 'lock_held', detail, reason: 'not_a_lock' } };
  }

  async #acquire(request: AcquireRequest, context: RequestContext): Promise<Result<number>> {
    if (mayBeLate(context)) return MAYBE_LATE;
    const { name, lease, holder, sequence, waitMs, keepsPlace } = request;
    const calls = new StoreCalls(this.#options, context);
    const kept = keepsPlace && waitMs > 0 ? await keptPlace(calls, request) : null;
    if (kept !== null) return this.#wait(request, kept, context);
    const join = {
      ...UNCONDITIONAL,
      kind: 'acquire',
      key: name,
      lease,
      holder,
      sequence,
      ttlMs: waitMs,
      keepsPlace,
      hasOwnEntry: true,
    } as const;
    // Without the idempotency key, a delayed attempt could take the lock again after its release.
    const idempotency = calls.newIdempotency();
    const outcome = await this.#options.writes.attach(
      { compare: [], success: [join], failure: [], idempotency },
      { ...context, noForward: false, timeoutMs: calls.deadline.limit(context.timeoutMs) },
    );
    if (outcome.kind === 'failed') return { ok: false, error: outcome.error };
    const [place, attached] = outcome.results as [KvOutcome, Extract<KvOutcome, { kind: 'touched' }>];
    if (place.kind === 'queued' && waitMs > 0)
      return this.#wait(request, { untilMs: place.untilMs, revision: attached.revision }, context);
    const fencingToken = fencingTokenOf(place);
    return fencingToken === null ? held(name) : ok(fencingToken);
  }

  async #wait(request: AcquireRequest, { untilMs, revision }: Place, context: RequestContext): Promise<Result<number>> {
    const { clock, failed } = this.#options;
    const { name, lease, waitMs, keepsPlace } = request;
    const deadline = new Deadline(clock, waitMs, context.isCancelled);
    const outcome = this.#closed ? 'expired' : await this.waits.wait(name, { lease, revision }, deadline);
    if (typeof outcome === 'number') return this.#confirm(request, outcome, context);
    if (outcome === 'gone') return this.#unlessEnded(lease, held(name), context);
    const withdraw = (within: RequestContext): Promise<KvOutcome> =>
      new StoreCalls(this.#options, within).execute(
        { ...UNCONDITIONAL, kind: 'withdraw', key: name, lease, untilMs },
        { isRepeatable: true },
      );
    if (deadline.remainingMs > 0) {
      const withdrawLater = (): Promise<KvOutcome> => withdraw(background(context.timeoutMs));
      if (!keepsPlace) delay(clock, ABANDONED_MS).then(withdrawLater).catch(failed);
      return interrupted(name, 'the wait was interrupted');
    }
    if (keepsPlace) return held(name);
    // The lock may have been granted just as the wait ended. The withdrawal goes through the log, and reports that.
    const last = await withdraw(context);
    if (last.kind === 'failed') return interrupted(name, last.error.detail);
    const fencingToken = fencingTokenOf(last);
    return fencingToken === null ? held(name) : this.#confirm(request, fencingToken, context);
  }

  /**
   * Returns the token that a waiter was granted, if its lease is still live. The lock's shard grants without consulting
   * the lease's shard, so the lease may have ended and not yet been removed from the queue.
   */
  async #confirm(request: AcquireRequest, token: number, context: RequestContext): Promise<Result<number>> {
    const { name, lease } = request;
    const { shardOf } = this.#options;
    const calls = new StoreCalls(this.#options, context);
    if (shardOf(name) === shardOf(leaseKey(lease)) && (await isSeenLive(calls, request, token))) return ok(token);
    const head = await calls.get(leaseKey(lease));
    if (!head.ok) return interrupted(name, head.error.detail);
    return head.value === null ? notFound(lease) : ok(token);
  }

  /** Returns `failure`, or `lease_not_found` if the lease has ended, which is then the real cause. */
  async #unlessEnded(lease: string, failure: Failure, context: RequestContext): Promise<Failure> {
    const head = await new StoreCalls(this.#options, context).get(leaseKey(lease));
    return head.ok && head.value === null ? notFound(lease) : failure;
  }

  async release(request: ReleaseRequest, context: RequestContext): Promise<Result<boolean>> {
    const { name, lease, token } = request;
    if (token === null && mayBeLate(context)) return MAYBE_LATE;
    const calls = new StoreCalls(this.#options, context);
    const outcome = await (token === null ? releaseAny(calls, request) : releaseOnly(calls, request, token));
    this.#options.audit.recordOutcome(context, 'unlock', name, outcome);
    if (outcome.kind === 'failed') return { ok: false, error: outcome.error };
    if (outcome.kind === 'deleted' || outcome.kind === 'dequeued') return ok(outcome.kind === 'deleted');
    const state =
      token === null
        ? `neither holds the lock ${quotedLockName(name)} nor waits for it`
        : `does not hold the lock ${quotedLockName(name)} with that token`;
    const detail = `the lease "${leaseIdOf(lease)}" ${state}`;
    return this.#unlessEnded(lease, fail('lock_not_found', detail), {
      ...context,
      timeoutMs: calls.deadline.limit(context.timeoutMs),
    });
  }

  async describe(name: Buffer, context: RequestContext): Promise<Result<LockState>> {
    const calls = new StoreCalls(this.#options, context);
    // Read first, so that a lock whose last waiter has just become the holder is not taken for free.
    const queue = await calls.get(queueKey(name));
    if (!queue.ok) return queue;
    const key = await calls.get(name);
    if (!key.ok) return key;
    const nowMs = this.#options.nowMs();
    const found = key.value;
    const waiting = decodeQueue(queue.value?.value).filter(({ untilMs }) => untilMs > nowMs);
    const waiters = new Set(waiting.flatMap(({ lease }) => (lease === found?.lease ? [] : lease))).size;
    if (found === null && waiters === 0) return fail('lock_not_found', `nobody holds the lock ${quotedLockName(name)}`);
    return ok({
      holder: found && { description: lockHolderOf(found.value, found.lease), token: found.revision },
      waiters,
    });
  }
}
