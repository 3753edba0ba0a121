/**
 * Creates and removes this node's replicas to match the shard map.
 *
 * Changes are based on a map freshly read from the controller. The cached map may be old after a restart or suspend and
 * still list a retired shard, and creating that replica would bootstrap its group a second time. Retired shards are
 * removed without this check once their change history has expired, because shard ids are never reused.
 *
 * A group that still has its initial members is bootstrapped identically by each of them. In any other group a new
 * replica starts empty and waits for a snapshot. So do all replicas of a shard that is split off, until a fork fills
 * them. A decommissioned node keeps its data for the operator to inspect, and so does a diverged replica.
 */
import type { GroupId, ReplicaHost, Timer } from '../../../raft/index.ts';
import {
  CONTROLLER_GROUP,
  type GroupMembers,
  groupsOf,
  isIdTaken,
  isRecovering,
  type ShardMap,
} from '../../../shardctrl/index.ts';
import type { Components } from '../components.ts';
import type { MapResponse } from '../map/controller-methods.ts';

const FETCH_TIMEOUT_MS = 1_000;
const RETRY_MS = 200;

export interface ReplicaReconcilerOptions extends Components<'self' | 'clock' | 'maps'> {
  readonly incarnation: string;
  readonly host: Pick<ReplicaHost, 'has' | 'failed' | 'corrupt' | 'matchesReplica' | 'create' | 'join' | 'remove'>;
  /** False while another replica would exhaust the node's descriptors and keep it from restarting. */
  readonly canCreate: () => boolean;
  /** Reads the latest map from the controller. Resolves to null on timeout. */
  readonly newestMap: (timeoutMs: number) => Promise<MapResponse | null>;
  /** True while watchers or a backup may still read the retired shard. */
  readonly keepsRetired: (shard: GroupId) => boolean;
  readonly failed: (error: unknown) => void;
}

export class ReplicaReconciler {
  readonly #options: ReplicaReconcilerOptions;
  #running = false;
  #dirty = false;
  #retry: Timer | null = null;
  #closed = false;

  constructor(options: ReplicaReconcilerOptions) {
    this.#options = options;
    options.maps.onChange(() => this.check());
  }

  check(): void {
    this.#dirty = true;
    if (this.#running || this.#closed) return;
    this.#running = true;
    this.#run().then(
      () => {
        this.#running = false;
        // `check` may have been called after the loop ended.
        if (this.#dirty) this.check();
      },
      (error: unknown) => {
        this.#running = false;
        if (this.#closed) return;
        this.#options.failed(error);
        this.#scheduleRetry();
      },
    );
  }

  async #run(): Promise<void> {
    while (this.#dirty && !this.#closed) {
      this.#dirty = false;
      if (this.#isExcluded(this.#options.maps.map)) return;
      this.#removeRetired();
      if (this.#needsChanges()) await this.#reconcile();
    }
  }

  /** True if this node was removed, or if the replicas that the map lists for it belong to another incarnation. */
  #isExcluded(map: ShardMap | null): boolean {
    const { self, incarnation } = this.#options;
    return map?.gone.includes(self) === true || isIdTaken(map, { id: self, incarnation });
  }

  #removeRetired(): void {
    const { host, maps, keepsRetired, canCreate } = this.#options;
    for (const group of maps.retired) {
      if (group === CONTROLLER_GROUP || !host.has(group) || host.failed(group)?.diverged) continue;
      const isReadable = keepsRetired(group) && !host.corrupt().some((replica) => replica.group === group);
      // A retired shard is kept for its readers, unless the node is at its replica limit and the map needs changes.
      if (isReadable && (canCreate() || !this.#needsChanges())) this.#scheduleRetry();
      else this.#remove(group);
    }
  }

  /** Checks again afterwards, because the map may call for a replacement. */
  #remove(group: GroupId): void {
    const { host } = this.#options;
    this.#inBackground(host.remove(group).then(() => (host.has(group) ? this.#scheduleRetry() : this.check())));
  }

  /** Runs work without awaiting it. On a full disk it blocks, and must not delay a removal that would free space. */
  #inBackground(work: Promise<void>): void {
    work.catch((error: unknown) => {
      if (this.#closed) return;
      this.#options.failed(error);
      this.#scheduleRetry();
    });
  }

  /** True if the cached map calls for any change. */
  #needsChanges(): boolean {
    const { map } = this.#options.maps;
    return map !== null && groupsOf(map).some(([group, members]) => this.#actionFor(group, members) !== null);
  }

  #actionFor(group: GroupId, { members, joining }: GroupMembers): 'create' | 'remove' | null {
    const { host, self } = this.#options;
    const local = [...joining, ...members].find((member) => member.node === self);
    if (!host.has(group)) {
      // The controller's initial replicas are created once, at bootstrap, and must never be recreated from a map.
      const shouldCreate =
        group === CONTROLLER_GROUP ? joining.some((member) => member.node === self) : local !== undefined;
      return shouldCreate ? 'create' : null;
    }
    if (host.failed(group)?.diverged) return null;
    return local === undefined || !host.matchesReplica(group, local.replica) ? 'remove' : null;
  }

  async #reconcile(): Promise<void> {
    const { maps, newestMap } = this.#options;
    const latest = await newestMap(FETCH_TIMEOUT_MS);
    if (latest === null) return this.#scheduleRetry();
    maps.offer(latest.map, latest.retired, latest.histories);
    if (latest.map.recovery?.generation !== maps.map?.recovery?.generation) return this.#scheduleRetry();
    if (this.#isExcluded(maps.map) || this.#isExcluded(latest.map)) return;
    for (const [group, members] of groupsOf(latest.map)) {
      if (this.#closed || maps.retired.includes(group)) continue;
      // Until a recovery ends, the map may not list the replica that holds a shard's only copy.
      if (group !== CONTROLLER_GROUP && isRecovering(latest.map)) continue;
      const action = this.#actionFor(group, members);
      if (action === 'remove') this.#remove(group);
      if (action !== 'create' || !this.#options.canCreate()) continue;
      this.#inBackground(this.#create(group, members).then(() => this.#onCreated(group)));
    }
    if (this.#needsChanges()) this.#scheduleRetry();
  }

  async #create(group: GroupId, { members, joining, hasInitialMembers }: GroupMembers): Promise<void> {
    const { self, host } = this.#options;
    const initial = members.find((member) => member.node === self);
    if (initial === undefined || !hasInitialMembers) {
      const local = [...joining, ...members].find((member) => member.node === self)!;
      return host.join(group, local.replica);
    }
    const all = members.map(({ node, replica }) => ({ node, id: replica }));
    return host.create(group, initial.replica, all, all[0]!.node === self);
  }

  #scheduleRetry(): void {
    if (this.#closed || this.#retry !== null) return;
    this.#retry = this.#options.clock.after(RETRY_MS, () => {
      this.#retry = null;
      this.check();
    });
  }

  /** The map may have assigned a different replica id while this one was being created. */
  #onCreated(group: GroupId): void {
    if (this.#options.host.has(group)) this.check();
    else this.#scheduleRetry();
  }

  close(): void {
    this.#closed = true;
    this.#retry?.cancel();
  }
}
