/** Finds shards with all members running, for scenarios that take one member away. */
import type { ShardMap } from '../../../../src/shardctrl/index.ts';
import type { RunContext } from '../../cluster/run-context.ts';
import { newestLeaderOf, type ReplicaView } from '../../invariants/invariant.ts';
import { healthyMap } from './healthy-map.ts';

export interface HealthyShard extends Pick<ShardMap['shards'][number], 'id' | 'slots'> {
  readonly leader: ReplicaView;
  readonly followers: readonly ReplicaView[];
}

/** Returns the shards that have slots, a leader and enough members, or nothing if any node is unhealthy. */
export function healthyShards(run: RunContext, membersMin: number): readonly HealthyShard[] {
  const shards = healthyMap(run)?.shards ?? [];
  const views = run.cluster.replicas();
  return shards.flatMap(({ id, slots, members }) => {
    const leader = newestLeaderOf(views, id);
    if (leader === undefined || slots.length === 0 || members.length < membersMin) return [];
    const followers = views.filter(
      (view) => view.group === id && view !== leader && members.some(({ node }) => node === view.node),
    );
    return followers.length === members.length - 1 ? [{ id, slots, leader, followers }] : [];
  });
}
