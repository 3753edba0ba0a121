/**
 * Per-peer timeout for forwarded reads, extended after a slow response. With a fixed timeout, large values on a slow
 * link would be requested again and again until the link carried only duplicates.
 */
import type { NodeId } from '../../../raft/index.ts';

/** How long a slow response extends the timeout. */
const WINDOW_MS = 10_000;

interface SlowResponse {
  readonly latencyMs: number;
  readonly untilMs: number;
}

export class AdaptiveTimeout {
  readonly #baseMs: number;
  readonly #slow = new Map<NodeId, SlowResponse>();

  constructor(baseMs: number) {
    this.#baseMs = baseMs;
  }

  record(node: NodeId, latencyMs: number, nowMs: number): void {
    if (latencyMs * 2 <= this.#baseMs) return;
    const previous = this.#slow.get(node);
    if (previous !== undefined && previous.untilMs > nowMs && previous.latencyMs > latencyMs) return;
    this.#slow.set(node, { latencyMs, untilMs: nowMs + WINDOW_MS });
  }

  /** Returns how long to wait before retrying. An extension leaves half of the remaining time for the retry. */
  timeoutMs(node: NodeId, nowMs: number, deadlineMs: number): number {
    const slow = this.#slow.get(node);
    if (slow === undefined || slow.untilMs <= nowMs) return this.#baseMs;
    return Math.max(this.#baseMs, Math.min(2 * slow.latencyMs, (deadlineMs - nowMs) / 2));
  }
}
