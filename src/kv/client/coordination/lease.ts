/** Renews a lease in the background, and signals when it is lost or may be. */
import { MIN_LEASE_TTL_MS } from '../../api/limits/cluster-limits.ts';
import { ignore, onAbort, sleep } from '../abort.ts';
import { type KeyInput, type TtlOptions, ttlMsOf } from '../arguments.ts';
import { backoffMs } from '../calls/backoff.ts';
import { MAX_TIMEOUT_MS } from '../calls/retrying-caller.ts';
import type { ClientContext } from '../context.ts';
import { clientError, hasCode, LeaseLost, QuorateError } from '../errors.ts';
import type { ClientClock, ClientTimer } from '../system-ports.ts';
import type { CallOptions } from '../types.ts';
import { LeaseCalls, type LeaseGrant } from './lease-calls.ts';

/** The TTL is how long the lease outlives a holder that has crashed: 1 s to 24 days. Default 15 s. */
export interface LeaseOptions extends TtlOptions, CallOptions {
  /** A key in whose shard to store the lease. A put with the lease then takes one commit, for any key of that shard. */
  readonly near?: KeyInput | undefined;
}

/** A lease that renews itself, and keeps the process alive, until it is revoked or lost. */
export interface Lease extends LeaseGrant, AsyncDisposable {
  /** Aborts with `LeaseLost` when the lease has ended or may have, and with an `AbortError` when it is revoked. */
  readonly signal: AbortSignal;
  /** Whether the lease is valid. Reads the clocks, so after a process pause it is false before `signal` aborts. */
  readonly held: boolean;
  /** Ends the lease and deletes its keys. Never rejects: if the cluster is unavailable, the lease expires instead. */
  revoke(): Promise<void>;
}

/** Both clocks, because the monotonic one stops while the host is suspended. */
interface Instant {
  readonly monotonicMs: number;
  readonly wallMs: number;
}

const now = (clock: ClientClock): Instant => ({ monotonicMs: clock.monotonicMs(), wallMs: clock.wallMs() });

/** Timers overflow at 2^31 ms. */
export const MAX_TIMER_MS = 24 * 86_400_000;
const TTL_MS = { min: MIN_LEASE_TTL_MS, default: 15_000 } as const;
/** Fractions of the TTL. The lease counts as lost a little early, to allow for clock drift and late timers. */
export const RENEW_AFTER = 1 / 3;
const RENEWAL_TIMEOUT = 1 / 4;
const REUSABLE_FOR = 2 / 3;
const VALID_FOR = 0.9;
const DISCARD_WAIT_MS = 1_000;

export function checkedTtlMs(owner: 'lease' | 'lock', options: TtlOptions): number {
  const ttlMs = ttlMsOf(options) ?? TTL_MS.default;
  if (ttlMs >= TTL_MS.min && ttlMs <= MAX_TIMER_MS) return ttlMs;
  throw clientError('invalid_argument', `the ttl of a ${owner} must be from 1s to 24d, not ${ttlMs}ms`);
}

/** Creates the reason with which the signal aborts. */
export type LossError = (why: string, options: ErrorOptions) => Error;

export class KeptLease implements Lease {
  readonly id: string;
  readonly ttlMs: number;
  /** How many earlier lock acquisitions have used this lease; see `resume`. */
  reuses = 0;
  readonly #context: ClientContext;
  readonly #moved: AbortSignal;
  readonly #calls: LeaseCalls;
  readonly #lossError: LossError;
  readonly #ended = new AbortController();
  readonly signal: AbortSignal = this.#ended.signal;
  /** When the last successful grant or renewal was sent. Counting from its response would overestimate the TTL. */
  #renewed: Instant;
  #expiry: ClientTimer | undefined;
  #renewalError: unknown;
  #revoked: Promise<void> | undefined;
  #isRetired = false;

  /**
   * Starts renewing the lease that `obtain` grants or renews. Until `confirm()` succeeds, failed renewals do not abort
   * the signal. A waiter for a lock relies on that: it has nothing to stop, and keeps its place if the lease survives.
   */
  static async start(
    context: ClientContext,
    obtain: () => Promise<LeaseGrant>,
    lossError?: LossError,
  ): Promise<KeptLease> {
    const sent = now(context.clock);
    return new KeptLease(context, await obtain(), sent, lossError);
  }

