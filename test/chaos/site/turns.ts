/** FIFO mutex. Keeps a node from being removed while a fault is changing its files or links. */
export class Turns {
  #last: Promise<unknown> = Promise.resolve();

  take<T>(work: () => Promise<T>): Promise<T> {
    const turn = this.#last.then(work);
    // A failure must not affect the next task.
    this.#last = turn.catch(() => undefined);
    return turn;
  }
}
