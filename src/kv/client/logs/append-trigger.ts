/**
 * Tells the follower of a log when to read again. A quiet log is watched. A busy log is polled instead, because its
 * watch would send an event for every entry that the follower lists anyway.
 */
import { Signal } from '../../api/signal.ts';
import { abortable, sleep } from '../abort.ts';
import type { ClientContext } from '../context.ts';
import { Watch } from '../coordination/watch.ts';
import { isTransient } from '../errors.ts';
import type { KeyClient } from '../keys/key-client.ts';
import type { CallOptions } from '../types.ts';

/** Rounds begin at least this far apart, so that the entries of a busy log share pages. */
const ROUND_MS = { quiet: 10, busy: 30 } as const;
/** The watch is closed when one round has had this many events. That also applies while a slow consumer holds it up. */
const BUSY_EVENTS = 16;
/** The watch is opened when the log has not grown for this long. */
const QUIET_MS = 100;

export class AppendTrigger {
  readonly #context: ClientContext;
  readonly #client: KeyClient;
  readonly #log: Buffer;
  readonly #call: CallOptions;
  readonly #changed = new Signal();
  #isWatching = false;
  /** True from a burst of events until the log is quiet again. */
  #isBusy = false;
  /** The events since the round began. The end of the watch counts as one. */
  #events = 0;
  #roundMs = 0;
  #grownMs = 0;
  #failure: { readonly error: unknown } | null = null;

  /** @param call aborting its signal closes the watch */
  constructor(context: ClientContext, client: KeyClient, log: Buffer, call: CallOptions) {
    this.#context = context;
    this.#client = client;
    this.#log = log;
    this.#call = call;
  }

  /** Call this before reading the counter. Any append that the read misses then ends the wait of `nextRound`. */
  beginRound(): void {
    this.#events = 0;
    this.#roundMs = this.#context.clock.monotonicMs();
  }

  /**
   * Resolves when the log may have grown since `beginRound`.
   * @param hasGrown whether this round found the counter above that of the previous round
   * @throws QuorateError if the watch is rejected
   */
  async nextRound(hasGrown: boolean): Promise<void> {
    const { clock } = this.#context;
    const { signal } = this.#call;
    if (this.#failure !== null) throw this.#failure.error;
    if (hasGrown) this.#grownMs = clock.monotonicMs();
    else if (clock.monotonicMs() - this.#grownMs >= QUIET_MS) this.#isBusy = false;
    if (!this.#isBusy) {
      // A new watch begins with the event `synced`. The round that follows finds what was appended before it.
      if (!this.#isWatching) void this.#watch();
      if (this.#events === 0) await abortable(this.#changed.wait(), signal);
    }
    const delayMs = this.#roundMs + ROUND_MS[this.#isBusy ? 'busy' : 'quiet'] - clock.monotonicMs();
    if (delayMs > 0) await sleep(clock, delayMs, signal);
  }

  async #watch(): Promise<void> {
    const options = { ...this.#call, key: this.#log, progress: false };
    this.#isWatching = true;
    try {
      for await (const _ of new Watch(this.#context, this.#client, options, true).events()) {
        this.#isBusy = ++this.#events >= BUSY_EVENTS;
        if (this.#isBusy) break;
        this.#changed.notifyAll();
      }
    } catch (error) {
      // After a temporary failure, the next round waits for the end of the outage, and then opens another watch.
      if (!isTransient(error)) this.#failure = { error };
    } finally {
      this.#isWatching = false;
      this.#grownMs = this.#context.clock.monotonicMs();
      this.#events++;
      this.#changed.notifyAll();
    }
  }
}
