/**
 * What the transport reports again and again (a refused peer dials every second, for days) is let through once a minute.
 */
import type { TransportEvent } from '../../raft/index.js';

const AGAIN_MS = 60_000;
/** Reasons may hold what a peer sent: however many differ, memory stays bounded. */
const REMEMBERED_MAX = 1_000;

/** The ports of a peer's connections differ each time; what matters is who, and why. */
export class QuietEvents {
  readonly #nowMs: () => number;
  readonly #saidMs = new Map<string, number>();

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs;
  }

  /** True: this is new, or it was last let through more than a minute ago. */
  passes({ name, node, reason }: TransportEvent): boolean {
    const what = `${name} ${node} ${reason}`;
    const now = this.#nowMs();
    const saidMs = this.#saidMs.get(what);
    if (saidMs !== undefined && now - saidMs < AGAIN_MS) return false;
    this.#saidMs.delete(what);
    if (this.#saidMs.size >= REMEMBERED_MAX) this.#saidMs.delete(this.#saidMs.keys().next().value ?? '');
    this.#saidMs.set(what, now);
    return true;
  }
}
