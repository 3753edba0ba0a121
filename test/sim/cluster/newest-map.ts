/** Looks up the newest shard map across all simulated nodes. */
import type { GroupId, NodeId } from '../../../src/raft/index.ts';
import { groupOf, type ShardMap } from '../../../src/shardctrl/index.ts';
import type { SimNode } from './sim-node.ts';

/** Returns null if no running node has a map. */
export function newestMap(nodes: readonly Pick<SimNode, 'node'>[]): ShardMap | null {
  const maps = nodes.flatMap(({ node }) => node?.maps.map ?? []);
  return maps.length === 0 ? null : maps.reduce((newest, map) => (map.epoch > newest.epoch ? map : newest));
}

/** Returns the nodes of the group's members, or none if the group does not exist. */
export const hostsOf = (map: ShardMap | null, group: GroupId): readonly NodeId[] =>
  map === null ? [] : (groupOf(map, group)?.members.map(({ node }) => node) ?? []);
