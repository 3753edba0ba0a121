/** Remembers the keys that other writers compete for, so that the next step reserves them instead of failing first. */
import type { Bytes } from '../protocol/reply.js';

const HOT_MS = 1_000;
const MAX_KEYS = 4_096;

export class HotKeys {
  readonly #monotonicMs: () => number;
  /** In the order of these times. */
  readonly #untilMs = new Map<Bytes, number>();

  constructor(monotonicMs: () => number) {
    this.#monotonicMs = monotonicMs;
  }

  add(names: readonly Bytes[]): void {
    const untilMs = this.#monotonicMs() + HOT_MS;
    for (const name of names) {
      this.#untilMs.delete(name);
      this.#untilMs.set(name, untilMs);
    }
  }

  includesAny(names: readonly Bytes[]): boolean {
    const nowMs = this.#monotonicMs();
    for (const [name, untilMs] of this.#untilMs) {
      if (untilMs > nowMs && this.#untilMs.size <= MAX_KEYS) break;
      this.#untilMs.delete(name);
    }
    return names.some((name) => this.#untilMs.has(name));
  }
}
