/**
 * Limits the number of in-flight requests on this node and the total size of their values.
 *
 * Requests to an unavailable shard wait until their deadline and must not starve the other shards. With several shards,
 * each may therefore use only as much as remains free (the dynamic threshold of Choudhury and Hahne, 1998): one stalled
 * shard gets half of the capacity, two get a third each.
 */
import type { GroupId } from '../../../raft/index.js';
import { shardName } from '../../../shardctrl/index.js';

interface AdmissionLimits {
  readonly operations: number;
  readonly bytes: number;
}

interface Usage {
  operations: number;
  bytes: number;
}

export class Admission {
  readonly #limits: AdmissionLimits;
  readonly #shardCount: () => number;
  readonly #byShard = new Map<GroupId, Usage>();
  readonly #total: Usage = { operations: 0, bytes: 0 };
  /** Total number of requests admitted. */
  admitted = 0;

  constructor(limits: AdmissionLimits, shardCount: () => number) {
    this.#limits = limits;
    this.#shardCount = shardCount;
  }

  /** Returns the rejection reason, or null if admitted. Call `leave` exactly once per admitted request. */
  enter(shard: GroupId, bytes: number): string | null {
    const total = this.#total;
    const usage = this.#byShard.get(shard) ?? { operations: 0, bytes: 0 };
    const freeOperations = this.#limits.operations - total.operations;
    const freeBytes = this.#limits.bytes - total.bytes;
    if (freeOperations <= 0) return `${total.operations} requests are in flight on this node`;
    if (this.#shardCount() > 1) {
      if (usage.operations >= freeOperations) {
        return `${usage.operations} requests to shard ${shardName(shard)} are in flight on this node`;
      }
      if (bytes > 0 && usage.bytes + bytes > freeBytes) {
        return `writes of ${usage.bytes} bytes to shard ${shardName(shard)} are in flight on this node`;
      }
    }
    if (bytes > freeBytes) return `writes of ${total.bytes} bytes are in flight on this node`;
    this.#byShard.set(shard, usage);
    add(usage, 1, bytes);
    add(total, 1, bytes);
    this.admitted++;
    return null;
  }

  leave(shard: GroupId, bytes: number): void {
    const usage = this.#byShard.get(shard);
    if (usage === undefined || usage.operations <= 0)
      throw new Error(`invariant: no admitted request for shard ${shard}`);
    add(usage, -1, -bytes);
    add(this.#total, -1, -bytes);
  }

  clear(): void {
    this.#byShard.clear();
    this.#total.operations = this.#total.bytes = 0;
  }
}

function add(usage: Usage, operations: number, bytes: number): void {
  usage.operations += operations;
  usage.bytes += bytes;
}
