/** The changes that a mirror applies in one transaction. */
import { TXN_NARROW_KEYS_MAX } from '../../api/cluster-limits.js';
import type { Item } from '../import/bulk-writer.js';

/** The new state of a key. A null value deletes it. */
export type Change = Item | { readonly key: Buffer; readonly value: null };

/** One key of the transaction is the checkpoint. A wide one would be rejected if the values it replaces are large. */
const KEYS_MAX = TXN_NARROW_KEYS_MAX - 1;
/** Leaves room for one more value of 2 MiB in a request of 4 MiB, in base64. */
const FULL_BYTES = 512 * 1024;

/** Keeps only the last change of each key. */
export class ChangeSet {
  readonly #byKey = new Map<string, Change>();
  #bytes = 0;

  get size(): number {
    return this.#byKey.size;
  }

  get isFull(): boolean {
    return this.size >= KEYS_MAX || this.#bytes >= FULL_BYTES;
  }

  add(change: Change): void {
    this.#byKey.set(change.key.toString('latin1'), change);
    this.#bytes += change.key.length + (change.value?.length ?? 0);
  }

  [Symbol.iterator](): Iterator<Change> {
    return this.#byKey.values();
  }
}
