/**
 * Finds the replicas that this node should give up because its disk is too full to keep them up to date. It only
 * reports them. The controller removes one from its group if the other members can do without it.
 */
import type { GroupId, Replica, ReplicaHost, ReplicaId } from '../../../raft/index.ts';
import { CONTROLLER_GROUP, groupOf, type UnfitReplica } from '../../../shardctrl/index.ts';
import type { ShardMapCache } from '../map/shard-map-cache.ts';

/** A shortage must last this long before replicas are reported, so that compaction can free space first. */
const SHORT_FOR_MS = 3_000;
/** How long a replica stays reported: enough for a heartbeat and the controller's next round. */
const REPORT_MS = 2_500;
/** How often to measure the replicas' files while the disk is nearly full. */
const MEASURE_MS = 10_000;
/** A replica with less garbage than this is not worth rebuilding. */
const MIN_GARBAGE_BYTES = 8 * 1024 * 1024;

interface SpaceShortageOptions {
  readonly host: ReplicaHost;
  readonly maps: ShardMapCache;
  readonly outOfSpace: () => boolean;
  readonly nearlyFull: () => boolean;
  readonly dataBytesOf: (replica: Replica) => number;
  readonly isLagging: (replica: Replica) => boolean;
}

export class SpaceShortage {
  /** The replicas that do not fit on the disk, in the order in which they should be removed. */
  unfit: readonly UnfitReplica[] = [];
  readonly #options: SpaceShortageOptions;
  #shortMs = 0;
  #reportMs = 0;
  #nearlyFullMs = 0;
  /** The last size of each replica whose files are mostly garbage. */
  #garbageSizes = new Map<Replica, number>();
  #receiving: readonly GroupId[] = [];

  constructor(options: SpaceShortageOptions) {
    this.#options = options;
  }

  /** Call periodically with the length of the period. */
  advance(periodMs: number): void {
    // The space of a replica that has just been removed may be enough for the others.
    if (this.unfit.some(({ group, replica }) => this.#roleOf(group, replica) === null)) {
      this.#shortMs = this.#reportMs = 0;
    }
    const isShort = this.#options.outOfSpace();
    const { host } = this.#options;
    const wasReceiving = this.#receiving;
    this.#receiving = host.groups().filter((group) => host.get(group)!.snapshotIncoming);
    // A snapshot that does not fit is discarded, which ends the shortage until the next attempt has filled the disk again.
    if (isShort && wasReceiving.some((group) => !this.#receiving.includes(group))) this.#shortMs = SHORT_FOR_MS;
    // Brief shortages add up for as long as a replica is behind.
    if (isShort) this.#shortMs += periodMs;
    else if (this.#shortMs > 0 && !this.#isAnyBehind()) this.#shortMs = 0;
    this.#reportMs -= periodMs;
    const behind = isShort && this.#shortMs >= SHORT_FOR_MS ? this.#findUnfit() : [];
    // An empty result must not clear `unfit` early, because `#findUncompactable` may have set it.
    if (behind.length > 0) {
      this.unfit = behind;
      this.#reportMs = REPORT_MS;
    } else if (this.#reportMs <= 0) this.unfit = [];
    this.#nearlyFullMs = this.#options.nearlyFull() ? this.#nearlyFullMs + periodMs : 0;
    if (this.#nearlyFullMs === 0) this.#garbageSizes.clear();
    else if (this.#nearlyFullMs % MEASURE_MS < periodMs) void this.#findUncompactable();
  }

  /**
   * Compaction needs free space too. Without it, a replica that has applied its deletions keeps the disk full forever,
   * although a new copy would be small.
   */
  async #findUncompactable(): Promise<void> {
    const before = this.#garbageSizes;
    const sizes = new Map<Replica, number>();
    for (const replica of this.#shardReplicas()) {
      const dataBytes = this.#options.dataBytesOf(replica);
      // The log cannot be compacted either while the engine has no space to flush.
      const logBytes = this.#options.outOfSpace() ? replica.logBytes : 0;
      const bytes = logBytes + (await replica.engine.sizeBytes().catch(() => 0));
      if (bytes > 4 * dataBytes + MIN_GARBAGE_BYTES) sizes.set(replica, bytes);
    }
    this.#garbageSizes = sizes;
    const stuck = [...sizes].filter(([replica, bytes]) => bytes > 0.9 * (before.get(replica) ?? Infinity));
    if (stuck.length === 0 || this.unfit.length > 0) return;
    this.unfit = stuck.sort((a, b) => b[1] - a[1]).map(([{ group, id }]) => ({ group, replica: id }));
    this.#reportMs = REPORT_MS;
  }

  #shardReplicas(): Replica[] {
    const { host } = this.#options;
    const isListed = ({ group, id }: Replica): boolean =>
      group !== CONTROLLER_GROUP && this.#roleOf(group, id) !== null;
    return host
      .groups()
      .map((group) => host.get(group)!)
      .filter((replica) => replica.failure === null && isListed(replica));
  }

  /**
   * Learners come first, since no group depends on them, and then the largest replicas. The controller's replica takes
   * next to no space, so if it lags, a shard's replica makes room for it.
   */
  #findUnfit(): UnfitReplica[] {
    const { host, isLagging, dataBytesOf } = this.#options;
    const controller = host.get(CONTROLLER_GROUP);
    const rankOf = (replica: Replica): number =>
      this.#roleOf(replica.group, replica.id) === 'learner' ? 2 : Number(isLagging(replica));
    return this.#shardReplicas()
      .map((replica) => ({ replica, rank: rankOf(replica), bytes: dataBytesOf(replica) }))
      .filter(({ rank }) => rank > 0 || (controller !== undefined && isLagging(controller)))
      .sort((a, b) => b.rank - a.rank || b.bytes - a.bytes)
      .map(({ replica }) => ({ group: replica.group, replica: replica.id }));
  }

  #isAnyBehind(): boolean {
    const { host, isLagging } = this.#options;
    const isBehind = (replica: Replica): boolean =>
      isLagging(replica) || replica.snapshotIncoming || this.#roleOf(replica.group, replica.id) === 'learner';
    return host.groups().some((group) => isBehind(host.get(group)!));
  }

  #roleOf(group: GroupId, id: ReplicaId): 'voter' | 'learner' | null {
    const { map } = this.#options.maps;
    const { members = [], joining = [] } = (map && groupOf(map, group)) ?? {};
    if (members.some(({ replica }) => replica === id)) return 'voter';
    return joining.some(({ replica }) => replica === id) ? 'learner' : null;
  }
}
