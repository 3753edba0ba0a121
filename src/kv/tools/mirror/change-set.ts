/** The changes that a mirror applies in one transaction. */
import { MAX_NARROW_TXN_KEYS } from '../../api/limits/cluster-limits.js';
import type { ClientClock } from '../../client/index.js';
import type { Item } from '../import/bulk-writer.js';

/** The new state of a key. A null value deletes it. */
export type Change = Item | { readonly key: Buffer; readonly value: null };

/**
 * A key with a lease is not mirrored, and counts as absent. Without the lease it would be permanent, and with a TTL it
 * would expire while the original lives, because renewals cause no events.
 */
export const isLeased = ({ lease }: { readonly lease?: string }): boolean => lease !== undefined;

/** One key of the transaction is the checkpoint. A wide one would be rejected if the values it replaces are large. */
const MAX_KEYS = MAX_NARROW_TXN_KEYS - 1;
/** Leaves room for one more value of 2 MiB in a request of 4 MiB, in base64. */
const FULL_BYTES = 512 * 1024;

/** Keeps only the last change of each key. */
export class ChangeSet {
  readonly #clock: ClientClock;
  readonly #byKey = new Map<string, { readonly change: Change; readonly addedMs: number }>();
  #bytes = 0;

  constructor(clock: ClientClock) {
    this.#clock = clock;
  }

  get size(): number {
    return this.#byKey.size;
  }

  get isFull(): boolean {
    return this.size >= MAX_KEYS || this.#bytes >= FULL_BYTES;
  }

  add(change: Change): void {
    this.#byKey.set(change.key.toString('latin1'), { change, addedMs: this.#clock.monotonicMs() });
    this.#bytes += change.key.length + (change.value?.length ?? 0);
  }

  /**
   * Deducts from each TTL the time that its change has waited here. Sending a time of expiry instead would make keys
   * expire early if the clocks of the two clusters differ.
   */
  *[Symbol.iterator](): Iterator<Change> {
    for (const { change, addedMs } of this.#byKey.values()) {
      const waitedMs = Math.floor(this.#clock.monotonicMs() - addedMs);
      if (change.value === null || change.expiresInMs === null) yield change;
      else yield { ...change, expiresInMs: Math.max(1, change.expiresInMs - waitedMs) };
    }
  }
}
