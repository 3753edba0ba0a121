/** FIFO mutex. Keeps a node from being removed while a fault is changing its files or links. */
export class Mutex {
  #last: Promise<unknown> = Promise.resolve();

  run<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#last.then(work);
    // A failure must not affect the next task.
    this.#last = result.catch(() => undefined);
    return result;
  }
}
