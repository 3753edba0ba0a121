/** Acquires, releases and describes fair locks. See docs/design/leases.md. */

import { leaseIdOf } from '../../api/data/leases.js';
import { decodeQueue, FOREVER_MS, leaseKey, queueKey } from '../../api/format/lease-codec.js';
import type { AcquireRequest, KvOutcome, LockState, LockTarget, RequestContext } from '../../api/index.js';
import { type Failure, fail, ok, type Result } from '../../api/result.js';
import { Deadline } from '../../cluster/rpc/deadline.js';
import { delay } from '../../cluster/rpc/waiting.js';
import type { LeasedWrites } from './leased-writes.js';
import { notFound } from './leases.js';
import { LockWaits, type LockWaitsOptions } from './lock-waits.js';
import { background, StoreCalls, UNCONDITIONAL } from './store-calls.js';

/** How long a lease keeps its place for a repeated request after its client has gone. */
const ABANDONED_MS = 5_000;

interface LocksOptions extends LockWaitsOptions {
  readonly writes: LeasedWrites;
  /** The cluster time. */
  readonly nowMs: () => number;
}

const quoted = (name: Buffer): string => JSON.stringify(name.toString('utf8', 0, 100));

const held = (name: Buffer): Failure => fail('lock_held', `the lock ${quoted(name)} is held by someone else`);

const interrupted = (name: Buffer, cause: string): Failure =>
  fail(
    'outcome_unknown',
    `the lease may still get the lock ${quoted(name)}; repeat the request or release it: ${cause}`,
  );

function fencingTokenOf(outcome: KvOutcome): number | null {
  if (outcome.kind === 'granted') return outcome.revision;
  return outcome.kind === 'held' ? outcome.token : null;
}

/** The key of a lock is an ordinary one, so anything may have been written to it. */
function holderOf(value: Buffer): string | null {
  try {
    const { holder } = JSON.parse(value.toString());
    return typeof holder === 'string' ? holder : null;
  } catch {
    return null;
  }
}

/**
 * True if a request with `keep_place` would change nothing. Waiters repeat theirs every few seconds. As transactions,
 * those of a long queue would keep the lock's key locked, and delay every handover.
 */
async function hasPlace(calls: StoreCalls, { name, lease, holder, sequence }: AcquireRequest): Promise<boolean> {
  const [queue, head] = await Promise.all([calls.get(queueKey(name)), calls.get(leaseKey(lease))]);
  if (!queue.ok || !head.ok || head.value === null) return false;
  const place = decodeQueue(queue.value?.value).find((waiter) => waiter.lease === lease);
  return place?.untilMs === FOREVER_MS && place.holder === holder && (place.sequence ?? 0) === sequence;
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
    const { name, lease, holder, sequence, waitMs, keepsPlace } = request;
    const calls = new StoreCalls(this.#options, context);
    if (keepsPlace && waitMs > 0 && (await hasPlace(calls, request))) return this.#wait(request, FOREVER_MS, context);
    const join = {
      ...UNCONDITIONAL,
      kind: 'acquire',
      key: name,
      lease,
      holder,
      sequence,
      ttlMs: waitMs,
      keepsPlace,
    } as const;
    // Without the idempotency key, a delayed attempt could take the lock again after its release.
    const idempotency = calls.newIdempotency();
    const outcome = await this.#options.writes.transact(
      { compare: [], success: [join], failure: [], idempotency },
      { ...context, noForward: false, timeoutMs: calls.deadline.limit(context.timeoutMs) },
    );
    if (outcome.kind === 'failed') return { ok: false, error: outcome.error };
    const place = outcome.results[0]!;
    if (place.kind === 'queued' && waitMs > 0) return this.#wait(request, place.untilMs, context);
    const fencingToken = fencingTokenOf(place);
    return fencingToken === null ? held(name) : ok(fencingToken);
  }

  async #wait(request: AcquireRequest, untilMs: number, context: RequestContext): Promise<Result<number>> {
    const { clock, failed } = this.#options;
    const { name, lease, waitMs, keepsPlace } = request;
    const deadline = new Deadline(clock, waitMs, context.isCancelled);
    const outcome = this.#closed ? 'expired' : await this.waits.wait(name, lease, deadline);
    if (typeof outcome === 'number') return ok(outcome);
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
    return fencingToken === null ? held(name) : ok(fencingToken);
  }

  /** Returns `failure`, or `lease_not_found` if the lease has ended, which is then the real cause. */
  async #unlessEnded(lease: string, failure: Failure, context: RequestContext): Promise<Failure> {
    const head = await new StoreCalls(this.#options, context).get(leaseKey(lease));
    return head.ok && head.value === null ? notFound(lease) : failure;
  }

  async release({ name, lease }: LockTarget, context: RequestContext): Promise<Result<boolean>> {
    const calls = new StoreCalls(this.#options, context);
    const release = { ...UNCONDITIONAL, kind: 'release_key', key: name, lease, isLock: true } as const;
    const outcome = await calls.execute({ ...release, idempotency: calls.newIdempotency() });
    if (outcome.kind === 'failed') return { ok: false, error: outcome.error };
    if (outcome.kind !== 'missing') return ok(outcome.kind === 'deleted');
    const detail = `the lease "${leaseIdOf(lease)}" neither holds the lock ${quoted(name)} nor waits for it`;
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
    if (found === null && waiters === 0) return fail('lock_not_found', `nobody holds the lock ${quoted(name)}`);
    return ok({ holder: found && { description: holderOf(found.value), token: found.revision }, waiters });
  }
}
