/**
 * Batches a follower's ReadIndex requests to the leader (section 6.4). One request is in flight at a time, and is
 * retried until the leader responds or changes. Ids start at a random value. If they started at 0, a delayed response
 * from before a restart could match a new request, and give it a read index that is too old.
 */

const ID_RANGE = 2 ** 48;
const MAX_WAITING = 65_536;

export class ForwardedReads {
  #waiting: number[] = [];
  #inFlight: number[] | null = null;
  #id: number;
  #ticks = 0;

  constructor(random: () => number) {
    this.#id = Math.floor(random() * ID_RANGE);
  }

  /** True if a request should be sent. */
  get due(): boolean {
    return this.#inFlight === null && this.#waiting.length > 0;
  }

  add(context: number): boolean {
    if (this.#waiting.length >= MAX_WAITING) return false;
    this.#waiting.push(context);
    return true;
  }

  /**
   * Moves the waiting reads into a new request and returns its id. They could not join the previous request, whose read
   * index may have been fixed before they arrived.
   */
  start(): number {
    if (this.#inFlight !== null) throw new Error('invariant: a forwarded read is still in flight');
    this.#inFlight = this.#waiting;
    this.#waiting = [];
    this.#ticks = 0;
    return ++this.#id;
  }

  /** Completes the request and returns its read contexts, or null if `id` is stale. */
  finish(id: number): readonly number[] | null {
    if (this.#inFlight === null || id !== this.#id) return null;
    const contexts = this.#inFlight;
    this.#inFlight = null;
    return contexts;
  }

  /** Returns the id of the request to retry after `every` ticks without a response, otherwise 0. */
  tick(every: number): number {
    if (this.#inFlight === null) return 0;
    this.#ticks++;
    if (this.#ticks < every) return 0;
    this.#ticks = 0;
    return this.#id;
  }

  /** Removes and returns all read contexts. */
  drain(): readonly number[] {
    const lost = this.#inFlight === null ? this.#waiting : this.#inFlight.concat(this.#waiting);
    this.#inFlight = null;
    this.#waiting = [];
    return lost;
  }
}
