/**
 * How many operations may be under way on this node, and how many bytes of values they may hold: in all, and for one shard. Shards that do not
 * answer keep their operations waiting up to their deadlines; they must not take the places of all the others (F44).
 *
 * Where there are several, a shard may take as much as is left free (the dynamic threshold of Choudhury and Hahne, 1998): one alone half of it,
 * two a third each. So there is always room for one more.
 */
import type { GroupId } from '../../raft/index.js';
import { shardName } from '../../shardctrl/index.js';

export interface AdmissionLimits {
  readonly operations: number;
  readonly bytes: number;
}

interface Taken {
  operations: number;
  bytes: number;
}

export class Admission {
  readonly #limits: AdmissionLimits;
  readonly #shards: () => number;
  readonly #taken = new Map<GroupId, Taken>();
  readonly #all: Taken = { operations: 0, bytes: 0 };
  /** Ever. */
  admitted = 0;

  /** `shards`: how many there are now. */
  constructor(limits: AdmissionLimits, shards: () => number) {
    this.#limits = limits;
    this.#shards = shards;
  }

  /** null: it is in, and has to leave once. Else why not. */
  enter(shard: GroupId, bytes: number): string | null {
    const all = this.#all;
    const taken = this.#taken.get(shard) ?? { operations: 0, bytes: 0 };
    const free = { operations: this.#limits.operations - all.operations, bytes: this.#limits.bytes - all.bytes };
    if (free.operations <= 0) return `${all.operations} requests are under way on this node`;
    if (this.#shards() > 1) {
      const under = `to shard ${shardName(shard)} are under way on this node`;
      if (taken.operations >= free.operations) return `${taken.operations} requests ${under}`;
      if (bytes > 0 && taken.bytes + bytes > free.bytes) return `writes of ${taken.bytes} bytes ${under}`;
    }
    this.#taken.set(shard, taken);
    add(taken, 1, bytes);
    add(all, 1, bytes);
    this.admitted++;
    return null;
  }

  leave(shard: GroupId, bytes: number): void {
    const taken = this.#taken.get(shard);
    if (taken === undefined || taken.operations <= 0) throw new Error(`invariant: nobody is in for shard ${shard}`);
    add(taken, -1, -bytes);
    add(this.#all, -1, -bytes);
  }

  clear(): void {
    this.#taken.clear();
    this.#all.operations = this.#all.bytes = 0;
  }
}

function add(taken: Taken, operations: number, bytes: number): void {
  taken.operations += operations;
  taken.bytes += bytes;
}
