/**
 * Keeps asynchronous reads and writes from overlapping. Reads run concurrently. A write waits only for the reads
 * requested before it, and a read only for the write requested before it, so neither can starve the other. Work that
 * need not wait starts synchronously.
 */
export class ReadWriteLock {
  /** Includes the reads that are waiting. */
  readonly #reads = new Set<Promise<unknown>>();
  /** Resolves when the waiting or running write has ended. */
  #writeEnded: Promise<void> | null = null;

  read<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#writeEnded?.then(work) ?? work();
    const ended = (): void => void this.#reads.delete(result);
    this.#reads.add(result);
    result.then(ended, ended);
    return result;
  }

  /** The previous write must have ended. */
  write(work: () => Promise<void>): Promise<void> {
    if (this.#writeEnded !== null) throw new Error('invariant: a write began before the previous one ended');
    const result = this.#reads.size === 0 ? work() : Promise.allSettled(this.#reads).then(work);
    const ended = (): void => {
      this.#writeEnded = null;
    };
    this.#writeEnded = result.then(ended, ended);
    return result;
  }
}
