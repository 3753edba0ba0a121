/** Charges the shard pages that one list has collected to its client's share of the node's memory. */
import type { Allowance, Reservation } from '../../api/limits/allowance.ts';

/** A page may end early at this size (docs/api.md). */
export const PAGE_BYTES = 4 * 1024 * 1024;
/** What a list requests from all shards together. Keys are spread unevenly, so it is more than a page. */
export const READ_BYTES = 2 * PAGE_BYTES;
/** The minimum limits the number of concurrent lists. The maximum has room for all shard pages and the result. */
const RESERVED_BYTES = { min: 128 * 1024, max: READ_BYTES + PAGE_BYTES } as const;

export class ListMemory {
  readonly #reservation: Reservation;
  /** Zero until memory has been reserved. */
  #reservedBytes = 0;

  constructor(allowance: Allowance) {
    this.#reservation = allowance.reservation('list');
  }

  /**
   * Waits for as much memory as the client's recent lists have needed, or for the maximum if the list is starting over.
   * Resolves to false if the memory does not become available in time.
   */
  reserve(maxWaitMs: number): Promise<boolean> {
    const minBytes = this.#reservedBytes === 0 ? RESERVED_BYTES.min : RESERVED_BYTES.max;
    // The size is a function because lists that finish during the wait can lower the estimate.
    return this.#reservation.reserve(() => {
      this.#reservedBytes = Math.max(minBytes, this.#reservation.recentBytes ?? RESERVED_BYTES.max);
      return this.#reservedBytes;
    }, maxWaitMs);
  }

  /** Why `reserve` has failed. */
  get rejection(): Reservation['rejection'] {
    return this.#reservation.rejection;
  }

  /** Grows the reservation to the maximum if `bytes` exceed it. Returns false if that much memory is not free. */
  tryFit(bytes: number): boolean {
    if (Math.min(bytes, RESERVED_BYTES.max) <= this.#reservedBytes) return true;
    this.#reservedBytes = RESERVED_BYTES.max;
    this.recordNeed(RESERVED_BYTES.max);
    return this.#reservation.trySet(RESERVED_BYTES.max);
  }

  /** Updates the estimate for the client's next lists. */
  recordNeed(bytes: number): void {
    this.#reservation.record(Math.min(RESERVED_BYTES.max, bytes));
  }

  release(): void {
    this.#reservation.set(0);
  }
}
