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
import type { Clock, Timer } from '../../src/raft/index.js';
import { EventHeap } from './event-heap.js';

class SimEvent implements Timer {
  readonly atMs: number;
  readonly seq: number;
  /** null: cancelled, or done. */
  run: (() => void) | null;

  constructor(atMs: number, seq: number, run: () => void) {
    this.atMs = atMs;
    this.seq = seq;
    this.run = run;
  }

  cancel(): void {
    this.run = null;
  }
}

const BATCH = 32;
/** Far more than all nodes ever do in one moment: somebody asks again and again without any time going by. */
const MAX_STEPS_PER_INSTANT = 300_000;

export class SimScheduler {
  /** What was asked for a later time. */
  readonly #heap = new EventHeap<SimEvent>();
  /** What was asked for the present moment, from `#soonAt` on: in order as it comes, so it needs no heap. */
  readonly #soon: SimEvent[] = [];
  #soonAt = 0;
  #nowMs = 0;
  #seq = 0;
  #running = false;
  /** What `steps` was when time went on last. */
  #stepsAtLastAdvance = 0;
  /** Events run so far. */
  steps = 0;

  /** Milliseconds of true time since the simulation began; no node sees it. */
  get nowMs(): number {
    return this.#nowMs;
  }

  get idle(): boolean {
    return this.#peek() === null;
  }

