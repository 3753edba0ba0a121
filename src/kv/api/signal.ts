/** A condition variable: callers check their condition in a loop around `wait`. */
export class Signal {
  readonly #waiters: (() => void)[] = [];

  get hasWaiters(): boolean {
    return this.#waiters.length > 0;
  }

  wait(): Promise<void> {
    return new Promise((resolve) => this.#waiters.push(resolve));
  }

  notifyAll(): void {
    if (this.hasWaiters) for (const resolve of this.#waiters.splice(0)) resolve();
  }
}
