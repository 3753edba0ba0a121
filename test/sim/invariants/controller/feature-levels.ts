/**
 * Checks the order of an upgrade: the nodes make a level their minimum, then the shards log it, then it becomes active.
 * Also checks that a new shard reaches the cluster's level before it takes any slot.
 */
import { kvMachineOf } from '../../../../src/kv/cluster/replica/state-access.ts';
import {
  activeLevel,
  type ControllerStateMachine,
  type ShardMap,
  SLOT_COUNT,
  SlotState,
  targetLevel,
} from '../../../../src/shardctrl/index.ts';
import type { ClusterState, Invariant, ReplicaView } from '../invariant.ts';

export class FeatureLevels implements Invariant {
  readonly name = 'feature levels';
  readonly #minLevelOf: (node: string) => number;
  /** By shard: the active level when it was created, and the highest level that any replica has applied. */
  readonly #shards = new Map<number, { readonly initial: number; logged: number }>();
  #map: ShardMap | null = null;

  constructor(minLevelOf: (node: string) => number) {
    this.#minLevelOf = minLevelOf;
  }

  check({ changed }: ClusterState): string | null {
    for (const view of changed) {
      const violation = view.group === 0 ? this.#checkController(view) : this.#checkShard(view);
      if (violation !== null) return violation;
    }
    return null;
  }

  #checkController({ replica }: ReplicaView): string | null {
    const before = this.#map;
    const map = (replica.machine as ControllerStateMachine).map();
    if (map === null || map.epoch <= (before?.epoch ?? 0)) return null;
    this.#map = map;
    const [active, target] = [activeLevel(map), targetLevel(map)];
    for (const { id } of map.shards) if (!this.#shards.has(id)) this.#shards.set(id, { initial: active, logged: 0 });
    if (before === null) return null;
    const node = target > targetLevel(before) && before.nodes.find(({ id }) => this.#minLevelOf(id) < target);
    if (node) return `level ${target} was committed before it was the minimum level of ${node.id}`;
    const shard = active > activeLevel(before) && before.shards.find(({ id }) => this.#shards.get(id)!.logged < active);
    return shard ? `level ${active} became active before s${shard.id} logged it` : null;
  }

  #checkShard({ group, replica }: ReplicaView): string | null {
    const shard = this.#shards.get(group);
    if (shard === undefined) return null;
    const machine = kvMachineOf(replica);
    shard.logged = Math.max(shard.logged, machine.level);
    if (machine.level > targetLevel(this.#map)) return `s${group} logged level ${machine.level} before the controller`;
    const tooEarly = machine.level < shard.initial && machine.countIn(SlotState.None) < SLOT_COUNT;
    return tooEarly ? `s${group} took slots before it logged level ${shard.initial}` : null;
  }
}
