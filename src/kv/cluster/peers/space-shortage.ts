/**
 * Finds the replicas that this node should give up because its disk is too full to keep them up to date. It only
 * reports them. The controller removes one from its group if the other members can do without it.
 */
import type { GroupId, Replica, ReplicaHost, ReplicaId } from '../../../raft/index.js';
import { CONTROLLER_GROUP, groupOf, type UnfitReplica } from '../../../shardctrl/index.js';
import type { ShardMapCache } from '../map/shard-map-cache.js';

/** Compaction gets this long to make room. */
const SHORT_FOR_MS = 3_000;
/** Long enough for a heartbeat and the controller's next round. */
const REPORT_MS = 2_500;

interface SpaceShortageOptions {
  readonly host: ReplicaHost;
  readonly maps: ShardMapCache;
  readonly outOfSpace: () => boolean;
  readonly dataBytesOf: (replica: Replica) => number;
  readonly isLagging: (replica: Replica) => boolean;
}

export class SpaceShortage {
  /** In the order in which they should be given up. */
  unfit: readonly UnfitReplica[] = [];
  readonly #options: SpaceShortageOptions;
  #shortMs = 0;
  #reportMs = 0;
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
    if (isShort && this.#shortMs >= SHORT_FOR_MS) {
      this.unfit = this.#findUnfit();
      this.#reportMs = REPORT_MS;
    } else if (this.#reportMs <= 0) this.unfit = [];
  }

  /**
   * Learners come first, since no group depends on them, and then the largest replicas. The controller's replica takes
   * next to no space, so if it lags, a shard's replica makes room for it.
   */
  #findUnfit(): UnfitReplica[] {
    const { host, isLagging, dataBytesOf } = this.#options;
    const controller = host.get(CONTROLLER_GROUP);
    const replicas = host
      .groups()
      .flatMap((group) => host.get(group) ?? [])
      .filter(
        ({ group, id, failure }) => group !== CONTROLLER_GROUP && failure === null && this.#roleOf(group, id) !== null,
      );
    const rankOf = (replica: Replica): number =>
      this.#roleOf(replica.group, replica.id) === 'learner' ? 2 : Number(isLagging(replica));
    return replicas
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
