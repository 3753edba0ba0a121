/**
 * Memory budget for the extra log entries that leaders retain while followers receive snapshots. It is node-wide
 * because many groups send snapshots at once after a failure.
 */
export class LogReserve {
  readonly #limitBytes: number;
  readonly #taken = new Map<object, number>();
  #sumBytes = 0;

  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes;
  }

  /** Sets the holder's total reservation. Returns false and changes nothing if that would exceed the budget. */
  take(holder: object, bytes: number): boolean {
    const sum = this.#sumBytes - (this.#taken.get(holder) ?? 0) + bytes;
    if (sum > this.#limitBytes) return false;
    this.#sumBytes = sum;
    this.#taken.set(holder, bytes);
    return true;
  }

  release(holder: object): void {
    const bytes = this.#taken.get(holder);
    if (bytes === undefined) return;
    this.#sumBytes -= bytes;
    this.#taken.delete(holder);
  }
}
