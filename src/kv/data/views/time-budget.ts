/** Limits each client to a share of the time for some costly work, by making it wait after it has used more. */
import type { Clock } from '../../../raft/index.ts';

/** How much work a client that has been idle may do without a wait. */
const BURST_MS = 250;
/** No debt makes a client wait longer, so that a request with the default timeout gets its turn. */
const MAX_WAIT_MS = 4_000;
const PRUNED_FROM = 1_024;

interface Account {
  /** When the client's work is paid for. It lies in the past while the client has credit. */
  readonly freeAtMs: number;
  /** The end of the latest period that was charged. */
  readonly chargedUntilMs: number;
}

export class TimeBudget {
  readonly #clock: Clock;
  readonly #share: () => number;
  readonly #accounts = new Map<string, Account>();

  constructor(clock: Clock, share: () => number) {
    this.#clock = clock;
    this.#share = share;
  }

  /** Returns how long the client must wait before its next work. */
  waitMs(client: string): number {
    return Math.max(0, (this.#accounts.get(client)?.freeAtMs ?? 0) - this.#clock.monotonicMs());
  }

  charge(client: string, costMs: number): void {
    const nowMs = this.#clock.monotonicMs();
    const share = this.#share();
    const idleMs = nowMs - BURST_MS / share;
    if (this.#accounts.size >= PRUNED_FROM)
      for (const [each, { freeAtMs }] of this.#accounts) if (freeAtMs <= idleMs) this.#accounts.delete(each);
    const fromMs = Math.max(idleMs, this.#accounts.get(client)?.freeAtMs ?? idleMs);
    const freeAtMs = Math.min(nowMs + MAX_WAIT_MS, fromMs + costMs / share);
    this.#accounts.set(client, { freeAtMs, chargedUntilMs: nowMs });
  }

  /** Charges the time from `sinceMs` until now. Periods that overlap count once. */
  chargeSince(client: string, sinceMs: number): void {
    const fromMs = Math.max(sinceMs, this.#accounts.get(client)?.chargedUntilMs ?? sinceMs);
    this.charge(client, this.#clock.monotonicMs() - fromMs);
  }
}
