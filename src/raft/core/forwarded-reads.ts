/**
 * Batches a follower's ReadIndex requests to the leader. One request is in flight at a time, and is retried until the
 * leader responds or changes. Ids start at a random value, so that a response from before a restart cannot match.
 */

const NUMBER_RANGE = 2 ** 48;
const WAITING_MAX = 65_536;

export class ForwardedReads {
  #waiting: number[] = [];
  #asked: number[] | null = null;
  #number: number;
  #ticks = 0;

  constructor(random: () => number) {
    this.#number = Math.floor(random() * NUMBER_RANGE);
  }

  /** True if a request should be sent. */
  get due(): boolean {
    return this.#asked === null && this.#waiting.length > 0;
  }

  add(context: number): boolean {
    if (this.#waiting.length >= WAITING_MAX) return false;
    this.#waiting.push(context);
    return true;
  }

  /** Moves the waiting reads into a new request and returns its id. */
  ask(): number {
    this.#asked = this.#waiting;
    this.#waiting = [];
    this.#ticks = 0;
    return ++this.#number;
  }

  /** Completes the request and returns its read contexts, or null if `id` is stale. */
  answered(number: number): readonly number[] | null {
    if (this.#asked === null || number !== this.#number) return null;
    const contexts = this.#asked;
    this.#asked = null;
    return contexts;
  }

  /** Returns the id of the request to retry after `every` ticks without a response, otherwise 0. */
  tick(every: number): number {
    if (this.#asked === null) return 0;
    this.#ticks++;
    if (this.#ticks < every) return 0;
    this.#ticks = 0;
    return this.#number;
  }

  /** Removes and returns all read contexts. */
  drain(): readonly number[] {
    const lost = this.#asked === null ? this.#waiting : this.#asked.concat(this.#waiting);
    this.#asked = null;
    this.#waiting = [];
    return lost;
  }
}
