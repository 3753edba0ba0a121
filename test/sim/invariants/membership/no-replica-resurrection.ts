/**
 * A shard's replica that was removed is not made again (F59): it would be empty, under the name of one that has voted and confirmed
 * entries. Mostly nobody talks to it, and it is removed once more: by the calm nothing shows that it was there.
 */
import { type GroupId, ReplicaHost, type ReplicaId } from '../../../../src/raft/index.js';
import { CONTROLLER_GROUP, groupOf, type ShardMap } from '../../../../src/shardctrl/index.js';
import { before, withStandIns } from '../../common/spy.js';
import { nameOf } from '../invariant.js';

export class NoSecondBeginning {
  readonly #newestMap: () => ShardMap | null;
  readonly #failed: (what: string) => void;
  /** By group and id, which name one replica for ever (F24). */
  readonly #removed = new Set<string>();

  constructor(newestMap: () => ShardMap | null, failed: (what: string) => void) {
    this.#newestMap = newestMap;
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    function makes(this: ReplicaHost, group: GroupId, id: ReplicaId): void {
      if (!this.has(group)) self.made(group, id);
    }
    return withStandIns(run, [
      before(ReplicaHost.prototype, 'create', makes),
      before(ReplicaHost.prototype, 'join', makes),
      before(ReplicaHost.prototype, 'remove', function (group) {
        const replica = this.get(group);
        if (replica !== undefined) self.removed(group, replica.id);
      }),
    ]);
  }

  removed(group: GroupId, id: ReplicaId): void {
    this.#removed.add(`${group} ${id}`);
  }

  made(group: GroupId, id: ReplicaId): void {
    // A founder that has lost its disk begins the controller anew, and cannot know better.
    if (group === CONTROLLER_GROUP || !this.#removed.has(`${group} ${id}`)) return;
    const map = this.#newestMap();
    const members = map === null ? [] : (groupOf(map, group)?.members ?? []);
    // One that the controller still wants is not a mistake of whoever makes it.
    if (members.some(({ replica }) => replica === id)) return;
    this.#failed(`no second beginning: replica ${id} of ${nameOf(group)} was removed, and is made again`);
  }
}
