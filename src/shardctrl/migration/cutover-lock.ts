/**
 * One batch of a source is frozen at a time: those that wait are still served, so that the sum of pauses stays short
 * and the copy of one does not slow down the other's.
 */
import type { GroupId } from '../../raft/index.js';

export class FrozenGate {
  readonly #queues = new Map<GroupId, (() => void)[]>();
  /** How many frozen batches wait for the word of each destination. */
  readonly #owing = new Map<GroupId, number>();

  /** Resolves, in order of calls, to what must be called once when the source may freeze the next batch. */
  enter(source: GroupId): Promise<() => void> {
    const queue = this.#queues.get(source);
    if (queue === undefined) {
      this.#queues.set(source, []);
      return Promise.resolve(this.#exitOf(source));
    }
    return new Promise((resolve) => queue.push(() => resolve(this.#exitOf(source))));
  }

  /** Slots stay frozen until `destination` has written something down: resolves as `word` does. */
  async owed<T>(destination: GroupId, word: Promise<T>): Promise<T> {
    this.#owing.set(destination, (this.#owing.get(destination) ?? 0) + 1);
    try {
      return await word;
    } finally {
      const left = this.#owing.get(destination)! - 1;
      if (left === 0) this.#owing.delete(destination);
      else this.#owing.set(destination, left);
    }
  }

  /** Whatever is frozen for it now might stay so as well: its disks may have become full. */
  owes(destination: GroupId): boolean {
    return this.#owing.has(destination);
  }

  #exitOf(source: GroupId): () => void {
    let left = false;
    return () => {
      if (left) return;
      left = true;
      const next = this.#queues.get(source)?.shift();
      if (next === undefined) this.#queues.delete(source);
      else next();
    };
  }
}
