/**
 * Acquires one of the server's fair locks. The place in its queue belongs to a lease, not to a connection, so a waiter
 * repeats its request until that reports the lock as held.
 */
import { childController, sleep } from '../abort.ts';
import {
  CALL_OPTIONS,
  checkedKey,
  checkOptions,
  FUNCTION,
  type KeyInput,
  NUMBER,
  type OptionTypes,
  STRING,
  TTL_OPTIONS,
  type TtlOptions,
} from '../arguments.ts';
import { backoffMs } from '../calls/backoff.ts';
import type { ClientContext } from '../context.ts';
import { hasCode, isTransient, LockTimeout, OutcomeUnknown } from '../errors.ts';
import type { KeyClient } from '../keys/key-client.ts';
import { checkedTtlMs, type KeptLease, type LossError, MAX_TIMER_MS } from './lease.ts';
import { LeaseCalls } from './lease-calls.ts';
import { HeldLock, lockLost } from './lock.ts';
import type { LockLeases } from './lock-leases.ts';

/** The TTL is how long the lock outlives a holder that has crashed: 1 s to 24 days. Default 15 s. */
export interface LockOptions extends TtlOptions {
  /** Describes the holder to anyone who reads the key. */
  readonly holder?: string | undefined;
  /** How long to wait for a lock that is taken, up to 24 days. Default: without limit. */
  readonly waitMs?: number | undefined;
  /** Called on joining the queue of a taken lock, and again if the lease ends and a new one has to queue. */
  readonly onQueued?: ((lease: string) => void) | undefined;
  /** Cancels the acquisition. Has no effect once the lock is held. */
  readonly signal?: AbortSignal | undefined;
}

const ACQUIRE_OPTIONS = { ...TTL_OPTIONS, signal: CALL_OPTIONS.signal };
export const TRY_LOCK_OPTIONS = { ...ACQUIRE_OPTIONS, holder: STRING };
export const CAMPAIGN_OPTIONS = { ...ACQUIRE_OPTIONS, waitMs: NUMBER, onQueued: FUNCTION };
const LOCK_OPTIONS: OptionTypes<LockOptions> = { ...TRY_LOCK_OPTIONS, ...CAMPAIGN_OPTIONS };
/**
 * How long a node holds one request of a waiter, and the timeout of that call. An attempt gets a third of the timeout
 * on top of the wait, so a silent node is noticed after 7.5 s.
 */
const POLL = { waitMs: 5_000, timeoutMs: 7_500 } as const;

export class LockRequest {
  readonly #context: ClientContext;
  readonly #client: KeyClient;
  readonly #leases: LockLeases;
  readonly #calls: LeaseCalls;
  readonly #key: Buffer;
  readonly #options: LockOptions;
  readonly #ttlMs: number;
  readonly #lossError: LossError = (why, options) => lockLost(this.#key, why, options);
  #lease: KeptLease | null = null;
  /** The last lease that a node has confirmed as queued. */
  #queued: KeptLease | null = null;

  constructor(context: ClientContext, client: KeyClient, leases: LockLeases, name: KeyInput, options: LockOptions) {
    checkOptions(options, LOCK_OPTIONS);
    const { waitMs = 0 } = options;
    this.#context = context;
    this.#client = client;
    this.#leases = leases;
    this.#calls = new LeaseCalls(context);
    this.#key = checkedKey(name, 'name');
    this.#options = options;
    this.#ttlMs = checkedTtlMs('lock', options);
    if (!(waitMs >= 0 && waitMs <= MAX_TIMER_MS)) throw new RangeError(`waitMs: must be from 0 to ${MAX_TIMER_MS}`);
  }

  /** Returns null if the lock is taken. */
  async tryOnce(): Promise<HeldLock | null> {
    try {
      const lock = await this.#firstAttempt(false);
      if (lock === null) await this.#leases.giveBack(this.#key, this.#lease!);
      return lock;
    } catch (error) {
      await this.#lease?.discard();
      throw error;
    }
  }

