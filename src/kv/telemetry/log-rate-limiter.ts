/** Limits each distinct transport event to one log line a minute. A rejected peer may redial every second for days. */
import type { TransportEvent } from '../../raft/index.ts';

const INTERVAL_MS = 60_000;
/** Bounds memory use, since reasons can contain text sent by a peer. */
const MAX_TRACKED_EVENTS = 1_000;

export class LogRateLimiter {
  readonly #nowMs: () => number;
  readonly #lastLoggedMs = new Map<string, number>();

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs;
  }

  /** Returns true if the event should be logged. Ignores the address, whose port differs for each connection. */
  allow({ name, node, reason }: TransportEvent): boolean {
    const key = `${name} ${node} ${reason}`;
    const now = this.#nowMs();
    const lastMs = this.#lastLoggedMs.get(key);
    if (lastMs !== undefined && now - lastMs < INTERVAL_MS) return false;
    this.#lastLoggedMs.delete(key);
    if (this.#lastLoggedMs.size >= MAX_TRACKED_EVENTS)
      this.#lastLoggedMs.delete(this.#lastLoggedMs.keys().next().value ?? '');
    this.#lastLoggedMs.set(key, now);
    return true;
  }
}