  private constructor(context: ClientContext, { id, ttlMs }: LeaseGrant, sent: Instant, lossError?: LossError) {
    this.id = id;
    this.ttlMs = ttlMs;
    this.#context = context;
    this.#calls = new LeaseCalls(context);
    this.#lossError = lossError ?? ((why, options) => new LeaseLost(`lease ${id} was lost: ${why}`, options));
    this.#renewed = sent;
    const unsubscribe = onAbort(context.closed, () => this.lose('the client was closed'));
    this.#moved = context.identity.moved;
    const unsubscribeFromMove = onAbort(this.#moved, () => this.lose('another cluster has replaced its cluster'));
    onAbort(this.signal, () => {
      unsubscribe();
      unsubscribeFromMove();
      this.#expiry?.cancel();
    });
    // Rejects when the lease ends.
    this.#keepRenewing().catch(ignore);
  }

  /**
   * Renews the lease if that is overdue. From then on, the signal aborts before the lease can expire.
   * @throws QuorateError if the renewal fails
   */
  async confirm(options: CallOptions): Promise<void> {
    if (this.#msUntil(RENEW_AFTER) <= 0) await this.#renew(options);
    this.#watchExpiry();
  }

  /** True if the cluster cannot have let the lease expire yet. */
  get isCurrent(): boolean {
    return this.#msUntil(VALID_FOR) > 0;
  }

  get held(): boolean {
    if (!this.isCurrent) {
      const cause = this.#renewalError instanceof QuorateError ? `: ${this.#renewalError.detail}` : '';
      this.lose(`it was not renewed in time${cause}`);
    }
    return !this.signal.aborted;
  }

  get isReusable(): boolean {
    return !this.#isRetired && !this.#moved.aborted && this.#msUntil(REUSABLE_FOR) > 0;
  }

  /** Prevents reuse for another lock. Call it if a request that names the lease may still take effect. */
  readonly retire = (): void => {
    this.#isRetired = true;
  };

  /** Like `start`, for a lease that has been stopped. The result has a signal of its own. */
  resume(lossError: LossError): KeptLease {
    return Object.assign(new KeptLease(this.#context, this, this.#renewed, lossError), { reuses: this.reuses + 1 });
  }

  /** Options for a call that runs once per renewal interval, and must end before the next one. */
  get periodicOptions(): CallOptions {
    return { timeoutMs: Math.min(this.#context.timeoutMs, RENEWAL_TIMEOUT * this.ttlMs), signal: this.signal };
  }

  /** Stops renewing and aborts the signal, unless that has happened. */
  stop(reason: unknown): void {
    this.#ended.abort(reason);
  }

  lose(why: string): void {
    this.retire();
    this.stop(this.#lossError(why, { cause: this.#renewalError }));
  }

  revoke(): Promise<void> {
    return this.#revoke(Math.min(this.#context.timeoutMs, this.ttlMs));
  }

  /**
   * Revokes the lease of a lock that is no longer wanted. Waits briefly, because the caller may close the client next.
   * Then continues in the background, so that an outage does not leave the lock taken for its whole TTL.
   */
  discard(): Promise<void> {
    return new Promise((resolve) => {
      const timer = this.#context.clock.after(DISCARD_WAIT_MS, resolve);
      void this.#revoke(Math.min(MAX_TIMEOUT_MS, this.ttlMs)).then(() => {
        timer.cancel();
        resolve();
      });
    });
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.revoke();
  }

  #revoke(timeoutMs: number): Promise<void> {
    this.stop(new DOMException(`lease ${this.id} was revoked`, 'AbortError'));
    this.#revoked ??= this.#calls.revoke(this.id, { timeoutMs }).then(ignore, ignore);
    return this.#revoked;
  }

  /** Returns the time until this fraction of the TTL has passed since the last renewal. */
  #msUntil(fraction: number): number {
    const { monotonicMs, wallMs } = now(this.#context.clock);
    const elapsedMs = Math.max(monotonicMs - this.#renewed.monotonicMs, wallMs - this.#renewed.wallMs);
    return Math.min(MAX_TIMER_MS, fraction * this.ttlMs - elapsedMs);
  }

  #watchExpiry(): void {
    if (!this.held) return;
    this.#expiry = this.#context.clock.after(Math.ceil(this.#msUntil(VALID_FOR)), () => this.#watchExpiry());
  }

  async #keepRenewing(): Promise<void> {
    const { clock, random } = this.#context;
    for (;;) {
      await sleep(clock, Math.max(this.#msUntil(RENEW_AFTER), backoffMs(2, random)), this.signal);
      if (this.#expiry === undefined || this.held) await this.#renew(this.periodicOptions).catch(ignore);
    }
  }

  async #renew(options: CallOptions): Promise<void> {
    const sent = now(this.#context.clock);
    try {
      await this.#calls.renew(this.id, options);
      this.#renewalError = undefined;
      // The renewal of `confirm()` can overlap one in the background.
      if (sent.monotonicMs >= this.#renewed.monotonicMs) this.#renewed = sent;
    } catch (error) {
      this.#renewalError = error;
      if (hasCode(error, 'lease_not_found')) this.lose('it expired or was revoked');
      throw error;
    }
  }
}

/** Returns a lease whose signal aborts before it can expire. */
export async function keepLease(context: ClientContext, obtain: () => Promise<LeaseGrant>, options: CallOptions) {
  const lease = await KeptLease.start(context, obtain);
  try {
    await lease.confirm(options);
    return lease;
  } catch (error) {
    lease.stop(error);
    throw error;
  }
}
