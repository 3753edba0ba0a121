/**
 * Simulated time. One scheduler holds everything that is going to happen, ordered by time and, at the same time, by the order
 * in which it was asked for. It runs one event, lets every promise that the event has set off run to its end, and only
 * then takes the next: so production code with `await` in it behaves the same on every run.
 *
 * How promises are drained: Node empties its queues of ticks and microtasks between any two `setImmediate` callbacks of one
 * turn of its loop. Each event therefore runs in an immediate of its own; they are queued by the batch because a turn of the
 * loop costs some 0.7 µs and an immediate only 0.07. Code in the simulation must not wait for anything but promises:
 * timers, I/O and threads would end at a time of their own.
 */
import type { Clock, Timer } from '../../../src/raft/index.js';
import { EventHeap } from './event-heap.js';

class SimEvent implements Timer {
  readonly at_ms: number;
  readonly seq: number;
  /** null: cancelled, or done. */
  run: (() => void) | null;

  constructor(at_ms: number, seq: number, run: () => void) {
    this.at_ms = at_ms;
    this.seq = seq;
    this.run = run;
  }

  cancel(): void {
    this.run = null;
  }
}

const BATCH = 32;
/** Far more than all nodes ever do in one moment: somebody asks again and again without any time going by. */
const STEPS_IN_A_MOMENT_MAX = 300_000;

export class SimScheduler {
  /** What was asked for a later time. */
  readonly #heap = new EventHeap<SimEvent>();
  /** What was asked for the present moment, from `#soonAt` on: in order as it comes, so it needs no heap. */
  readonly #soon: SimEvent[] = [];
  #soonAt = 0;
  #now_ms = 0;
  #seq = 0;
  #running = false;
  /** What `steps` was when time went on last. */
  #moment = 0;
  /** Events run so far. */
  steps = 0;

  /** Milliseconds of true time since the simulation began; no node sees it. */
  get now_ms(): number {
    return this.#now_ms;
  }

  get idle(): boolean {
    return this.#peek() === null;
  }

