/**
 * Simulated time: a deterministic event scheduler, and a clock for each simulated process.
 *
 * Events run in order of time, then of scheduling. All promise continuations triggered by one event finish before the
 * next event starts, so async production code behaves identically on every run. Simulated code may only await promises,
 * never real timers, I/O or threads.
 *
 * Node drains its tick and microtask queues between `setImmediate` callbacks, so each event runs in its own immediate.
 * Immediates are queued in batches because an event loop turn costs about 0.7 µs and an immediate only 0.07 µs.
 */
import type { Clock, Timer } from '../../src/raft/index.ts';
import { EventHeap } from './event-heap.ts';

class SimEvent implements Timer {
  readonly atMs: number;
  readonly seq: number;
  /** null once cancelled or run. */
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
/** More events than this at one instant indicate a retry loop without a delay. */
const MAX_STEPS_PER_INSTANT = 300_000;

export class SimScheduler {
  /** Events scheduled for a later time. */
  readonly #heap = new EventHeap<SimEvent>();
  /** FIFO of events scheduled for the current instant, starting at `#soonAt`. */
  readonly #soon: SimEvent[] = [];
  #soonAt = 0;
  #nowMs = 0;
  #seq = 0;
  #running = false;
  #stepsAtLastAdvance = 0;
  /** Events run so far. */
  steps = 0;

  /** True time since the simulation began. Nodes only see their own `SimClock`. */
  get nowMs(): number {
    return this.#nowMs;
  }

  get idle(): boolean {
    return this.#peek() === null;
  }

  /** Schedules `run` at `atMs`, or now if that is in the past. */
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

  runFor(durationMs: number): Promise<void> {
    return this.runUntil(this.#nowMs + durationMs);
  }

  /**
   * Runs while the condition holds, checking it before each event. Returns false if it still held at `untilMs` or when
   * no events were left.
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

  /** Runs until `more` returns false or nothing is due by `untilMs`. */
  #run(more: () => boolean, untilMs: number): Promise<void> {
    if (this.#running) throw new Error('invariant: the scheduler is already running');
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
      throw new Error('infinite loop: simulated time does not advance');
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
    // Setting the length to 0 would release the array's memory every time.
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
  /** The wall clock at true time 0. */
  readonly wallMs?: number;
  /** How fast the node's clocks run: 1.01 is one percent too fast. */
  readonly rate?: number;
}

/**
 * A timer on a process's monotonic clock. A host suspend postpones it, and it can still be cancelled if it came due
 * while the process was paused.
 */
class ClockTimer implements Timer {
  readonly #scheduler: SimScheduler;
  readonly #clock: SimClock;
  #event: Timer;
  #run: (() => void) | null;
  /** Due time in true time, unless the host is suspended again. */
  #dueMs: number;
  /** The clock's `sleptMs` when `#dueMs` was computed. */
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

/** Kills a process in the middle of an event instead of between two events. */
export interface Interruption {
  /** Number of events that still run normally. */
  readonly after: number;
  /** Promise continuations of the next event that still run. null: the event itself does not run. */
  readonly continuations: number | null;
  /** Must stop this clock. */
  readonly die: () => void;
}

/** Calls `run` after `count` microtask turns, that is, `count` awaits later. */
function inMicrotasks(count: number, run: () => void): void {
  if (count === 0) run();
  else queueMicrotask(() => inMicrotasks(count - 1, run));
}

/** Where the simulated wall clocks start: 2024-01-01. */
export const SIM_EPOCH_MS = 1_704_067_200_000;

/**
 * The clock of one process. While the process is paused (SIGSTOP), time advances and its events are queued until it
 * resumes. A stopped clock never runs anything again; a restarted process gets a new one.
 */
export class SimClock implements Clock {
  readonly #scheduler: SimScheduler;
  #rate: number;
  #rateSinceMs: number;
  #monotonicBaseMs: number;
  /** Wall minus monotonic. */
  #wallOffsetMs: number;
  #paused = false;
  /** Monotonic time at which the current suspend began. */
  #asleepMs: number | null = null;
  #stopped = false;
  /** Number of events that the process has handled. */
  runs = 0;
  #interruption: Interruption | null = null;
  /** Value of `runs` after which the interruption fires. */
  #interruptedRun = 0;
  #held: (() => void)[] = [];
  #wakers: (() => void)[] = [];
  /** Total true time spent suspended, excluding a suspend in progress. */
  sleptMs = 0;
  /** True time at which the process last started or resumed. */
  awakeSinceMs: number;

  constructor(scheduler: SimScheduler, options: SimClockOptions = {}) {
    this.#scheduler = scheduler;
    this.#rate = options.rate ?? 1;
    this.#rateSinceMs = this.awakeSinceMs = scheduler.nowMs;
    // The host's clock has been running at this rate since time 0, even if the process starts later.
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

  /** Delivers an event to the process: immediately, on resume if it is paused, or never if it is dead. */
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
   * Arranges for the process to die at a chosen `await`; null cancels that. This works because every timer, frame and
   * disk completion goes through `run`. The rest of the event still executes, but the dead process's ports ignore it.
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

  /** Ends a pause or a suspend. */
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

  /** Total true time spent suspended, including a suspend in progress. */
  get sleptSoFarMs(): number {
    return this.sleptMs + (this.#asleepMs === null ? 0 : (this.monotonicMs() - this.#asleepMs) / this.#rate);
  }

  /** Calls `run` when the current suspend ends. */
  onWake(run: () => void): void {
    this.#wakers.push(run);
  }

  /** Suspends the host: the process pauses and the monotonic clock stops, while the wall clock keeps running. */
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

  /** Changes the rate of both clocks. Existing timers are unaffected. */
  setRate(rate: number): void {
    this.#monotonicBaseMs = this.monotonicMs();
    this.#rateSinceMs = this.#scheduler.nowMs;
    this.#rate = rate;
  }

  /** Steps the wall clock forward or back without affecting the monotonic clock. */
  jumpWall(byMs: number): void {
    this.#wallOffsetMs += byMs;
  }
}
