/**
 * Finds the keys that a lost shard keeps locked on other shards. Only a transaction's home shard can decide it, so its
 * locks stay until that shard has a majority again. While a shard is lost, each node asks all others for those keys.
 */
import * as z from 'zod';
import type { Clock, GroupId, NodeId, ReplicaHost } from '../../../raft/index.js';
import { slotOfRange } from '../../api/data/key-range.js';
import type { KeyRange } from '../../api/index.js';
import { type LockKey, lockKey } from '../../storage/store/index.js';
import type { Rpc } from '../rpc/rpc.js';
import { defineMethod, Method } from '../rpc/typed-rpc.js';
import { kvMachineOf, shardReplicas } from './state-access.js';

const POLL_MS = 2_000;
/** Limits the locked keys that one node reports. Requests for further ones wait until their timeout. */
const MAX_LOCKED_KEYS = 4_096;

/** Returns the keys that transactions of the `homes` have locked on the receiver's leaders, each with its home. */
const lockedKeysMethod = defineMethod(
  Method.LockedKeys,
  z.object({ homes: z.array(z.int()) }),
  z.array(z.tuple([z.string(), z.int()])),
);

export interface StuckLock extends LockKey {
  /** The lost shard that must decide the transaction. */
  readonly home: GroupId;
}

export interface StuckLocksOptions {
  readonly clock: Clock;
  readonly rpc: Rpc;
  readonly host: ReplicaHost;
}

export class StuckLocks {
  readonly #options: StuckLocksOptions;
  #byName = new Map<string, StuckLock>();
  #bySlot = new Map<number, StuckLock[]>();
  #polledMs = Number.NEGATIVE_INFINITY;

  constructor(options: StuckLocksOptions) {
    this.#options = options;
    options.rpc.serve(lockedKeysMethod, ({ homes }) =>
      shardReplicas(options.host)
        .flatMap((replica) => (replica.isLeader ? kvMachineOf(replica).txns.allPrepared() : []))
        .filter(({ id }) => homes.includes(id.home))
        .flatMap(({ id, keys }) => keys.map(({ name }): [string, GroupId] => [name, id.home]))
        .slice(0, MAX_LOCKED_KEYS),
    );
  }

  get isEmpty(): boolean {
    return this.#byName.size === 0;
  }

  get all(): StuckLock[] {
    return [...this.#byName.values()];
  }

  /** Returns the locks on these keys, which are given by `lockName`. */
  on(names: readonly string[]): StuckLock[] {
    return names.flatMap((name) => this.#byName.get(name) ?? []);
  }

  /** Returns the locks in a range of one slot. A wider range needs no such check, because it needs the lost shard itself. */
  within(range: KeyRange): StuckLock[] {
    const slot = slotOfRange(range);
    const locks = slot === null ? undefined : this.#bySlot.get(slot);
    return locks?.filter(({ key }) => key.compare(range.start) >= 0 && key.compare(range.end!) < 0) ?? [];
  }

  /** Asks the nodes for the locks of the lost `homes`, unless that was done recently. */
  async poll(homes: GroupId[], nodes: () => readonly NodeId[]): Promise<void> {
    const { clock, rpc } = this.#options;
    if (homes.length === 0) return this.#replace([]);
    if (clock.monotonicMs() - this.#polledMs < POLL_MS) return;
    this.#polledMs = clock.monotonicMs();
    const results = await Promise.all(nodes().map((node) => rpc.request(node, lockedKeysMethod, { homes }, POLL_MS)));
    const found = results.flatMap((result) => (result.kind === 'reply' ? result.value : []));
    this.#replace(found.map(([name, home]) => ({ ...lockKey(Buffer.from(name, 'latin1')), home })));
  }

  #replace(locks: readonly StuckLock[]): void {
    if (locks.length === 0 && this.isEmpty) return;
    this.#byName = new Map(locks.map((lock) => [lock.name, lock]));
    this.#bySlot = new Map();
    for (const lock of this.#byName.values()) {
      if (!this.#bySlot.has(lock.slot)) this.#bySlot.set(lock.slot, []);
      this.#bySlot.get(lock.slot)!.push(lock);
    }
  }
}
