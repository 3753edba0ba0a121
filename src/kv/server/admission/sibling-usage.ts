/**
 * Tells the other workers of a node what the tokens with limits have used here, so that the limits hold for the whole node.
 * Giving each worker an equal part instead would leave a client with one connection only that part.
 */

/** The pause between reports, for each worker of the node. Every report goes to all other workers. */
const GAP_MS_PER_WORKER = 5;

/** By client. */
export interface LimitedUsage {
  /** The requests since the previous report, as the time for which the client's rate limit allows them. */
  readonly costsMs: ReadonlyMap<string, number>;
  /** The watches that are open. */
  readonly watches: ReadonlyMap<string, number>;
}

export class SiblingUsage {
  readonly workers: number;
  /** Those of all other workers together. */
  watches: LimitedUsage['watches'] = new Map();
  readonly #send: (usage: LimitedUsage) => void;
  readonly #ownWatches = new Map<string, number>();
  #costsMs = new Map<string, number>();
  #isPausing = false;
  #hasChanged = false;

  constructor(workers: number, send: (usage: LimitedUsage) => void) {
    this.workers = workers;
    this.#send = send;
  }

  addCost(client: string, costMs: number): void {
    this.#costsMs.set(client, (this.#costsMs.get(client) ?? 0) + costMs);
    this.#report();
  }

  /** A client that opens one watch after another must not outrun the report, so this one does not wait for its turn. */
  setWatches(client: string, count: number): void {
    if (count === (this.#ownWatches.get(client) ?? 0)) return;
    if (count === 0) this.#ownWatches.delete(client);
    else this.#ownWatches.set(client, count);
    this.#flush();
  }

  #report(): void {
    this.#hasChanged = true;
    if (this.#isPausing) return;
    this.#flush();
    this.#isPausing = true;
    setTimeout(() => {
      this.#isPausing = false;
      if (this.#hasChanged) this.#report();
    }, GAP_MS_PER_WORKER * this.workers).unref();
  }

  #flush(): void {
    this.#send({ costsMs: this.#costsMs, watches: this.#ownWatches });
    this.#costsMs = new Map();
    this.#hasChanged = false;
  }
}
