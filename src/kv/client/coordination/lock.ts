/**
 * Holds a lock: a key with a TTL and a value unique to one acquisition. Renewal and release are conditional on the
 * key's latest revision, so they never affect a successor.
 */
import { ignore, onAbort, sleep } from '../abort.js';
import { backoffMs } from '../calls/backoff.js';
import type { ClientContext } from '../context.js';
import { hasCode, LockLost } from '../errors.js';
import { asJson } from '../keys/json.js';
import type { KeyClient } from '../keys/key-client.js';
import type { ClientClock, ClientTimer } from '../system-ports.js';
import type { CallOptions } from '../types.js';

/** A held lock. It renews itself, and keeps the process alive, until it is released or lost. */
export interface Lock extends AsyncDisposable {
  readonly key: Buffer;
  /** The stored value, unique to this acquisition. */
  readonly value: string;
  /** The fencing token: higher than that of every earlier holder. A protected resource must reject lower ones. */
  readonly token: bigint;
  /** Aborts with `LockLost` when the lock is lost, and with an `AbortError` when it is released. */
  readonly signal: AbortSignal;
  /** Checks the clocks, so it turns false before `signal` aborts if the process was paused. */
  readonly held: boolean;
  /** Releases the lock. Never rejects: if the cluster is unavailable, the lock expires instead. */
  release(): Promise<void>;
}

/** Both clocks, because the monotonic one stops while the host is suspended. */
interface Instant {
  readonly monotonicMs: number;
  readonly wallMs: number;
}

export const now = (clock: ClientClock): Instant => ({ monotonicMs: clock.monotonicMs(), wallMs: clock.wallMs() });

interface Acquisition {
  readonly key: Buffer;
  readonly value: string;
  readonly ttlMs: number;
  readonly revision: string;
  /** When the write was first sent. The response may be a replay that arrives after the key has expired. */
  readonly sent: Instant;
}

/** Fractions of the TTL. The lock counts as lost a little early, to allow for clock drift and late timers. */
const RENEW_AFTER = 1 / 3;
const RENEWAL_TIMEOUT = 1 / 4;
const VALID_FOR = 0.9;

const KEY_CHANGED = 'its key expired or was changed';

export class HeldLock implements Lock {
  readonly key: Buffer;
  readonly value: string;
  readonly token: bigint;
  readonly #context: ClientContext;
  readonly #client: KeyClient;
  readonly #ttlMs: number;
  /** Aborts when the client leaves the cluster that granted the lock. */
  readonly #moved: AbortSignal;
  readonly #ended = new AbortController();
  readonly signal: AbortSignal = this.#ended.signal;
  #revision: string;
  #renewed: Instant;
  #expiry: ClientTimer | undefined;
  #renewalError: unknown;
  /** Resolves to true if the release finds that the lock had been lost. */
  #released: Promise<boolean> | undefined;

  constructor(context: ClientContext, client: KeyClient, { key, value, ttlMs, revision, sent }: Acquisition) {
    this.key = key;
    this.value = value;
    this.token = BigInt(revision);
    this.#context = context;
    this.#client = client;
    this.#ttlMs = ttlMs;
    this.#moved = context.identity.moved;
    this.#revision = revision;
    this.#renewed = sent;
  }

  /** Starts renewing. Returns false if the lock is already lost. */
  async start(): Promise<boolean> {
    if (this.#msUntil(RENEW_AFTER) <= 0) await this.#renew();
    const unsubscribe = onAbort(this.#context.closed, () => this.#lose('the client was closed'));
    const unsubscribeFromMove = onAbort(this.#moved, () => this.#lose('another cluster has replaced its cluster'));
    onAbort(this.signal, () => {
      unsubscribe();
      unsubscribeFromMove();
      this.#expiry?.cancel();
    });
    this.#watchExpiry();
    // Rejects when the lock ends.
    this.#keepRenewing().catch(ignore);
    return this.held;
  }

  get held(): boolean {
    if (this.#msUntil(VALID_FOR) <= 0) this.#lose('it was not renewed in time');
    return !this.signal.aborted;
  }

  /** @throws LockLost if the lock was lost before `work` ended, unless `work` itself throws */
  async runAndRelease<T>(work: (lock: Lock) => T | Promise<T>): Promise<T> {
    try {
      const result = await work(this);
      if (!this.held && this.signal.reason instanceof LockLost) throw this.signal.reason;
      if (await this.#release()) throw this.#lossError(KEY_CHANGED);
      return result;
    } finally {
      await this.#release();
    }
  }

  async release(): Promise<void> {
    await this.#release();
  }

  #release(): Promise<boolean> {
    this.#ended.abort(new DOMException(`lock ${this.key} was released`, 'AbortError'));
    const timeoutMs = Math.min(this.#context.timeoutMs, this.#ttlMs);
    const remove = (ifMatch: string) => this.#client.delete(this.key, { ifMatch, timeoutMs });
    this.#released ??= this.#writeIfOwned(remove, { timeoutMs }).then(
      // A key that expires during a slow release was not lost while it was in use.
      (deleted) => deleted === null && this.#msUntil(VALID_FOR) > 0,
      () => false,
    );
    return this.#released;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }

  /** Returns the time until this fraction of the TTL has passed since the last renewal. */
  #msUntil(fraction: number): number {
    const { monotonicMs, wallMs } = now(this.#context.clock);
    return fraction * this.#ttlMs - Math.max(monotonicMs - this.#renewed.monotonicMs, wallMs - this.#renewed.wallMs);
  }

  #lose(reason: string): void {
    this.#ended.abort(this.#lossError(reason));
  }

  #lossError(reason: string): LockLost {
    return new LockLost(`lock ${this.key} was lost: ${reason}`, { cause: this.#renewalError });
  }

  #watchExpiry(): void {
    if (!this.held) return;
    this.#expiry = this.#context.clock.after(Math.ceil(this.#msUntil(VALID_FOR)), () => this.#watchExpiry());
  }

  async #keepRenewing(): Promise<void> {
    const { clock, random } = this.#context;
    for (;;) {
      await sleep(clock, Math.max(this.#msUntil(RENEW_AFTER), backoffMs(2, random)), this.signal);
      if (this.held) await this.#renew();
    }
  }

  /** Never rejects. */
  async #renew(): Promise<void> {
    const sent = now(this.#context.clock);
    const timeoutMs = Math.min(this.#context.timeoutMs, RENEWAL_TIMEOUT * this.#ttlMs);
    const options = { timeoutMs, signal: this.signal };
    const put = (ifMatch: string) =>
      this.#client.put(this.key, this.value, asJson({ ...options, ifMatch, ttl: this.#ttlMs }));
    try {
      const stored = await this.#writeIfOwned(put, options);
      this.#renewalError = undefined;
      if (stored === null) return this.#lose(KEY_CHANGED);
      this.#revision = stored.revision;
      this.#renewed = sent;
    } catch (error) {
      this.#renewalError = error;
    }
  }

  /** Runs a write that is conditional on the latest revision. Returns null if the key is no longer this lock's. */
  async #writeIfOwned<T>(write: (revision: string) => Promise<T>, options: CallOptions): Promise<T | null> {
    for (;;) {
      // In another cluster, the revision can belong to another holder.
      if (this.#moved.aborted) return null;
      try {
        return await write(this.#revision);
      } catch (error) {
        if (!hasCode(error, 'precondition_failed')) throw error;
      }
      // A renewal whose response was lost changes the revision too.
      const current = await this.#client.get(this.key, options);
      if (current?.value.toString() !== this.value) return null;
      this.#revision = current.revision;
    }
  }
}