  /** At `at_ms`, or now if that is past. */
  at(at_ms: number, run: () => void): Timer {
    const event = new SimEvent(Math.max(at_ms, this.#now_ms), this.#seq++, run);
    if (at_ms <= this.#now_ms) this.#soon.push(event);
    else this.#heap.push(event);
    return event;
  }

  after(delay_ms: number, run: () => void): Timer {
    return this.at(this.#now_ms + Math.max(0, delay_ms), run);
  }

  /** Runs everything up to and including `at_ms`. Rejects with what an event throws. */
  async runUntil(at_ms: number): Promise<void> {
    await this.#run(() => true, at_ms);
    this.#now_ms = Math.max(this.#now_ms, at_ms);
  }

  /** Runs for that long. */
  runFor(duration_ms: number): Promise<void> {
    return this.runUntil(this.#now_ms + duration_ms);
  }

  /**
   * Runs as long as the condition holds, which is asked before each event. False: it still held at `until_ms`, or nothing
   * was left to do.
   */
  async runWhile(condition: () => boolean, until_ms: number = Number.POSITIVE_INFINITY): Promise<boolean> {
    let done = false;
    await this.#run(() => {
      done = !condition();
      return !done;
    }, until_ms);
    if (!done && until_ms < Number.POSITIVE_INFINITY) this.#now_ms = Math.max(this.#now_ms, until_ms);
    return done;
  }

  /** Resolves the first time `more` says no, or nothing is due up to `until_ms`. Rejects with what an event throws. */
  #run(more: () => boolean, until_ms: number): Promise<void> {
    if (this.#running) throw new Error('invariant: the scheduler runs already');
    this.#running = true;
    return new Promise<void>((resolve, reject) => {
      // Immediates that are left over when a run ends must not step the next one.
      let ended = false;
      const end = (): void => {
        ended = true;
        this.#running = false;
      };
      const step = (): void => {
        if (ended) return;
        try {
          const event = more() ? this.#peek() : null;
          if (event !== null && event.at_ms <= until_ms) {
            this.#step(event);
            return;
          }
          end();
          resolve();
        } catch (error) {
          end();
          reject(error);
        }
      };
      const batch = (): void => {
        if (ended) return;
        for (let i = 0; i < BATCH; i++) setImmediate(step);
        setImmediate(batch);
      };
      batch();
    });
  }

  #step(event: SimEvent): void {
    if (event === this.#heap.top) this.#heap.pop();
    if (event.at_ms > this.#now_ms) this.#moment = this.steps;
    else if (this.steps - this.#moment > STEPS_IN_A_MOMENT_MAX)
      throw new Error('time stands still: a loop without an end');
    this.#now_ms = event.at_ms;
    this.steps++;
    const run = event.run!;
    event.run = null;
    run();
  }

  /** The next event that was not cancelled. */
  #peek(): SimEvent | null {
    const soon = this.#peekSoon();
    const later = this.#peekHeap();
    return soon === null || (later !== null && before(later, soon)) ? later : soon;
  }

  #peekSoon(): SimEvent | null {
    const soon = this.#soon;
    for (; this.#soonAt < soon.length; this.#soonAt++) if (soon[this.#soonAt]!.run !== null) return soon[this.#soonAt]!;
    // Not by setting its length, which gives the memory back each time.
    for (; this.#soonAt > 0; this.#soonAt--) soon.pop();
    return null;
  }

  #peekHeap(): SimEvent | null {
    const heap = this.#heap;
    while (heap.top?.run === null) heap.pop();
    return heap.top;
  }
}

function before(a: SimEvent, b: SimEvent): boolean {
  return a.at_ms < b.at_ms || (a.at_ms === b.at_ms && a.seq < b.seq);
}

export interface SimClockOptions {
  /** What the node's wall clock shows at true time 0. */
  readonly wall_ms?: number;
  /** How fast the node's clocks run: 1.01 is one percent too fast. */
  readonly rate?: number;
}

/**
 * A timer of a process: may still be cancelled when it was due but the process is paused. It goes by monotonic time, and comes later by as long
 * as the machine has slept.
 */
class ClockTimer implements Timer {
  readonly #scheduler: SimScheduler;
  readonly #clock: SimClock;
  #event: Timer;
  #run: (() => void) | null;
  /** In true time, if the machine does not sleep again. */
  #due_ms: number;
  /** What the clock's `slept_ms` was when that was worked out. */
  #slept_ms: number;

  constructor(scheduler: SimScheduler, clock: SimClock, delay_ms: number, run: () => void) {
    this.#scheduler = scheduler;
    this.#clock = clock;
    this.#run = run;
    this.#due_ms = scheduler.now_ms + Math.max(0, delay_ms);
    this.#slept_ms = clock.slept_ms;
    this.#event = scheduler.at(this.#due_ms, () => this.#due());
  }

  #due(): void {
    if (this.#clock.asleep) return this.#clock.onWake(() => this.#due());
    this.#due_ms += this.#clock.slept_ms - this.#slept_ms;
    this.#slept_ms = this.#clock.slept_ms;
    if (this.#run === null) return;
    if (this.#due_ms > this.#scheduler.now_ms) this.#event = this.#scheduler.at(this.#due_ms, () => this.#due());
    else this.#clock.run(() => this.#run?.());
  }

  cancel(): void {
    this.#run = null;
    this.#event.cancel();
  }
}

/** The end of a process amid what it does, not between one thing and the next. */
export interface Interruption {
  /** What it still does undisturbed. */
  readonly after: number;
  /** How many of the promises' continuations that the next thing sets off still run; null: nor does that thing happen. */
  readonly continuations: number | null;
  /** Must stop this clock. */
  readonly die: () => void;
}

/** In that many turns of the queue of microtasks, which is how far `await`s are apart; at once, if none. */
function inMicrotasks(count: number, run: () => void): void {
  if (count === 0) run();
  else queueMicrotask(() => inMicrotasks(count - 1, run));
}

/** Where the simulated wall clocks start: 2024-01-01. */
export const SIM_EPOCH_ms = 1_704_067_200_000;

/**
 * The clock of one run of one process. A paused process (SIGSTOP) runs nothing while its clocks go on; what was due comes in
 * order when it resumes. A stopped one (it has died) never runs anything again: a restarted process gets a new clock.
 */
export class SimClock implements Clock {
  readonly #scheduler: SimScheduler;
  #rate: number;
  #rateSince_ms: number;
  #monotonicBase_ms: number;
  /** Wall minus monotonic. */
  #wallOffset_ms: number;
  #paused = false;
  /** What the monotonic clock showed when the machine fell asleep. */
  #asleep_ms: number | null = null;
  #stopped = false;
  /** How often the process has done anything. */
  runs = 0;
  #interruption: Interruption | null = null;
  /** Of `runs`: when it strikes. */
  #interruptedRun = 0;
  #held: (() => void)[] = [];
  #wakers: (() => void)[] = [];
  /** True time for which the machine has slept, but for the sleep it is in. */
  slept_ms = 0;
  /** True time: since when the process has not been paused. */
  awakeSince_ms: number;

  constructor(scheduler: SimScheduler, options: SimClockOptions = {}) {
    this.#scheduler = scheduler;
    this.#rate = options.rate ?? 1;
    this.#rateSince_ms = this.awakeSince_ms = scheduler.now_ms;
    // A clock that starts late has run at its own rate from the beginning, as the node's hardware did.
    this.#monotonicBase_ms = scheduler.now_ms * this.#rate;
    this.#wallOffset_ms = options.wall_ms ?? SIM_EPOCH_ms;
  }

  get paused(): boolean {
    return this.#paused;
  }

  get stopped(): boolean {
    return this.#stopped;
  }

  monotonic_ms(): number {
    return this.#monotonicBase_ms + (this.#scheduler.now_ms - this.#rateSince_ms) * this.#rate;
  }

  wall_ms(): number {
    return Math.floor(this.#wallOffset_ms + this.monotonic_ms());
  }

  after(delay_ms: number, run: () => void): Timer {
    return new ClockTimer(this.#scheduler, this, delay_ms / this.#rate, run);
  }

  soon(run: () => void): void {
    this.#scheduler.after(0, () => this.run(run));
  }

  /** Something happens to the process now: at once, or when it resumes, or never if it is dead. */
  run(what: () => void): void {
    if (this.#stopped) return;
    if (this.#paused) {
      this.#held.push(what);
      return;
    }
    this.runs++;
    if (this.#interruption !== null && this.runs > this.#interruptedRun) this.#runAndDie(what, this.#interruption);
    else what();
  }

  /**
   * All that ever reaches a process goes through `run`: timers, frames, answers of its disk and of its engines. So the
   * process may be made to die at any `await`: before one of them, right after it, or some continuations later. What runs
   * after that in the same step runs in a process that is gone: its ports take nothing from it any more.
   */
  interrupt(interruption: Interruption | null): void {
    this.#interruption = interruption;
    this.#interruptedRun = this.runs + (interruption?.after ?? 0);
  }

  #runAndDie(what: () => void, { continuations, die }: Interruption): void {
    this.#interruption = null;
    if (continuations !== null) what();
    inMicrotasks(continuations ?? 0, () => {
      if (!this.#stopped) die();
    });
  }

  pause(): void {
    this.#paused = true;
  }

  /** Also wakes the machine, if that is why. */
  resume(): void {
    if (!this.#paused) return;
    this.#wake();
    this.#paused = false;
    this.awakeSince_ms = this.#scheduler.now_ms;
    const held = this.#held;
    this.#held = [];
    for (const what of held) this.#scheduler.after(0, () => this.run(what));
  }

  get asleep(): boolean {
    return this.#asleep_ms !== null;
  }

  /** True time for which the machine has slept, with the sleep it is in. */
  get sleptSoFar_ms(): number {
    return this.slept_ms + (this.#asleep_ms === null ? 0 : (this.monotonic_ms() - this.#asleep_ms) / this.#rate);
  }

  /** Runs what was due while the machine slept. */
  onWake(run: () => void): void {
    this.#wakers.push(run);
  }

  /** The machine sleeps: its processes are paused, and the monotonic clock stands still while the wall clock goes on. */
  suspend(): void {
    this.#asleep_ms ??= this.monotonic_ms();
    this.pause();
  }

  #wake(): void {
    if (this.#asleep_ms === null) return;
    const slept_ms = this.monotonic_ms() - this.#asleep_ms;
    this.#asleep_ms = null;
    this.#monotonicBase_ms -= slept_ms;
    this.#wallOffset_ms += slept_ms;
    this.slept_ms += slept_ms / this.#rate;
    const wakers = this.#wakers;
    this.#wakers = [];
    for (const run of wakers) run();
  }

  stop(): void {
    this.#stopped = true;
    this.#held = [];
  }

  /** From now on both clocks run at this rate. Timers that are set keep their time. */
  setRate(rate: number): void {
    this.#monotonicBase_ms = this.monotonic_ms();
    this.#rateSince_ms = this.#scheduler.now_ms;
    this.#rate = rate;
  }

  /** The wall clock is set forward or back; the monotonic clock does not notice. */
  jumpWall(by_ms: number): void {
    this.#wallOffset_ms += by_ms;
  }
}
