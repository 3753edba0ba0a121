/** Builds a shard map from a list of nodes and the member nodes of each shard. */

import {
  ALL_SLOTS,
  controllerMembers,
  FIRST_LEVEL,
  newShardEntry,
  type ShardEntry,
  type ShardMap,
} from '../../../src/shardctrl/index.ts';

interface MapOptions {
  readonly labels?: Readonly<Record<string, Readonly<Record<string, string>>>>;
  readonly draining?: readonly string[];
  readonly controller?: readonly string[];
  /** How many members each shard should have. */
  readonly replicas?: number;
}

type Outline = Pick<ShardMap, 'clusterId' | 'epoch' | 'nodes'> & {
  readonly shards: readonly (Pick<ShardEntry, 'id' | 'slots' | 'members'> & Partial<ShardEntry>)[];
};

/** Gives the omitted fields the values that they have in a new cluster. */
export function completeMap(map: Outline): ShardMap {
  const members = controllerMembers(map.nodes.map(({ id }) => id));
  const { id, slots, weight, ...controller } = newShardEntry({ id: 0, members }, []);
  const shards = map.shards.map((shard) => ({
    ...newShardEntry({ id: shard.id, members: shard.members }, shard.slots),
    ...shard,
  }));
  return { ...map, shards, controller, draining: [], gone: [], level: FIRST_LEVEL, targetLevel: FIRST_LEVEL };
}

export function mapOf(
  nodes: readonly string[],
  shards: readonly (readonly string[])[],
  options: MapOptions = {},
): ShardMap {
  const members = (list: readonly string[]) => list.map((node, i) => ({ node, replica: i + 1 }));
  const map = completeMap({
    clusterId: 'c',
    epoch: 1,
    shards: shards.map((list, i) => ({ id: i + 1, slots: ALL_SLOTS, members: members(list) })),
    nodes: nodes.map((id) => ({ id, http: id, peer: id, labels: options.labels?.[id] ?? {}, incarnation: id })),
  });
  return {
    ...map,
    shards: map.shards.map((shard) => ({ ...shard, replicas: options.replicas ?? shard.members.length })),
    controller: { ...map.controller, ...(options.controller && { members: members(options.controller) }) },
    draining: options.draining ?? [],
  };
}
