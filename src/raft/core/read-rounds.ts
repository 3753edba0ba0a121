/**
 * Batches ReadIndex requests on the leader (section 6.4). A round records the commit index and confirms leadership with
 * a quorum of heartbeats. Requests that arrive during a round wait for the next, because the heartbeats must be sent
 * after the request.
 */
import type { ReplicaId } from './types.js';

/** Bounds memory while the group has no quorum. */
const WAITING_MAX = 65_536;

export class ReadBatch {
  /** Contexts of local requests. */
  readonly own: number[] = [];
  /** Parallel arrays describing forwarded requests. */
  readonly askers: ReplicaId[] = [];
  readonly numbers: number[] = [];

  get size(): number {
    return this.own.length + this.askers.length;
  }
}

export class ReadRounds {
  #waiting = new ReadBatch();
  #flying: ReadBatch | null = null;
  #round = 0;
  #index = 0;

  /** Number of the round in flight, or 0. */
  get inFlight(): number {
    return this.#flying === null ? 0 : this.#round;
  }

  /** True if a round should start. */
  get due(): boolean {
    return this.#flying === null && this.#waiting.size > 0;
  }

  /** Returns false if the queue is full. */
  askOwn(context: number): boolean {
    if (this.#waiting.size >= WAITING_MAX) return false;
    this.#waiting.own.push(context);
    return true;
  }

  askFor(asker: ReplicaId, number: number): boolean {
    if (this.#waiting.size >= WAITING_MAX) return false;
    this.#waiting.askers.push(asker);
    this.#waiting.numbers.push(number);
    return true;
  }

  /** Returns the number of the new round. */
  start(commit: number): number {
    this.#flying = this.#waiting;
    this.#waiting = new ReadBatch();
    this.#index = commit;
    return ++this.#round;
  }

  /** The index that the round in flight confirms. */
  get index(): number {
    return this.#index;
  }

  /** Ends the round in flight and returns its requests. */
  finish(): ReadBatch {
    const batch = this.#flying as ReadBatch;
    this.#flying = null;
    return batch;
  }

  /** Drops all requests and returns the contexts of the local ones. */
  drainOwn(): readonly number[] {
    const lost = this.#flying === null ? this.#waiting.own : this.#flying.own.concat(this.#waiting.own);
    this.#flying = null;
    this.#waiting = new ReadBatch();
    return lost;
  }
}
