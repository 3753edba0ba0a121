/**
 * Batches ReadIndex requests on the leader (section 6.4). A round records the commit index and confirms leadership with
 * a quorum of heartbeats. A request that arrives during a round waits for the next. The current round's index and
 * heartbeats are older than the request, so they could miss a write that was acknowledged in between.
 */
import type { ReplicaId } from '../types.ts';

/** Bounds memory while the group has no quorum. */
const MAX_WAITING = 65_536;

export class ReadBatch {
  /** Contexts of local requests. */
  readonly own: number[] = [];
  /** Parallel arrays describing forwarded requests. */
  readonly followers: ReplicaId[] = [];
  readonly requestIds: number[] = [];

  get size(): number {
    return this.own.length + this.followers.length;
  }
}

export class ReadRounds {
  #waiting = new ReadBatch();
  #current: ReadBatch | null = null;
  #round = 0;
  #index = 0;

  /** Number of the round in flight, or 0. */
  get inFlight(): number {
    return this.#current === null ? 0 : this.#round;
  }

  /** True if a round should start. */
  get due(): boolean {
    return this.#current === null && this.#waiting.size > 0;
  }

  /** Returns false if the queue is full. */
  addOwn(context: number): boolean {
    if (this.#waiting.size >= MAX_WAITING) return false;
    this.#waiting.own.push(context);
    return true;
  }

  addForwarded(follower: ReplicaId, requestId: number): boolean {
    if (this.#waiting.size >= MAX_WAITING) return false;
    this.#waiting.followers.push(follower);
    this.#waiting.requestIds.push(requestId);
    return true;
  }

  /** Returns the number of the new round. */
  start(commit: number): number {
    if (this.#current !== null) throw new Error(`invariant: ReadIndex round ${this.#round} is still in flight`);
    this.#current = this.#waiting;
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
    const batch = this.#current;
    if (batch === null) throw new Error('invariant: no ReadIndex round is in flight');
    this.#current = null;
    return batch;
  }

  /** Drops all requests and returns the contexts of the local ones. */
  drainOwn(): readonly number[] {
    const lost = this.#current === null ? this.#waiting.own : this.#current.own.concat(this.#waiting.own);
    this.#current = null;
    this.#waiting = new ReadBatch();
    return lost;
  }
}
