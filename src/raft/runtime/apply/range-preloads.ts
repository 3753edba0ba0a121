/**
 * Reads ranges ahead of the entries that need them. Loading each only when its entry is due would make the replica wait
 * for another thread once per entry.
 */
import type { EngineRange, EngineRow, EngineSnapshot, PreloadedRange } from '../../ports.ts';
import { nameOf } from '../../sorted-rows.ts';

/** Every write is compared with all preloaded ranges. Together, the two limits also bound their memory. */
const MAX_RANGES = 512;
const MAX_KEPT_BYTES = 32 * 1024;

interface Preload extends PreloadedRange {
  readonly from: string;
  readonly to: string;
  rows: readonly EngineRow[] | null;
  loading: Promise<void> | null;
}

export class RangePreloads {
  readonly #current = new Set<Preload>();

  /** Returns null if too many ranges are preloaded. `open` returns a snapshot of the range as it is now. */
  start(range: EngineRange, open: () => EngineSnapshot): PreloadedRange | null {
    if (this.#current.size >= MAX_RANGES) return null;
    const release = (): void => {
      this.#current.delete(preload);
      preload.rows = preload.loading = null;
    };
    const keep = (rows: readonly EngineRow[]): void => {
      const bytes = rows.reduce((sum, { key, value }) => sum + key.length + value.length, 0);
      if (bytes > MAX_KEPT_BYTES || !this.#current.has(preload)) return release();
      preload.rows = rows;
      preload.loading = null;
    };
    const snapshot = open();
    // A failure is reported when the entry reads the range itself.
    const loading = snapshot.range(range).then(keep, release);
    loading.then(() => snapshot.close()).catch(() => {});
    const preload: Preload = { from: nameOf(range.gte), to: nameOf(range.lt), rows: null, loading, release };
    this.#current.add(preload);
    return preload;
  }

  /** Must be called for every write. */
  written(key: Uint8Array): void {
    if (this.#current.size === 0) return;
    const name = nameOf(key);
    for (const preload of this.#current) if (name >= preload.from && name < preload.to) preload.release();
  }
}
