/** Tracks the reads waiting at one replica. Kept cheap, because `read_flood` sends tens of thousands at once. */
import type { Replica } from '../../../../src/raft/index.ts';

type Waiter = Parameters<Replica['read']>[0];

export class WaitingReads {
  /** In arrival order. Completed reads stay until none is waiting. */
  #reads: WaitingRead[] = [];
  #oldest = 0;
  count = 0;
  readonly onRejected: () => void;

  constructor(onRejected: () => void) {
    this.onRejected = onRejected;
  }

  /** Start time of the oldest waiting read, or null. */
  get oldestMs(): number | null {
    return this.count === 0 ? null : this.#reads[this.#oldest]!.startMs;
  }

  /** Returns a wrapper for `waiter` that calls `served` before `ready`. */
  add(startMs: number, waiter: Waiter, served: () => void): Waiter {
    const read = new WaitingRead(this, startMs, waiter, served);
    this.#reads.push(read);
    this.count++;
    return read;
  }

  remove(read: WaitingRead): void {
    if (!read.waits) return;
    read.waits = false;
    if (--this.count > 0) {
      while (!this.#reads[this.#oldest]!.waits) this.#oldest++;
      return;
    }
    this.#reads = [];
    this.#oldest = 0;
  }
}

class WaitingRead {
  readonly #owner: WaitingReads;
  readonly startMs: number;
  readonly #waiter: Waiter;
  readonly #served: () => void;
  waits = true;

  constructor(owner: WaitingReads, startMs: number, waiter: Waiter, served: () => void) {
    this.#owner = owner;
    this.startMs = startMs;
    this.#waiter = waiter;
    this.#served = served;
  }

  ready(): void {
    this.#owner.remove(this);
    this.#served();
    this.#waiter.ready();
  }

  rejected(): void {
    this.#owner.remove(this);
    this.#owner.onRejected();
    this.#waiter.rejected();
  }
}
