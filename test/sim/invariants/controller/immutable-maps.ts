/** Checks that the shard map of an epoch never changes, on any replica or in later historical queries. */
import type { Replica } from '../../../../src/raft/index.ts';
import type { ControllerStateMachine, ShardMap } from '../../../../src/shardctrl/index.ts';
import { type ClusterState, hasUsableState, type Invariant } from '../invariant.ts';

export class ImmutableMaps implements Invariant {
  readonly name = 'immutable maps';
  /** By epoch. */
  readonly #maps = new Map<number, string>();
  /** A map is never changed in place. */
  readonly #seen = new WeakMap<Replica, ShardMap>();

  check(state: ClusterState): string | null {
    for (const { node, group, replica } of state.changed) {
      if (group !== 0 || !hasUsableState(replica)) continue;
      const map = (replica.machine as ControllerStateMachine).map();
      if (map === null || this.#seen.get(replica) === map) continue;
      this.#seen.set(replica, map);
      const text = JSON.stringify(map);
      const before = this.#maps.get(map.epoch);
      if (before === undefined) this.#maps.set(map.epoch, text);
      else if (before !== text) return `epoch ${map.epoch} is ${text} on ${node}, it was ${before}`;
    }
    return null;
  }

  /** Queries the replica for every epoch seen so far. Returns the violation, or null. */
  checkHistory(machine: Pick<ControllerStateMachine, 'mapAt'>): string | null {
    for (const [epoch, text] of this.#maps) {
      const now = JSON.stringify(machine.mapAt(epoch));
      if (now !== text) return `${this.name}: epoch ${epoch} is returned as ${now}, it was ${text}`;
    }
    return null;
  }
}
