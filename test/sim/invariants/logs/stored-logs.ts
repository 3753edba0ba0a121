/**
 * Checks the records that replicas store for logs: a counter with a stamp only rises and is never removed, and an entry
 * with a stamp is written once. Restores and mirrors may break both rules, but they run on a second cluster.
 */
import type { KvRecord } from '../../../../src/kv/storage/store/index.ts';

type Written = Pick<KvRecord, 'value' | 'stamp'>;

export class StoredLogs {
  readonly #counters = new Map<string, bigint>();
  /** Includes the deleted entries, whose positions must not be used again. */
  readonly #entries = new Set<string>();

  /**
   * Takes each committed change once. Returns the violation, or null.
   * @param record null for a removal
   */
  changed(key: string, record: Written | null): string | null {
    const last = this.#counters.get(key);
    if (record === null) return last === undefined ? null : `the counter ${key} was removed at ${last}`;
    if (this.#entries.has(key)) return `the entry ${key} was written again`;
    if (record.stamp?.isCounter) {
      const position = BigInt(String(record.value));
      this.#counters.set(key, position);
      return position > (last ?? -1n) ? null : `the counter ${key} went from ${last} to ${position}`;
    }
    if (record.stamp !== undefined) this.#entries.add(key);
    return last === undefined ? null : `the counter ${key} was overwritten at ${last}`;
  }
}
