/**
 * Log entries that a node's leaders keep in memory for followers on their way back, beyond what every group may keep: one
 * bound for all groups of the node together, since after a failure many of them stream at once.
 */
export class LogReserve {
  readonly #limitBytes: number;
  readonly #taken = new Map<object, number>();
  #sumBytes = 0;

  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes;
  }

  /** `bytes` is all that the holder has then. False: there is not so much left, and it has what it had. */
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