  /** At `atMs`, or now if that is past. */
  at(atMs: number, run: () => void): Timer {
    const event = new SimEvent(Math.max(atMs, this.#nowMs), this.#seq++, run);
    if (atMs <= this.#nowMs) this.#soon.push(event);
    else this.#heap.push(event);
    return event;
  }

  after(delayMs: number, run: () => void): Timer {
    return this.at(this.#nowMs + Math.max(0, delayMs), run);
  }

  /** Runs everything up to and including `atMs`. Rejects with what an event throws. */
  async runUntil(atMs: number): Promise<void> {
    await this.#run(() => true, atMs);
    this.#nowMs = Math.max(this.#nowMs, atMs);
  }

  /** Runs for that long. */
  runFor(durationMs: number): Promise<void> {
    return this.runUntil(this.#nowMs + durationMs);
  }

  /**
   * Runs as long as the condition holds, which is asked before each event. False: it still held at `untilMs`, or nothing
   * was left to do.
   */
  async runWhile(condition: () => boolean, untilMs: number = Number.POSITIVE_INFINITY): Promise<boolean> {
    let done = false;
    await this.#run(() => {
      done = !condition();
      return !done;
    }, untilMs);
    if (!done && untilMs < Number.POSITIVE_INFINITY) this.#nowMs = Math.max(this.#nowMs, untilMs);
    return done;
  }

  /** Resolves the first time `more` says no, or nothing is due up to `untilMs`. Rejects with what an event throws. */
  #run(more: () => boolean, untilMs: number): Promise<void> {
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
          if (event !== null && event.atMs <= untilMs) {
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
    if (event.atMs > this.#nowMs) this.#stepsAtLastAdvance = this.steps;
    else if (this.steps - this.#stepsAtLastAdvance > MAX_STEPS_PER_INSTANT)
      throw new Error('time stands still: a loop without an end');
    this.#nowMs = event.atMs;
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
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.seq < b.seq);
}

export interface SimClockOptions {
  /** What the node's wall clock shows at true time 0. */
  readonly wallMs?: number;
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
  #dueMs: number;
  /** What the clock's `sleptMs` was when that was worked out. */
  #sleptMs: number;

  constructor(scheduler: SimScheduler, clock: SimClock, delayMs: number, run: () => void) {
    this.#scheduler = scheduler;
    this.#clock = clock;
    this.#run = run;
    this.#dueMs = scheduler.nowMs + Math.max(0, delayMs);
    this.#sleptMs = clock.sleptMs;
    this.#event = scheduler.at(this.#dueMs, () => this.#due());
  }

  #due(): void {
    if (this.#clock.asleep) return this.#clock.onWake(() => this.#due());
    this.#dueMs += this.#clock.sleptMs - this.#sleptMs;
    this.#sleptMs = this.#clock.sleptMs;
    if (this.#run === null) return;
    if (this.#dueMs > this.#scheduler.nowMs) this.#event = this.#scheduler.at(this.#dueMs, () => this.#due());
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
export const SIM_EPOCH_MS = 1_704_067_200_000;

/**
 * The clock of one run of one process. A paused process (SIGSTOP) runs nothing while its clocks go on; what was due comes in
 * order when it resumes. A stopped one (it has died) never runs anything again: a restarted process gets a new clock.
 */
export class SimClock implements Clock {
  readonly #scheduler: SimScheduler;
  #rate: number;
  #rateSinceMs: number;
  #monotonicBaseMs: number;
  /** Wall minus monotonic. */
  #wallOffsetMs: number;
  #paused = false;
  /** What the monotonic clock showed when the machine fell asleep. */
  #asleepMs: number | null = null;
  #stopped = false;
  /** How often the process has done anything. */
  runs = 0;
  #interruption: Interruption | null = null;
  /** Of `runs`: when it strikes. */
  #interruptedRun = 0;
  #held: (() => void)[] = [];
  #wakers: (() => void)[] = [];
  /** True time for which the machine has slept, but for the sleep it is in. */
  sleptMs = 0;
  /** True time: since when the process has not been paused. */
  awakeSinceMs: number;

  constructor(scheduler: SimScheduler, options: SimClockOptions = {}) {
    this.#scheduler = scheduler;
    this.#rate = options.rate ?? 1;
    this.#rateSinceMs = this.awakeSinceMs = scheduler.nowMs;
    // A clock that starts late has run at its own rate from the beginning, as the node's hardware did.
    this.#monotonicBaseMs = scheduler.nowMs * this.#rate;
    this.#wallOffsetMs = options.wallMs ?? SIM_EPOCH_MS;
  }

  get paused(): boolean {
    return this.#paused;
  }

  get stopped(): boolean {
    return this.#stopped;
  }

  monotonicMs(): number {
    return this.#monotonicBaseMs + (this.#scheduler.nowMs - this.#rateSinceMs) * this.#rate;
  }

  wallMs(): number {
    return Math.floor(this.#wallOffsetMs + this.monotonicMs());
  }

  after(delayMs: number, run: () => void): Timer {
    return new ClockTimer(this.#scheduler, this, delayMs / this.#rate, run);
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
    this.awakeSinceMs = this.#scheduler.nowMs;
    const held = this.#held;
    this.#held = [];
    for (const what of held) this.#scheduler.after(0, () => this.run(what));
  }

  get asleep(): boolean {
    return this.#asleepMs !== null;
  }

  /** True time for which the machine has slept, with the sleep it is in. */
  get sleptSoFarMs(): number {
    return this.sleptMs + (this.#asleepMs === null ? 0 : (this.monotonicMs() - this.#asleepMs) / this.#rate);
  }

  /** Runs what was due while the machine slept. */
  onWake(run: () => void): void {
    this.#wakers.push(run);
  }

  /** The machine sleeps: its processes are paused, and the monotonic clock stands still while the wall clock goes on. */
  suspend(): void {
    this.#asleepMs ??= this.monotonicMs();
    this.pause();
  }

  #wake(): void {
    if (this.#asleepMs === null) return;
    const sleptMs = this.monotonicMs() - this.#asleepMs;
    this.#asleepMs = null;
    this.#monotonicBaseMs -= sleptMs;
    this.#wallOffsetMs += sleptMs;
    this.sleptMs += sleptMs / this.#rate;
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
    this.#monotonicBaseMs = this.monotonicMs();
    this.#rateSinceMs = this.#scheduler.nowMs;
    this.#rate = rate;
  }

  /** The wall clock is set forward or back; the monotonic clock does not notice. */
  jumpWall(byMs: number): void {
    this.#wallOffsetMs += byMs;
  }
}
