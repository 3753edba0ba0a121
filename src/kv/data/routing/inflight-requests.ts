/**
 * The router's in-flight operations: an unordered array with constant-time insertion and removal.
 *
 * A `Set` is costly under this much churn. V8 replaces a hash table as it fills with holes, and each old table points
 * to its successor. Once one is promoted to the old generation, it keeps all later tables and their requests alive
 * until a major GC (measured: a quarter of all request allocations).
 */
import type { Operation } from './operation.ts';

export class InflightRequests {
  readonly #operations: Operation[] = [];

  get size(): number {
    return this.#operations.length;
  }

  add(operation: Operation): void {
    if (operation.position >= 0) throw new Error('invariant: operation added twice');
    operation.position = this.#operations.length;
    this.#operations.push(operation);
  }

  /** Returns false if the operation is not present. */
  delete(operation: Operation): boolean {
    const { position } = operation;
    if (position < 0) return false;
    operation.position = -1;
    const last = this.#operations.pop()!;
    if (last !== operation) {
      last.position = position;
      this.#operations[position] = last;
    }
    return true;
  }

  /** Returns a copy, so operations can be added and deleted during iteration. */
  all(): readonly Operation[] {
    return this.#operations.slice();
  }

  clear(): void {
    for (const operation of this.#operations) operation.position = -1;
    this.#operations.length = 0;
  }
}
