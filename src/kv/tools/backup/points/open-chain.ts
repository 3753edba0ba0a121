/** The chain that the next restore point extends. Tracks its size, and checks its files until it ends. */
import { childController, ignore, sleep } from '../../../client/abort.ts';
import { sumOf } from '../create-backup.ts';
import type { Chain } from './catalog.ts';
import { type CheckOptions, type Corruption, checkChain } from './chain-check.ts';
import { HOUR_MS, type StoredPoint } from './point-file.ts';

/** A chain ends after this many points, or once they take more space than both its base and `bytes`. */
const CHAIN_LIMITS = { points: 8_640, bytes: 64 * 1024 * 1024 };
/** The pause between two slow checks. */
const CHECK_PAUSE_INTERVALS = 10;
const RETRY_MS = 5_000;

export type ChainLimits = typeof CHAIN_LIMITS;
export type ChainSize = ReturnType<typeof sizeOf>;

export const sizeOf = ({ base, entries, storedBytes }: Chain) => ({
  baseOrder: entries[0]!.order,
  baseBytes: base?.storedBytes ?? 0,
  points: entries.length,
  storedBytes,
});

interface OpenChainOptions extends CheckOptions {
  /** Returns the name of the chain's newest point. */
  readonly headName: () => string;
  readonly onIntact: (wasTrusted: boolean) => Promise<void>;
  /** Must end the chain. */
  readonly onCorrupt: (corruption: Corruption) => Promise<void>;
  /** A background check could not be completed, and will be retried. */
  readonly onError: (error: unknown) => void;
}

export class OpenChain {
  size: ChainSize;
  /** False until the files that an earlier run has written are checked. */
  isTrusted: boolean;
  readonly #stop: AbortController;
  readonly #options: OpenChainOptions;

  constructor(size: ChainSize, isTrusted: boolean, options: OpenChainOptions) {
    this.size = size;
    this.isTrusted = isTrusted;
    this.#stop = childController(options.signal);
    this.#options = { ...options, signal: this.#stop.signal };
  }

  add(point: StoredPoint): void {
    this.size.points++;
    this.size.storedBytes += sumOf(point.files, ({ bytes }) => bytes);
  }

  /** True if the point of this order should become the base of a new chain. */
  isFullAt(order: number, keepMs: number, limits = CHAIN_LIMITS): boolean {
    const { baseOrder, baseBytes, points, storedBytes } = this.size;
    // Only whole chains can be deleted, so a chain must also end in time.
    return points > limits.points || storedBytes > Math.max(limits.bytes, baseBytes) || order - baseOrder >= keepMs / 2;
  }

  /** Ends the checks. */
  end(): void {
    this.#stop.abort();
  }

  /** Checks the files repeatedly, and calls `onPassed` after each check that passes. Resolves when the chain has ended. */
  async keepChecking(onPassed: () => void): Promise<void> {
    const { clock, intervalMs, signal, onError } = this.#options;
    while (!signal.aborted) {
      try {
        if (this.isTrusted) await sleep(clock, Math.min(HOUR_MS, CHECK_PAUSE_INTERVALS * intervalMs), signal);
        if (!(await this.check(this.isTrusted ? 'slow' : 'fast'))) return;
        onPassed();
      } catch (error) {
        if (!signal.aborted) onError(error);
        await sleep(clock, RETRY_MS, signal).catch(ignore);
      }
    }
  }

  /** Checks the files once. Resolves to false if the chain is corrupt or has ended for another reason. */
  async check(pace: 'fast' | 'slow'): Promise<boolean> {
    const { signal, headName, onIntact, onCorrupt } = this.#options;
    const corruption = await checkChain(this.#options, headName(), this.size.baseOrder, pace).catch((error: unknown) =>
      signal.aborted ? null : Promise.reject(error),
    );
    if (signal.aborted) return false;
    if (corruption !== null) {
      await onCorrupt(corruption);
      return false;
    }
    const wasTrusted = this.isTrusted;
    this.isTrusted = true;
    await onIntact(wasTrusted);
    return true;
  }
}
