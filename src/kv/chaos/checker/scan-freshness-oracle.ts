/**
 * Detects stale scans, such as those served by a deposed leader or a former slot owner. A scan is not a snapshot, but
 * must show each key as it was at some instant during the scan.
 */
import { type Contradiction, describeRequest, type Operation } from './history.ts';
import type { Scan } from './list-oracle.ts';

/** Returns the first stale key of each scan that has one. Every put in `operations` must have a unique value. */
export function checkScanFreshness<S extends Scan>(
  scans: readonly S[],
  operations: readonly Operation[],
): (Contradiction & { readonly scan: S })[] {
  // Include keys that were never written.
  const keys = new Map<string, KeyHistory>();
  for (const { items } of scans) for (const { key } of items) if (!keys.has(key)) keys.set(key, new KeyHistory());
  for (const operation of operations) {
    if (!MAY_WRITE.has(operation.outcome.kind)) continue;
    keys.getOrInsertComputed(operation.key, () => new KeyHistory()).writes.push(operation);
  }
  return [...scans]
    .sort((a, b) => a.call - b.call)
    .flatMap((scan) => {
      const shown = new Map(scan.items.map(({ key, value }) => [key, value]));
      for (const [key, history] of keys) {
        const value = shown.get(key) ?? null;
        const evidence = history.contradicts(scan, value);
        if (evidence === null || (value === null && scan.outcome === 'failed')) continue;
        const after = evidence[0] === undefined ? 'no write at all' : describeRequest(evidence[0]);
        const seen = value === null ? 'does not appear' : `holds ${value}`;
        return [{ message: `in a list, ${key} ${seen}, after ${after}`, evidence, scan }];
      }
      return [];
    });
}

const MAY_WRITE: ReadonlySet<string> = new Set(['stored', 'deleted', 'unknown']);

const revisionOf = ({ outcome }: Operation): number => ('revision' in outcome ? (outcome.revision ?? 0) : 0);

/** The value after the write; null if the key is absent. */
const valueAfter = (write: Operation | null): string | null => write?.value ?? null;

class KeyHistory {
  /** In call order. */
  readonly writes: Operation[] = [];
  #next = 0;
  /** The highest-revision write acknowledged before the latest scan began. */
  #settled: Operation | null = null;
  /** Writes that may take effect during the scan or later. */
  #open: Operation[] = [];

  /** Returns the write that contradicts `value`, none if there was no write, or null if it is valid. Pass scans in call order. */
  contradicts({ call, return: end }: Scan, value: string | null): Operation[] | null {
    for (; this.#next < this.writes.length && this.writes[this.#next]!.call <= end; this.#next++)
      this.#open.push(this.writes[this.#next]!);
    this.#open = this.#open.filter((write) => {
      if (write.return === null || write.return >= call) return true;
      if (this.#settled === null || revisionOf(write) > revisionOf(this.#settled)) this.#settled = write;
      return false;
    });
    if (valueAfter(this.#settled) === value) return null;
    if (this.#open.some((write) => write.call <= end && valueAfter(write) === value)) return null;
    return this.#settled === null ? [] : [this.#settled];
  }
}
