const ignore = (): void => undefined;

/** Runs tasks one at a time, in the order of calls. A task that fails does not stop the next. */
export class SerialQueue {
  #last: Promise<void> = Promise.resolve();

  run<T>(task: () => Promise<T>): Promise<T> {
    const result = this.#last.then(task);
    // The result is discarded here, or it would stay in memory until the next task. For a snapshot that is a page of rows.
    this.#last = result.then(ignore, ignore);
    return result;
  }
}