  /** Waits for the lock. An outage fails only the first attempt; once the lease may be queued, it keeps retrying. */
  async acquire(): Promise<HeldLock> {
    const { clock, closed } = this.#context;
    const { waitMs, signal } = this.#options;
    const timeout = () => new LockTimeout(`lock ${this.#key} was not acquired within ${waitMs} ms`);
    if (waitMs === 0) return (await this.tryOnce()) ?? Promise.reject(timeout());
    const stop = childController(signal, closed);
    const timer = waitMs === undefined ? undefined : clock.after(waitMs, () => stop.abort(timeout()));
    try {
      const lock = await this.#firstAttempt(true).catch((error: unknown) => {
        if (!(error instanceof OutcomeUnknown)) throw error;
      });
      return lock ?? (await this.#wait(stop.signal));
    } catch (error) {
      await this.#lease?.discard();
      throw error;
    } finally {
      timer?.cancel();
      stop.abort();
    }
  }

  async #firstAttempt(keepPlace: boolean): Promise<HeldLock | null> {
    const { signal } = this.#options;
    signal?.throwIfAborted();
    const reused = this.#leases.reuse(this.#key, this.#ttlMs, this.#lossError);
    this.#lease = reused;
    const lock = await this.#attempt(keepPlace, signal);
    // A reused lease may have ended while it was idle. Try again with a new lease, because the lock may be free.
    return lock === null && reused?.signal.aborted ? this.#attempt(keepPlace, signal) : lock;
  }

  async #wait(signal: AbortSignal): Promise<HeldLock> {
    const { clock, random } = this.#context;
    for (let failures = 0; ;) {
      try {
        const lock = await this.#attempt(true, signal);
        if (lock !== null) return lock;
        failures = 0;
      } catch (error) {
        if (!isTransient(error)) throw error;
        await sleep(clock, backoffMs(failures++, random), signal);
      }
    }
  }

  /** Returns null if the lock is taken, or if the lease has ended. The next attempt then takes a new one. */
  async #attempt(keepPlace: boolean, callerSignal: AbortSignal | undefined): Promise<HeldLock | null> {
    const { closed, timeoutMs } = this.#context;
    const [key, holder] = [this.#key, this.#options.holder ?? ''];
    const lease = await this.#liveLease(callerSignal);
    const sequence = lease.reuses || undefined;
    const stop = childController(callerSignal, lease.signal);
    const { signal } = stop;
    // The first request does not wait, so that it can use a pooled connection and confirms the place at once.
    const waitMs = this.#queued === lease ? POLL.waitMs : 0;
    try {
      const token = await this.#calls.acquire(
        { name: key, lease: lease.id, holder, sequence, waitMs, keepPlace, onUncertain: lease.retire },
        { signal, timeoutMs: waitMs > 0 ? Math.min(timeoutMs, POLL.timeoutMs) : timeoutMs },
      );
      if (token === null) {
        if (keepPlace && this.#queued !== lease) this.#options.onQueued?.(lease.id);
        this.#queued = lease;
        return null;
      }
      await lease.confirm({ signal });
      const acquisition = { key, holder, sequence, token, lease, leases: this.#leases };
      return lease.held ? new HeldLock(this.#context, this.#client, acquisition) : null;
    } catch (error) {
      lease.retire();
      closed.throwIfAborted();
      if (hasCode(error, 'lease_not_found')) lease.stop(error);
      if (error !== lease.signal.reason && !hasCode(error, 'lease_not_found')) throw error;
      return null;
    } finally {
      stop.abort();
    }
  }

  async #liveLease(signal: AbortSignal | undefined): Promise<KeptLease> {
    if (this.#lease?.signal.aborted === false) return this.#lease;
    // An abandoned lease can still be in the lock's queue. Revoke it, or the new lease would wait behind it.
    void this.#lease?.discard();
    this.#lease = await this.#leases.grant(this.#key, this.#ttlMs, this.#lossError, signal);
    return this.#lease;
  }
}
