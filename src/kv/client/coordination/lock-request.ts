/** Acquires a lock with put-if-absent. A waiter watches the key and tries again when it is gone, without fairness. */
import { abortable, childController, ignore, sleep } from '../abort.js';
import {
  CALL_OPTIONS,
  checkedKey,
  checkOptions,
  DURATION,
  type Duration,
  type KeyInput,
  NUMBER,
  type OptionTypes,
  STRING,
  ttlMsOf,
} from '../arguments.js';
import { backoffMs } from '../calls/backoff.js';
import type { ClientContext } from '../context.js';
import { clientError, hasCode, isTransient, LockTimeout } from '../errors.js';
import { asJson } from '../keys/json.js';
import type { KeyClient } from '../keys/key-client.js';
import { HeldLock, now } from './lock.js';
import { Watch } from './watch.js';

export interface LockOptions {
  /** How long the lock outlives a holder that has crashed: 1 s to 24 days. Default 15 s. */
  readonly ttl?: Duration | undefined;
  /** Describes the holder to anyone who reads the key. */
  readonly holder?: string | undefined;
  /** How long to wait for a lock that is taken, up to 24 days. Default: without limit. */
  readonly waitMs?: number | undefined;
  /** Cancels the acquisition. Has no effect once the lock is held. */
  readonly signal?: AbortSignal | undefined;
}

/** The JSON value of a lock's key. */
export interface LockValue {
  readonly id: string;
  readonly holder: string;
}

export const LOCK_OPTIONS: OptionTypes<LockOptions> = {
  ttl: DURATION,
  holder: STRING,
  waitMs: NUMBER,
  signal: CALL_OPTIONS.signal,
};
const TTL_MS = { min: 1_000, default: 15_000 } as const;
/** Timers overflow at 2^31 ms. */
const TIMER_MS_MAX = 24 * 86_400_000;

export class LockRequest {
  readonly #context: ClientContext;
  readonly #client: KeyClient;
  readonly #key: Buffer;
  readonly #options: LockOptions;
  readonly #ttlMs: number;

  constructor(context: ClientContext, client: KeyClient, name: KeyInput, options: LockOptions) {
    checkOptions(options, LOCK_OPTIONS);
    const { ttl = TTL_MS.default, waitMs = 0 } = options;
    this.#context = context;
    this.#client = client;
    this.#key = checkedKey(name, 'name');
    this.#options = options;
    this.#ttlMs = ttlMsOf(ttl);
    if (this.#ttlMs < TTL_MS.min || this.#ttlMs > TIMER_MS_MAX)
      throw clientError('invalid_argument', `the ttl of a lock must be from 1s to 24d, not ${this.#ttlMs}ms`);
    if (!(waitMs >= 0 && waitMs <= TIMER_MS_MAX)) throw new RangeError(`waitMs: must be from 0 to ${TIMER_MS_MAX}`);
  }

  /** Returns null if the lock is taken. */
  async tryOnce(signal = this.#options.signal): Promise<HeldLock | null> {
    signal?.throwIfAborted();
    this.#context.closed.throwIfAborted();
    const attempt = this.#attempt();
    try {
      return await abortable(attempt, signal);
    } catch (error) {
      // The write is not cancelled, so that a lock that it acquires can be released instead of expiring.
      attempt.then((lock) => lock?.release(), ignore);
      throw error;
    }
  }

  /** Only the first attempt reports an unavailable cluster. A waiter outlasts outages. */
  async acquire(): Promise<HeldLock> {
    const { clock, closed } = this.#context;
    const { waitMs, signal } = this.#options;
    const stop = childController(signal, closed);
    const timeOut = () => stop.abort(new LockTimeout(`lock ${this.#key} was not acquired within ${waitMs} ms`));
    const timer = waitMs === undefined ? undefined : clock.after(waitMs, timeOut);
    try {
      return (await this.tryOnce()) ?? (await this.#wait(stop.signal));
    } finally {
      timer?.cancel();
      stop.abort();
    }
  }

  async #wait(signal: AbortSignal): Promise<HeldLock> {
    const { clock, random } = this.#context;
    for (let failures = 0; ; ) {
      try {
        await this.#untilFree(signal);
        const lock = await this.tryOnce(signal);
        if (lock !== null) return lock;
      } catch (error) {
        if (!isTransient(error)) throw error;
        await sleep(clock, backoffMs(failures++, random), signal);
      }
    }
  }

  async #untilFree(signal: AbortSignal): Promise<void> {
    const watch = new Watch(this.#context, this.#client, { key: this.#key, initial: true, signal });
    let taken = false;
    for await (const { type } of watch.events()) {
      if (type === 'put') taken = true;
      else if (type !== 'synced' || !taken) return;
    }
  }

  async #attempt(): Promise<HeldLock | null> {
    const [key, ttlMs] = [this.#key, this.#ttlMs];
    const value = JSON.stringify({ id: this.#context.newId(), holder: this.#options.holder ?? '' } satisfies LockValue);
    const sent = now(this.#context.clock);
    try {
      const { revision } = await this.#client.put(key, value, asJson({ ifNoneMatch: '*' as const, ttl: ttlMs }));
      const lock = new HeldLock(this.#context, this.#client, { key, value, ttlMs, revision, sent });
      if (await lock.start()) return lock;
      await lock.release();
    } catch (error) {
      if (!hasCode(error, 'precondition_failed')) throw error;
    }
    return null;
  }
}
