/** A bounded set of key names, which drops each name a fixed time after it was last added. */
import type { Bytes } from '../protocol/reply.ts';

const DEFAULT_KEEP_MS = 1_000;
const MAX_KEYS = 4_096;

export class RecentKeys {
  readonly #monotonicMs: () => number;
  readonly #keepMs: number;
  /** The monotonic time until which each key is kept, earliest first. */
  readonly #untilMs = new Map<Bytes, number>();

  constructor(monotonicMs: () => number, keepMs = DEFAULT_KEEP_MS) {
    this.#keepMs = keepMs;
    this.#monotonicMs = monotonicMs;
  }

  add(names: readonly Bytes[]): void {
    this.#prune();
    const untilMs = this.#monotonicMs() + this.#keepMs;
    for (const name of names) {
      this.#untilMs.delete(name);
      this.#untilMs.set(name, untilMs);
    }
  }

  includesAny(names: readonly Bytes[]): boolean {
    this.#prune();
    return names.some((name) => this.#untilMs.has(name));
  }

  #prune(): void {
    const nowMs = this.#monotonicMs();
    for (const [name, untilMs] of this.#untilMs) {
      if (untilMs > nowMs && this.#untilMs.size <= MAX_KEYS) break;
      this.#untilMs.delete(name);
    }
  }
}
