/**
 * Limits the number of one client's in-flight requests on this node and the total size of their values. The limits are
 * per client, so that none can get another's requests rejected. The node's byte budget bounds their sum.
 *
 * Requests to an unavailable shard wait until their deadline and must not starve the other shards. With several shards,
 * each may therefore use only as much as remains free (the dynamic threshold of Choudhury and Hahne, 1998): one stalled
 * shard gets half of the capacity, two get a third each.
 */
import type { GroupId } from '../../../raft/index.ts';
import { shardName } from '../../../shardctrl/index.ts';

interface AdmissionLimits {
  readonly operations: number;
  readonly bytes: number;
}

interface Usage {
  operations: number;
  bytes: number;
}

interface ClientUsage extends Usage {
  readonly byShard: Map<GroupId, Usage>;
}

/** Idle clients are forgotten beyond this number. */
const CLIENTS_KEPT = 256;

export class Admission {
  readonly #limits: AdmissionLimits;
  readonly #shardCount: () => number;
  readonly #clients = new Map<string, ClientUsage>();
  /** The operations of all clients that are in flight. */
  active = 0;

  constructor(limits: AdmissionLimits, shardCount: () => number) {
    this.#limits = limits;
    this.#shardCount = shardCount;
  }

  /** Returns the rejection reason, or null if admitted. Call `leave` exactly once per admitted request. */
  enter(client: string, shard: GroupId, bytes: number, operations = 1): string | null {
    const total = this.#clients.get(client) ?? { operations: 0, bytes: 0, byShard: new Map<GroupId, Usage>() };
    const usage = total.byShard.get(shard) ?? { operations: 0, bytes: 0 };
    const freeOperations = this.#limits.operations - total.operations;
    const freeBytes = this.#limits.bytes - total.bytes;
    if (freeOperations < operations) return `${total.operations} requests are in flight on this node`;
    if (this.#shardCount() > 1) {
      if (usage.operations + operations > freeOperations) {
        return `${usage.operations} requests to shard ${shardName(shard)} are in flight on this node`;
      }
      if (bytes > 0 && usage.bytes + bytes > freeBytes) {
        return `writes of ${usage.bytes} bytes to shard ${shardName(shard)} are in flight on this node`;
      }
    }
    if (bytes > freeBytes) return `writes of ${total.bytes} bytes are in flight on this node`;
    if (total.operations === 0) this.#clients.set(client, total);
    if (usage.operations === 0) total.byShard.set(shard, usage);
    add(usage, operations, bytes);
    add(total, operations, bytes);
    this.active += operations;
    return null;
  }

  leave(client: string, shard: GroupId, bytes: number, operations = 1): void {
    const total = this.#clients.get(client);
    const usage = total?.byShard.get(shard);
    if (total === undefined || usage === undefined || usage.operations <= 0)
      throw new Error(`invariant: no admitted request for shard ${shard}`);
    add(usage, -operations, -bytes);
    add(total, -operations, -bytes);
    this.active -= operations;
    if (total.operations === 0 && this.#clients.size > CLIENTS_KEPT) this.#clients.delete(client);
  }

  clear(): void {
    this.#clients.clear();
    this.active = 0;
  }
}

function add(usage: Usage, operations: number, bytes: number): void {
  usage.operations += operations;
  usage.bytes += bytes;
}
