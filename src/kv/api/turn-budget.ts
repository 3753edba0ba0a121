/**
 * Limits the time that one kind of work takes in a turn (an iteration) of the event loop. Work beyond the limit waits
 * for a later turn, so that Raft and other requests run in between. This costs no throughput, because an idle loop
 * starts its next turn at once. See docs/design/overload.md.
 */

/** Long enough for full batches of log writes, and far below a heartbeat interval. */
export const TURN_MS = 10;

interface EventLoop {
  /** Calls `run` in the next turn. */
  soon(run: () => void): void;
}

export class TurnBudget {
  readonly #loop: EventLoop;
  readonly #maxDebtMs: number;
  readonly #waiting: { readonly resume: () => void; readonly isPromise: boolean }[] = [];
  /** Time spent and not yet paid off. Each turn pays off one quantum. */
  #debtMs = 0;
  #isScheduled = false;

  /** @param maxDebtMs time spent beyond this is forgiven. By default, every turn starts without debt. */
  constructor(loop: EventLoop, maxDebtMs = TURN_MS) {
    this.#loop = loop;
    this.#maxDebtMs = maxDebtMs;
  }

  /** The time allowed per turn. */
  protected get quantumMs(): number {
    return TURN_MS;
  }

  get hasTime(): boolean {
    return this.#debtMs < this.quantumMs;
  }

  get hasWaiters(): boolean {
    return this.#waiting.length > 0;
  }

  /** True if there is debt or waiting work. */
  get isActive(): boolean {
    return this.#debtMs > 0 || this.hasWaiters;
  }

  /** Charges for work. Code that also runs in the simulator passes an estimate, since it cannot measure time. */
  spend(ms: number): void {
    this.#debtMs = Math.min(this.#debtMs + ms, this.#maxDebtMs);
    this.#schedule();
  }

  /** Runs `work` in a later turn, after the work that is already waiting. It must `spend` the time that it takes. */
  wait(work: () => void): void {
    this.#waiting.push({ resume: work, isPromise: false });
    this.#schedule();
  }

  /** Like `wait`. Await the result directly and `spend` before the next `await`, which lets the next waiter start. */
  nextTurn(): Promise<void> {
    this.#schedule();
    return new Promise((resume) => this.#waiting.push({ resume, isPromise: true }));
  }

  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    this.#loop.soon(() => {
      this.#debtMs = Math.max(0, this.#debtMs - this.quantumMs);
      this.#resume(this.#waiting.length);
    });
  }

  #resume(count: number): void {
    for (let left = count; left > 0 && this.hasTime; left--) {
      const { resume, isPromise } = this.#waiting.shift()!;
      resume();
      // The code that awaits the promise runs in a microtask. Only after that is it known whether time remains.
      if (isPromise) return queueMicrotask(() => this.#resume(left - 1));
    }
    this.#isScheduled = false;
    if (this.isActive) this.#schedule();
  }
}
