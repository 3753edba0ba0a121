/**
 * Finds what is locked on healthy shards by transactions of a *lost* shard, one that has long had no leader.
 * Only a transaction's *home* shard can commit or abort it, so if the home is lost, the locks stay until it has a
 * majority again. While a shard is lost, each node asks all reachable nodes for those keys, so that requests for the
 * keys can fail at once instead of waiting for their timeout.
 */
import * as z from 'zod';
import type { Clock, GroupId, NodeId, ReplicaHost } from '../../../raft/index.ts';
import { slotOfRange } from '../../api/data/key-range.ts';
import type { KeyRange } from '../../api/index.ts';
import {
  isInRanges,
  type LockKey,
  lockKey,
  type NameRange,
  nameRange,
  type Prepared,
} from '../../storage/store/index.ts';
import type { ShardMapCache } from '../map/shard-map-cache.ts';
import { kvMachineOf, shardReplicas } from '../replica/state-access.ts';
import { gather } from '../rpc/gather.ts';
import type { Rpc } from '../rpc/rpc.ts';
import { defineMethod, Method } from '../rpc/typed-rpc.ts';

const POLL_MS = 2_000;
/** Limits the locked keys that one node reports. A request for an unreported key waits until its timeout. */
const MAX_LOCKED_KEYS = 4_096;

/**
 * Returns the keys that transactions of the `homes` have locked on the shards that the receiver leads, each with its
 * transaction's home. A range, which needs feature level 5, is given by its start, and also has its end and its shard.
 */
const lockedKeysMethod = defineMethod(
  Method.LockedKeys,
  z.object({ homes: z.array(z.int()) }),
  z.array(z.union([z.tuple([z.string(), z.int()]), z.tuple([z.string(), z.int(), z.string(), z.int()])])),
);

export interface StuckLock extends LockKey {
  /** The lost shard that must decide the transaction. */
  readonly home: GroupId;
}

interface StuckRange extends NameRange {
  readonly home: GroupId;
  /** The lock affects only the keys of this shard. */
  readonly shard: GroupId;
}

type Reported = [name: string, home: GroupId] | [start: string, home: GroupId, end: string, shard: GroupId];

const locksOf = (shard: GroupId, { id, keys, ranges = [] }: Prepared): Reported[] => [
  ...ranges.map(nameRange).map(({ start, end }): Reported => [start, id.home, end, shard]),
  ...keys.map(({ name }): Reported => [name, id.home]),
];

export interface StuckLocksOptions {
  readonly maps: Pick<ShardMapCache, 'ownerOf'>;
  readonly clock: Clock;
  readonly rpc: Rpc;
  readonly host: ReplicaHost;
}

export class StuckLocks {
  readonly #options: StuckLocksOptions;
  #byName = new Map<string, StuckLock>();
  #bySlot = new Map<number, StuckLock[]>();
  #ranges: StuckRange[] = [];
  #polledMs = Number.NEGATIVE_INFINITY;

  constructor(options: StuckLocksOptions) {
    this.#options = options;
    options.rpc.serve(lockedKeysMethod, ({ homes }) =>
      shardReplicas(options.host)
        .filter(({ isLeader }) => isLeader)
        .flatMap((replica) =>
          kvMachineOf(replica)
            .txns.allPrepared()
            .flatMap((part) => (homes.includes(part.id.home) ? locksOf(replica.group, part) : [])),
        )
        .slice(0, MAX_LOCKED_KEYS),
    );
  }

  get isEmpty(): boolean {
    return this.#byName.size + this.#ranges.length === 0;
  }

  get all(): StuckLock[] {
    return [...this.#byName.values()];
  }

  get ranges(): readonly StuckRange[] {
    return this.#ranges;
  }

  /** Returns the locks that keep these keys from being written: their own, and those of the ranges around them. */
  onWrites(keys: readonly LockKey[]): StuckLock[] {
    const { maps } = this.#options;
    return keys.flatMap((key) => {
      const range = this.#ranges.find((each) => isInRanges([each], key.name) && maps.ownerOf(key.slot) === each.shard);
      return this.#byName.get(key.name) ?? (range === undefined ? [] : { ...key, home: range.home });
    });
  }

  /** Returns the locks on the keys in these ranges. */
  inRanges(ranges: readonly NameRange[]): StuckLock[] {
    return ranges.length === 0 ? [] : this.all.filter(({ name }) => isInRanges(ranges, name));
  }

  /** Returns the locks on these keys, which are given by `lockName`. */
  on(names: readonly string[]): StuckLock[] {
    return names.flatMap((name) => this.#byName.get(name) ?? []);
  }

  /**
   * Returns the locks in a range whose keys all have the same slot. For any other range it returns no locks: such a
   * range can have keys on every shard, so a request for it needs the lost shard anyway.
   */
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
    const { replies } = await gather(rpc, nodes(), lockedKeysMethod, { homes }, POLL_MS);
    this.#replace([...replies.values()].flat());
  }

  #replace(reported: readonly Reported[]): void {
    if (reported.length === 0 && this.isEmpty) return;
    this.#byName = new Map();
    this.#ranges = [];
    for (const [name, home, end, shard] of reported) {
      if (end === undefined) this.#byName.set(name, { ...lockKey(Buffer.from(name, 'latin1')), home });
      else this.#ranges.push({ start: name, end, home, shard: shard! });
    }
    this.#bySlot = Map.groupBy(this.#byName.values(), ({ slot }) => slot);
  }
}
