/**
 * Detects stale scans, such as those served by a deposed leader or a former slot owner. A scan is not a snapshot, but
 * must show each key as it was at some instant during the scan.
 */
import { describeOperation, type Operation } from '../../../src/kv/chaos/checker/history.js';
import type { Scan } from './list-oracle.js';

const MAX_SHOWN = 5;

/** Every put in `operations` must have a unique value. */
export function checkScanFreshness(scans: readonly Scan[], operations: readonly Operation[]): readonly string[] {
  // Include keys that were never written.
  const keys = new Map(scans.flatMap(({ items }) => items.map(({ key }) => [key, new KeyHistory()])));
  for (const operation of operations) {
    if (!MAY_WRITE.has(operation.outcome.kind)) continue;
    const known = keys.get(operation.key) ?? new KeyHistory();
    keys.set(operation.key, known);
    known.writes.push(operation);
  }
  return [...scans]
    .sort((a, b) => a.call - b.call)
    .flatMap((scan) => {
      const shown = new Map(scan.items.map(({ key, value }) => [key, value]));
      const problems = [...keys].flatMap(([key, history]) => {
        const value = shown.get(key) ?? null;
        const reason = history.contradicts(scan, value);
        if (reason === null || (value === null && scan.outcome === 'failed')) return [];
        return [`${value === null ? `${key} does not appear` : `${key} holds ${value}`}, after ${reason}`];
      });
      if (problems.length === 0) return [];
      const { client, prefix, call, return: end } = scan;
      const more = problems.length > MAX_SHOWN ? [`${problems.length - MAX_SHOWN} more`] : [];
      return [[`${client} list ${prefix} [${call}, ${end}]:`, ...problems.slice(0, MAX_SHOWN), ...more].join('\n  ')];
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

  /** Describes the write that contradicts `value`, or returns null. Pass scans in call order. */
  contradicts({ call, return: end }: Scan, value: string | null): string | null {
    for (; this.#next < this.writes.length && this.writes[this.#next]!.call <= end; this.#next++)
      this.#open.push(this.writes[this.#next]!);
    this.#open = this.#open.filter((write) => {
      if (write.return === null || write.return >= call) return true;
      if (this.#settled === null || revisionOf(write) > revisionOf(this.#settled)) this.#settled = write;
      return false;
    });
    if (valueAfter(this.#settled) === value) return null;
    if (this.#open.some((write) => write.call <= end && valueAfter(write) === value)) return null;
    return this.#settled === null ? 'no write at all' : describeOperation(this.#settled);
  }
}
