/**
 * Sends `TRYAGAIN` only where a client may act on it. go-redis resends a whole pipeline whose first reply is that error,
 * which would apply the later commands twice. So the reply is held until the pipeline has ended, and becomes an error
 * that no client retries if a later command takes effect. See docs/design/redis.md.
 */
import type { Command } from '../commands/definition.ts';
import { type Bytes, isError, isTryAgain, type Reply } from '../protocol/reply.ts';

/** A pipeline has ended once its client has sent nothing for this long. TCP resends a lost packet after about 200 ms. */
export const PIPELINE_GAP_MS = 250;
const MAX_HELD_MS = 2 * PIPELINE_GAP_MS;
const MAX_HELD_BYTES = 1_048_576;
const HARMLESS_WITHOUT_KEYS = /^(ping|echo|time|info|scan|keys|dbsize|(client|pubsub)\|.*)$/;

/** True if sending the command again does no harm. `command` is null for an unknown or queued command. */
function isRepeatable(command: Command | null, reply: Reply): boolean {
  if (command === null || HARMLESS_WITHOUT_KEYS.test(command.name)) return true;
  if (command.name === 'exec') return isError(reply) && reply.code !== 'outcome_unknown';
  return command.access === 'read' && command.family !== 'scripting';
}

interface Timer {
  cancel(): void;
}

export interface RetryGuardOptions {
  readonly clock: {
    after(delayMs: number, run: () => void): Timer;
    /** Runs `run` after pending I/O events. */
    soon(run: () => void): void;
  };
  readonly nowMs: () => number;
  /** True if all input so far has been answered. */
  readonly isIdle: () => boolean;
  readonly hasUnreachableShard: () => boolean;
  readonly queue: (bytes: Bytes) => void;
  readonly flush: () => void;
}

export class RetryGuard {
  /** The size of the held replies. */
  bytes = 0;
  readonly #options: RetryGuardOptions;
  /** A `TRYAGAIN` and the replies behind it. */
  readonly #held: { readonly encoded: Bytes; readonly isRetryable: boolean }[] = [];
  #heldSinceMs = 0;
  /** The first held reply reports a shard without a majority. */
  #isOutage = false;
  #inputMs = 0;
  #timer: Timer | null = null;

  constructor(options: RetryGuardOptions) {
    this.#options = options;
  }

  /** Queues or holds a reply. */
  send(encoded: Bytes, reply: Reply, command: Command | null): void {
    const isRetryable = isTryAgain(reply);
    if (this.bytes === 0) {
      if (!isRetryable) return this.#options.queue(encoded);
      this.#heldSinceMs = this.#options.nowMs();
      this.#isOutage = isError(reply) && reply.code === 'no_leader' && this.#options.hasUnreachableShard();
    }
    this.#held.push({ encoded, isRetryable });
    this.bytes += encoded.length;
    // While a shard is lost, most pipelines of a shared connection have such a reply. Each would delay healthy keys.
    const delaysRead = this.#isOutage && command?.access === 'read' && !isError(reply);
    if (this.bytes > MAX_HELD_BYTES || delaysRead || !(isRetryable || isRepeatable(command, reply)))
      this.#release('unsafe');
    else if (this.#timer === null) this.#checkAt(this.#inputMs + PIPELINE_GAP_MS);
  }

  onInput(nowMs: number): void {
    this.#inputMs = nowMs;
    // A connection that many callers share may never pause, and the results of their reads must not wait for that.
    if (this.bytes === 0 || this.#held.every(({ isRetryable }) => isRetryable)) return;
    this.#release('unsafe');
    this.#options.flush();
  }

  /** Queues the held replies. `resending` tells whether the client may send their commands again by itself. */
  #release(resending: 'safe' | 'unsafe'): void {
    this.#timer?.cancel();
    this.#timer = null;
    this.bytes = 0;
    for (const { encoded, isRetryable } of this.#held.splice(0)) {
      const mustChange = isRetryable && resending === 'unsafe';
      this.#options.queue(mustChange ? encoded.replace('TRYAGAIN', 'ERR not applied:') : encoded);
    }
  }

  #checkAt(atMs: number): void {
    const { clock, nowMs } = this.#options;
    this.#timer?.cancel();
    // After a process pause, timers run before the input that has arrived meanwhile is read. `soon` waits for that input.
    this.#timer = clock.after(Math.max(1, atMs - nowMs()), () => clock.soon(() => this.#check()));
  }

  #check(): void {
    if (this.bytes === 0) return;
    const nowMs = this.#options.nowMs();
    const hasEnded = this.#options.isIdle() && nowMs - this.#inputMs >= PIPELINE_GAP_MS;
    if (!hasEnded && nowMs - this.#heldSinceMs < MAX_HELD_MS) return this.#checkAt(nowMs + PIPELINE_GAP_MS / 10);
    this.#release(hasEnded ? 'safe' : 'unsafe');
    this.#options.flush();
  }
}
