/**
 * Runs all periodic tasks of a clock from one timer. Waking the process costs more than most of these tasks do, so
 * separate timers would keep an idle node busy.
 */
import type { Clock, Timer } from './ports.ts';

/** @param lateMs by how much the timer was late, because the process was busy or did not run */
type Work = (lateMs: number) => unknown;

interface Task {
  readonly periodMs: number;
  readonly work: Work;
  dueMs: number;
}

class Ticker {
  readonly #clock: Clock;
  readonly #tasks = new Set<Task>();
  /** The shortest period of any task. */
  #tickMs = Number.POSITIVE_INFINITY;
  #dueMs = 0;
  #timer: Timer | null = null;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  add(periodMs: number, work: Work): Timer {
    const task = { periodMs, work, dueMs: this.#clock.monotonicMs() + periodMs };
    this.#tasks.add(task);
    this.#adjustTick();
    return {
      cancel: () => {
        if (this.#tasks.delete(task)) this.#adjustTick();
      },
    };
  }

  #adjustTick(): void {
    const tickMs = Math.min(...[...this.#tasks].map(({ periodMs }) => periodMs));
    if (tickMs === this.#tickMs) return;
    this.#tickMs = tickMs;
    this.#timer?.cancel();
    if (this.#tasks.size > 0) this.#arm(this.#clock.monotonicMs());
  }

  #arm(nowMs: number): void {
    this.#dueMs = nowMs + this.#tickMs;
    this.#timer = this.#clock.after(this.#tickMs, this.#tick);
  }

  readonly #tick = (): void => {
    const nowMs = this.#clock.monotonicMs();
    const lateMs = Math.max(0, nowMs - this.#dueMs);
    const slackMs = this.#tickMs / 2;
    this.#arm(nowMs);
    for (const task of this.#tasks) {
      if (task.dueMs > nowMs + slackMs) continue;
      // Rounding to ticks must not add up. Runs that a pause has skipped are not made up for, because several tasks
      // count their runs in order not to mistake a pause for a timeout.
      task.dueMs = (nowMs - task.dueMs > slackMs ? nowMs : task.dueMs) + task.periodMs;
      const result = task.work(lateMs);
      if (result instanceof Promise) void this.#resumeAfter(task, result);
    }
  };

  async #resumeAfter(task: Task, running: Promise<unknown>): Promise<void> {
    task.dueMs = Number.POSITIVE_INFINITY;
    await running;
    task.dueMs = this.#clock.monotonicMs() + task.periodMs;
  }
}

const tickers = new WeakMap<Clock, Ticker>();

/**
 * Calls `work` every `periodMs`, first after one period. The shortest period on the clock sets its tick, and other tasks
 * run at the nearest tick. If `work` returns a promise, which must not reject, the next period begins when it resolves.
 */
export function every(clock: Clock, periodMs: number, work: Work): Timer {
  return tickers.getOrInsertComputed(clock, () => new Ticker(clock)).add(periodMs, work);
}
