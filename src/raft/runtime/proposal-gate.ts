/**
 * Makes the groups that a busy node leads propose in the same turn, so that they share socket writes and log syncs.
 * Left alone, each starts a round as soon as its last one is written, and many groups have rounds of one or two entries.
 *
 * New proposals wait until those of the last such turn are applied. Waiting pays only while CPU is short, so it is
 * limited to a multiple of the event loop's delay, and a node with time to spare does not wait at all.
 */
import type { Clock, Timer } from '../ports.ts';

/** Timers are this late even on an idle event loop. */
const IDLE_LATE_MS = 1.5;
/** A round takes several turns of the event loop. */
const WAIT_PER_LATE_MS = 6;
const MAX_WAIT_MS = 20;
/** The weight of one tick in the average delay, and the decay of the number of busy groups per tick. */
const SMOOTHING = 1 / 8;
/** With fewer proposals in flight, too few would gather to be worth the wait. */
const MIN_PENDING = 3;
/** This many groups have large rounds anyway. Waiting would only keep a round from overlapping with the one before. */
const FEW_GROUPS = 3;

export interface Proposer {
  /** The appended proposals that have not completed. */
  readonly pending: { readonly size: number };
  /** Requests a turn. */
  readonly schedule: () => void;
}

export class ProposalGate {
  readonly #clock: Clock;
  #lateMs = 0;
  /** The number of groups that propose in a tick. It rises at once and decays, since a round can outlast a tick. */
  #busyGroups = 0;
  readonly #proposedInTick = new Set<Proposer>();
  #isOpen = true;
  /** The groups that proposed in the last turn in which any did. A group without a quorum thus delays others only once. */
  #inFlight: Proposer[] = [];
  #waiting = new Set<Proposer>();
  #timer: Timer | null = null;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Call on every tick with its delay. */
  tick(lateMs: number): void {
    this.#lateMs += SMOOTHING * (Math.min(lateMs, MAX_WAIT_MS) - this.#lateMs);
    this.#busyGroups *= 1 - SMOOTHING;
    this.#proposedInTick.clear();
  }

  /** Returns false if the group must wait. It then gets another turn when the gate opens. */
  admits(proposer: Proposer): boolean {
    if (this.#isOpen) return true;
    this.#waiting.add(proposer);
    this.#timer ??= this.#clock.after(Math.max(0, this.#maxWaitMs), () => this.#open());
    return false;
  }

  /** Call when a group has appended proposals. */
  proposed(proposer: Proposer): void {
    this.#proposedInTick.add(proposer);
    this.#busyGroups = Math.max(this.#busyGroups, this.#proposedInTick.size);
    if (this.#isOpen) this.#inFlight.push(proposer);
  }

  endTurn(): void {
    if (this.#inFlight.length === 0) return;
    const pending = this.#inFlight.reduce((sum, proposer) => sum + proposer.pending.size, 0);
    if (pending < MIN_PENDING || this.#busyGroups <= FEW_GROUPS || this.#maxWaitMs < 1) this.#open();
    else this.#isOpen = false;
  }

  get #maxWaitMs(): number {
    return Math.min(MAX_WAIT_MS, WAIT_PER_LATE_MS * (this.#lateMs - IDLE_LATE_MS));
  }

  #open(): void {
    this.#isOpen = true;
    this.#inFlight = [];
    if (this.#timer === null) return;
    this.#timer.cancel();
    this.#timer = null;
    for (const { schedule } of this.#waiting) schedule();
    this.#waiting = new Set();
  }
}
