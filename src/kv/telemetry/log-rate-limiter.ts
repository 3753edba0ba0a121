/**
 * What the transport reports again and again (a refused peer dials every second, for days) is let through once a minute.
 */
import type { TransportEvent } from '../../raft/index.js';

const INTERVAL_MS = 60_000;
/** Reasons may hold what a peer sent: however many differ, memory stays bounded. */
const MAX_TRACKED_EVENTS = 1_000;

/** The ports of a peer's connections differ each time; what matters is who, and why. */
export class LogRateLimiter {
  readonly #nowMs: () => number;
  readonly #lastLoggedMs = new Map<string, number>();

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs;
  }

  /** True: this is new, or it was last let through more than a minute ago. */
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
