/**
 * The router's in-flight operations: an unordered array with constant-time insertion and removal.
 *
 * A `Set` is costly under this much churn. V8 replaces a hash table as it fills with holes, and each old table points
 * to its successor. Once one is promoted to the old generation, it keeps all later tables and their requests alive
 * until a major GC (measured: a quarter of all request allocations).
 */
import type { Operation } from './operation.js';

export class InflightRequests {
  readonly #places: Operation[] = [];

  get size(): number {
    return this.#places.length;
  }

  add(operation: Operation): void {
    if (operation.place >= 0) throw new Error('invariant: operation added twice');
    operation.place = this.#places.length;
    this.#places.push(operation);
  }

  /** Returns false if the operation is not present. */
  delete(operation: Operation): boolean {
    const { place } = operation;
    if (place < 0) return false;
    operation.place = -1;
    const last = this.#places.pop()!;
    if (last !== operation) {
      last.place = place;
      this.#places[place] = last;
    }
    return true;
  }

  /** Returns a copy, so operations can be added and deleted during iteration. */
  all(): readonly Operation[] {
    return this.#places.slice();
  }

  clear(): void {
    for (const operation of this.#places) operation.place = -1;
    this.#places.length = 0;
  }
}
