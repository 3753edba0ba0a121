/**
 * Shares the event loop among clients by deficit round robin (Shreedhar and Varghese, 1996), where a round is one turn
 * of the loop. A client that has used its quantum waits for the next turn. An idle loop turns at once, so no time is
 * wasted, and a busy one serves Raft and the other clients in between.
 */

/** For all clients together. Long enough for full batches of log writes, and far below a heartbeat interval. */
const TURN_MS = 10;
/** A request needs several turns, so they are kept short while a client with little load is waiting for responses. */
const CONTENDED_MS = 0.5;
const RECENT_MS = 20;
/** A garbage collection or a pause of the process is charged to the client that is running. */
const DEBT_MS_MAX = 100;
/** For all connections without a token. Several handshakes fit, and the loop accepts one connection per turn. */
const ANONYMOUS_MS = 2;

export class TurnScheduler {
  /** Connections that have not shown a token yet. They carry no debt, or one could delay every new client. */
  readonly anonymous = new Turns(this, ANONYMOUS_MS);
  /** Those that have used time or have work waiting. */
  #active: Turns[] = [];
  /** The last two clients that ran without waiting, the most recent first. */
  readonly #light: [Turns | null, Turns | null] = [null, null];
  #nowMs = 0;

  quantumOf(turns: Turns): number {
    if (turns === this.anonymous) return ANONYMOUS_MS;
    const other = this.#light[this.#light[0] === turns ? 1 : 0];
    if (other !== null && this.#nowMs - other.ranMs < RECENT_MS) return CONTENDED_MS;
    // Long turns would keep new connections waiting in the kernel's queue.
    const turnMs = this.#nowMs - this.anonymous.ranMs < RECENT_MS ? ANONYMOUS_MS : TURN_MS;
    return Math.max(CONTENDED_MS, turnMs / Math.max(1, this.#active.length));
  }

  /** Records that a client has run without waiting. */
  markLight(turns: Turns, nowMs: number): void {
    turns.ranMs = this.#nowMs = nowMs;
    if (turns === this.anonymous || turns === this.#light[0]) return;
    this.#light[1] = this.#light[0];
    this.#light[0] = turns;
  }

  activate(turns: Turns): void {
    turns.isActive = true;
    if (this.#active.push(turns) === 1) setImmediate(this.#endTurn);
  }

  readonly #endTurn = (): void => {
    this.#nowMs = performance.now();
    if (this.anonymous.isActive) this.anonymous.ranMs = this.#nowMs;
    for (const turns of this.#active) turns.beginTurn();
    this.#active = this.#active.filter((turns) => turns.staysActive());
    if (this.#active.length > 0) setImmediate(this.#endTurn);
  };
}

/** One client's time on the event loop. */
export class Turns {
  readonly #scheduler: TurnScheduler;
  readonly #debtMaxMs: number;
  /** At most one entry per connection and hold. */
  readonly #waiting: (() => void)[] = [];
  #usedMs = 0;
  /** These two belong to the scheduler. */
  isActive = false;
  ranMs = Number.NEGATIVE_INFINITY;

  constructor(scheduler: TurnScheduler, debtMaxMs = DEBT_MS_MAX) {
    this.#scheduler = scheduler;
    this.#debtMaxMs = debtMaxMs;
  }

  get hasTime(): boolean {
    return this.#usedMs < this.#scheduler.quantumOf(this);
  }

  /** Returns true if work may start now, ahead of nobody. The caller must then `spend` the time that it takes. */
  tryBegin(nowMs: number): boolean {
    if (this.#waiting.length > 0 || !this.hasTime) return false;
    this.#scheduler.markLight(this, nowMs);
    return true;
  }

  spend(ms: number): void {
    this.#usedMs = Math.min(this.#usedMs + ms, this.#debtMaxMs);
    if (!this.isActive) this.#scheduler.activate(this);
  }

  /** Runs `work` in a later turn, after the work that is already waiting. It must `spend` the time that it takes. */
  wait(work: () => void): void {
    this.#waiting.push(work);
    this.spend(0);
  }

  /** Runs `work`, at once if possible, and charges the time that it takes plus `laterMs` for what it sets off. */
  run(work: () => void, laterMs = 0): void {
    const timed = (): void => {
      const startMs = performance.now();
      work();
      this.spend(performance.now() - startMs + laterMs);
    };
    if (this.tryBegin(performance.now())) timed();
    else this.wait(timed);
  }

  beginTurn(): void {
    this.#usedMs = Math.max(0, this.#usedMs - this.#scheduler.quantumOf(this));
    for (let left = this.#waiting.length; left > 0 && this.hasTime; left--) this.#waiting.shift()!();
  }

  staysActive(): boolean {
    this.isActive = this.#usedMs > 0 || this.#waiting.length > 0;
    return this.isActive;
  }
}
