/** Runs one turn for each replica that has work, after pending I/O, and then sends the messages of all of them. */
import type { Clock } from '../ports.ts';
import type { ReadBudget } from './read/read-budget.ts';
import type { Replica } from './replica.ts';

export class TurnLoop {
  readonly #clock: Clock;
  readonly #readBudget: ReadBudget;
  readonly #flush: () => void;
  /** Replaced rather than cleared (docs/design/raft.md, "Garbage collection"). */
  #dirty = new Set<Replica>();
  #scheduled = false;
  #closed = false;

  constructor(clock: Clock, readBudget: ReadBudget, flush: () => void) {
    this.#clock = clock;
    this.#readBudget = readBudget;
    this.#flush = flush;
  }

  schedule(replica: Replica): void {
    this.#dirty.add(replica);
    this.wake();
  }

  wake(): void {
    if (this.#scheduled || this.#closed) return;
    this.#scheduled = true;
    this.#clock.soon(() => this.#turn());
  }

  #turn(): void {
    if (this.#closed) return;
    const dirty = this.#dirty;
    this.#dirty = new Set();
    this.#runReplicas(dirty);
    this.#flush();
    // Reset after the flush, so that the messages just sent do not schedule another turn.
    this.#scheduled = false;
    if (this.#dirty.size > 0) this.wake();
  }

  /** The replica that exhausts the read budget goes last in the next turn, so that it cannot starve the others. */
  #runReplicas(replicas: ReadonlySet<Replica>): void {
    const readBudget = this.#readBudget;
    readBudget.reset();
    let last: Replica | null = null;
    for (const replica of replicas) {
      const hadTime = !readBudget.exhausted;
      replica.runTurn();
      if (hadTime && readBudget.exhausted) last = replica;
    }
    if (last !== null && this.#dirty.delete(last)) this.#dirty.add(last);
  }

  close(): void {
    this.#closed = true;
  }
}
