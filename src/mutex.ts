const ignore = (): void => undefined;

/** Runs tasks one at a time, in the order of calls. A task that fails does not stop the next. */
export class Mutex {
  #last: Promise<void> = Promise.resolve();

  run<T>(task: () => T | Promise<T>): Promise<T> {
    const result = this.#last.then(task);
    // The result is discarded here, or it would stay in memory until the next task. For a snapshot that is a page of rows.
    this.#last = result.then(ignore, ignore);
    return result;
  }

  /** For work that is not one function. Resolves to the function that releases the mutex, which may be called twice. */
  acquire(): Promise<() => void> {
    const previous = this.#last;
    const { promise, resolve: release } = Promise.withResolvers<void>();
    this.#last = promise;
    return previous.then(() => release);
  }
}
