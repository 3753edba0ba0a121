/**
 * How long answers of other nodes take lately. A big value over a slow line takes longer than a read is usually waited for:
 * whoever asks again then has the line carry it twice, until it carries nothing but repetitions.
 */
import type { NodeId } from '../../raft/index.js';

/** So long after a slow answer the next one may be as slow. */
const REMEMBERED_MS = 10_000;

interface Slow {
  readonly tookMs: number;
  readonly untilMs: number;
}

export class AdaptiveTimeout {
  /** What is answered within half of this needs no patience beyond it. */
  readonly #usualMs: number;
  readonly #slow = new Map<NodeId, Slow>();

  constructor(usualMs: number) {
    this.#usualMs = usualMs;
  }

  record(node: NodeId, tookMs: number, nowMs: number): void {
    if (tookMs * 2 <= this.#usualMs) return;
    const known = this.#slow.get(node);
    if (known !== undefined && known.untilMs > nowMs && known.tookMs > tookMs) return;
    this.#slow.set(node, { tookMs, untilMs: nowMs + REMEMBERED_MS });
  }

  /** How long to wait for an answer before asking again, which there must be time for. */
  timeoutMs(node: NodeId, nowMs: number, deadlineMs: number): number {
    const slow = this.#slow.get(node);
    if (slow === undefined || slow.untilMs <= nowMs) return this.#usualMs;
    return Math.max(this.#usualMs, Math.min(2 * slow.tookMs, (deadlineMs - nowMs) / 2));
  }
}
