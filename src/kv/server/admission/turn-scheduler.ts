/**
 * Shares the event loop among clients by deficit round robin (Shreedhar and Varghese, 1996). Each client has a
 * `TurnBudget`, and the scheduler sets its quantum according to who else is active.
 */
import { TURN_MS, TurnBudget } from '../../api/turn-budget.ts';

/** The quantum while another client with little load is active. Its requests need several turns, so turns stay short. */
const CONTENDED_MS = 0.5;
/** How long a client counts as active after it has run. */
const RECENT_MS = 20;
/** A garbage collection or a process pause is charged to whichever client is running. This limits the penalty. */
const MAX_DEBT_MS = 100;
/** Debt is paid per turn, which takes many seconds on a node that is short of CPU. It is forgiven after this long. */
const MAX_DEBT_AGE_MS = 1_000;
/** The quantum that all connections without a token share. Several TLS handshakes fit in it. */
const ANONYMOUS_MS = 2;
/** Work cannot be interrupted, so each client may overrun its quantum. Once a turn is this long, all others wait. */
const MAX_TURN_MS = 100;
/**
 * On a node that is short of CPU, Raft and the operating system make every turn long. Short quanta then protect nobody,
 * and would serve a few requests per second. So a period with too few turns is followed by one turn of full length.
 */
const SLOW_PERIOD = { ms: 1_000, turns: 20 };

export class TurnScheduler {
  /** For connections that have not sent a token yet. It carries no debt over, which would delay every new client. */
  readonly anonymous: ClientTurnBudget = new ClientTurnBudget(this, ANONYMOUS_MS);
  /** The time that all clients have spent in this turn. */
  spentMs = 0;
  /** One callback for each client that has debt or waiting work. */
  #due: (() => void)[] = [];
  /** The number of clients whose callbacks are being run. */
  #running = 0;
  /** The last two clients that ran without waiting, the most recent first. */
  readonly #light: [ClientTurnBudget | null, ClientTurnBudget | null] = [null, null];
  /** `performance.now()` when the turn began, or when a client last ran without waiting. */
  nowMs = 0;
  /** The current period of consecutive turns with debt or waiting work. */
  readonly #period = { startMs: 0, turns: 0 };
  /** Each client's quantum in the turn after a slow period, and otherwise 0. */
  #catchUpMs = 0;

  get isTurnOver(): boolean {
    return this.spentMs >= MAX_TURN_MS;
  }

  quantumOf(turns: ClientTurnBudget): number {
    if (turns === this.anonymous) return ANONYMOUS_MS;
    if (this.#catchUpMs > CONTENDED_MS) return this.#catchUpMs;
    const other = this.#light[this.#light[0] === turns ? 1 : 0];
    if (other !== null && this.nowMs - other.ranMs < RECENT_MS) return CONTENDED_MS;
    // Node.js accepts one connection per turn, so long turns would keep new connections waiting in the kernel's queue.
    const turnMs = this.nowMs - this.anonymous.ranMs < RECENT_MS ? ANONYMOUS_MS : TURN_MS;
    return Math.max(CONTENDED_MS, turnMs / Math.max(1, this.#running, this.#due.length));
  }

  /** Records that a client has run without waiting, which shows that its load is light. */
  markLight(turns: ClientTurnBudget, nowMs: number): void {
    turns.ranMs = this.nowMs = nowMs;
    if (turns === this.anonymous || turns === this.#light[0]) return;
    this.#light[1] = this.#light[0];
    this.#light[0] = turns;
  }

  soon(run: () => void): void {
    if (this.#due.push(run) === 1) setImmediate(this.#beginTurn);
  }

  readonly #beginTurn = (): void => {
    this.nowMs = performance.now();
    if (this.anonymous.isActive) this.anonymous.ranMs = this.nowMs;
    this.spentMs = 0;
    const due = this.#due;
    this.#due = [];
    this.#running = due.length;
    const period = this.#period;
    if (period.turns++ === 0) period.startMs = this.nowMs;
    const wasSlow = this.nowMs - period.startMs >= SLOW_PERIOD.ms;
    if (wasSlow) this.#catchUpMs = MAX_TURN_MS / Math.max(1, due.length - Number(this.anonymous.isActive));
    for (const run of due) run();
    if (wasSlow || period.turns === SLOW_PERIOD.turns || this.#due.length === 0) period.turns = 0;
    this.#catchUpMs = 0;
    this.#running = 0;
  };
}

/** One client's time on the event loop. */
export class ClientTurnBudget extends TurnBudget {
  readonly #scheduler: TurnScheduler;
  /** `performance.now()` when the client last ran without waiting. Set by the scheduler. */
  ranMs = Number.NEGATIVE_INFINITY;
  #spentAtMs = 0;

  constructor(scheduler: TurnScheduler, maxDebtMs = MAX_DEBT_MS) {
    super(scheduler, maxDebtMs);
    this.#scheduler = scheduler;
  }

  protected override get quantumMs(): number {
    const isOverdue = this.hasWaiters && this.#scheduler.nowMs - this.#spentAtMs >= MAX_DEBT_AGE_MS;
    return isOverdue ? MAX_DEBT_MS : this.#scheduler.quantumOf(this);
  }

  override get hasTime(): boolean {
    return super.hasTime && !this.#scheduler.isTurnOver;
  }

  override spend(ms: number): void {
    this.#scheduler.spentMs += ms;
    this.#spentAtMs = this.#scheduler.nowMs;
    super.spend(ms);
  }

  /** Returns true if the client has time left and no earlier work waiting. The caller must `spend` what it uses. */
  tryBegin(nowMs: number): boolean {
    if (this.hasWaiters || !this.hasTime) return false;
    this.#scheduler.markLight(this, nowMs);
    return true;
  }

  /** Runs `work`, at once if possible. Charges its duration plus `laterMs`, an estimate for the callbacks it causes. */
  run(work: () => void, laterMs = 0): void {
    const timed = (): void => {
      const startMs = performance.now();
      work();
      this.spend(performance.now() - startMs + laterMs);
    };
    if (this.tryBegin(performance.now())) timed();
    else this.wait(timed);
  }
}
