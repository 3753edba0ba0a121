/**
 * Checks the values of one counter. Each increment adds its own power of 4, so the digits of a value show which
 * increments it contains and whether any was applied twice.
 */
export class CounterLedger {
  #next = 1n;
  /** The increments that were sent and not rejected. */
  #possible = 0n;
  /** The increments contained in any value so far. */
  #seen = 0n;

  /** True once few amounts remain within 64 bits. */
  get exhausted(): boolean {
    return this.#next > 4n ** 24n;
  }

  /** Returns the amount of a new increment. */
  issue(): bigint {
    const amount = this.#next;
    this.#next *= 4n;
    this.#possible |= amount;
    return amount;
  }

  /** Records that an increment was reported as not applied. */
  rejected(amount: bigint): void {
    this.#possible &= ~amount;
  }

  /** Records the next value that the client saw, by adding `amount` or reading. Returns the violation, or null. */
  observed(value: bigint, amount = 0n): string | null {
    const required = this.#seen | amount;
    this.#seen = value;
    if ((value & ~this.#possible) !== 0n) return `${value.toString(4)} holds a repeated or rejected increment`;
    return (required & ~value) === 0n ? null : `${value.toString(4)} lacks increments of ${required.toString(4)}`;
  }
}
