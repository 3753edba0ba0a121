/**
 * Limits the bytes that one client uploads at once. An application may start thousands of large writes together. Sent
 * at once, most would be uploaded only to be rejected, and their retries would look like a lasting overload to the nodes.
 */
import { onAbort } from '../abort.ts';
import type { ClientClock, ClientTimer } from '../system-ports.ts';

/** Enough to keep a cluster busy, also from another continent, and less than a node queues for one client. */
const WINDOW_BYTES = 8 * 1024 * 1024;
/** Smaller requests never wait, so that a burst does not delay the renewal of a lease. */
export const MAX_UNCOUNTED_BYTES = 8 * 1024;
/** While uploads wait, the window is emptied at this interval. Those for an unavailable shard would otherwise fill it. */
const RESET_MS = 1_000;

/** Ends an upload's use of the window. */
export type Leave = () => void;

export class UploadWindow {
  readonly #clock: ClientClock;
  /** In the order of arrival. Each belongs to a pending call, and is removed when that gives up. */
  readonly #waiting = new Set<() => void>();
  #used = { bytes: 0 };
  #reset: ClientTimer | null = null;

  constructor(clock: ClientClock) {
    this.#clock = clock;
  }

  /** Returns null if the window is full. It is then full for every size, so nobody overtakes a waiting upload. */
  tryEnter(bytes: number): Leave | null {
    const used = this.#used;
    if (used.bytes >= WINDOW_BYTES) return null;
    used.bytes += bytes;
    return () => {
      used.bytes -= bytes;
      this.#admit();
    };
  }

  /** Waits for room after `tryEnter` has failed. Resolves with null if `giveUp` aborts first. */
  enter(bytes: number, giveUp: AbortSignal): Promise<Leave | null> {
    return new Promise((resolve) => {
      const admit = (): void => resolve(this.tryEnter(bytes));
      this.#waiting.add(admit);
      onAbort(giveUp, () => {
        this.#waiting.delete(admit);
        resolve(null);
        this.#admit();
      });
      this.#admit();
    });
  }

  #admit(): void {
    for (const admit of this.#waiting) {
      if (this.#used.bytes >= WINDOW_BYTES) break;
      this.#waiting.delete(admit);
      admit();
    }
    if (this.#waiting.size === 0) {
      this.#reset?.cancel();
      this.#reset = null;
      return;
    }
    this.#reset ??= this.#clock.after(RESET_MS, () => {
      this.#reset = null;
      this.#used = { bytes: 0 };
      this.#admit();
    });
  }
}
