/**
 * Finds the requests whose clients gave up while this process was paused. A timeout starts only when the node reads the
 * request, so such a write would otherwise run, and could undo what its client has since done through another node.
 */
import type { Socket } from 'node:net';
import { setImmediate } from 'node:timers/promises';

const MIN_PAUSE_MS = 500;
/**
 * How long the checks go on after the pause, and after each abandoned request. Node.js accepts one connection per turn
 * of the event loop, so working through those that have queued up can take any time.
 */
const BACKLOG_MS = 500;

export class PauseGuard {
  readonly #maxMessageAgeMs: () => number;
  /** 0 while the guard is not active. */
  #untilMs = 0;

  constructor(maxMessageAgeMs: () => number) {
    this.#maxMessageAgeMs = maxMessageAgeMs;
  }

  /** True if a request that is read now must pass `isAbandoned`. */
  isActive(): boolean {
    if (this.#maxMessageAgeMs() > MIN_PAUSE_MS) this.#untilMs = performance.now() + BACKLOG_MS;
    else if (this.#untilMs > 0 && performance.now() > this.#untilMs) this.#untilMs = 0;
    return this.#untilMs > 0;
  }

  /** Resolves to true if the client has closed the connection right behind its request. */
  async isAbandoned(socket: Socket): Promise<boolean> {
    // The end of the input is read in the next turn of the event loop.
    await setImmediate();
    await setImmediate();
    if (!socket.readableEnded && !socket.destroyed) return false;
    this.#untilMs = performance.now() + BACKLOG_MS;
    return true;
  }
}
