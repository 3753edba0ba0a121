/**
 * Checks that a removed shard replica is never created again. It would be empty, under an id that has voted and
 * acknowledged entries. Such a replica is usually removed again soon, so the final checks would miss it.
 */
import { type GroupId, ReplicaHost, type ReplicaId } from '../../../../src/raft/index.ts';
import { CONTROLLER_GROUP, groupOf, type ShardMap } from '../../../../src/shardctrl/index.ts';
import { beforeCall, withSpies } from '../../common/spy.ts';
import { groupName } from '../invariant.ts';

export class NoReplicaResurrection {
  readonly #newestMap: () => ShardMap | null;
  readonly #failed: (what: string) => void;
  /** Keyed by group and replica id, which is never reused. */
  readonly #removed = new Set<string>();

  constructor(newestMap: () => ShardMap | null, failed: (what: string) => void) {
    this.#newestMap = newestMap;
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    function onCreate(this: ReplicaHost, group: GroupId, id: ReplicaId): void {
      if (!this.has(group)) self.created(group, id);
    }
    return withSpies(run, [
      beforeCall(ReplicaHost.prototype, 'create', onCreate),
      beforeCall(ReplicaHost.prototype, 'join', onCreate),
      beforeCall(ReplicaHost.prototype, 'remove', function (group) {
        const replica = this.get(group);
        if (replica !== undefined) self.removed(group, replica.id);
      }),
    ]);
  }

  removed(group: GroupId, id: ReplicaId): void {
    this.#removed.add(`${group} ${id}`);
  }

  created(group: GroupId, id: ReplicaId): void {
    // A wiped initial member cannot avoid bootstrapping the controller again.
    if (group === CONTROLLER_GROUP || !this.#removed.has(`${group} ${id}`)) return;
    const map = this.#newestMap();
    const members = map === null ? [] : (groupOf(map, group)?.members ?? []);
    // The node is not at fault if the map still lists the replica.
    if (members.some(({ replica }) => replica === id)) return;
    this.#failed(`replica resurrection: replica ${id} of ${groupName(group)} was removed and created again`);
  }
}
