/**
 * The shard map: slot ownership, group members and nodes. Each epoch has one immutable map, which is stored and sent
 * between nodes as is.
 */
import type { GroupId, NodeId, ReplicaId } from '../../raft/index.js';
import type { SlotRanges } from './slot-ranges.js';

export interface ShardMember {
  readonly node: NodeId;
  readonly replica: ReplicaId;
}

/** The members of one Raft group. Replica ids are never reused within a group. */
export interface GroupMembers {
  /** The voters. The first is the preferred leader and campaigns immediately when the group is created. */
  readonly members: readonly ShardMember[];
  /** Learners that become members once they have caught up. */
  readonly joining: readonly ShardMember[];
  /** Desired number of members, given enough nodes. */
  readonly replicas: number;
  /** True while `members` is still the group's bootstrap configuration. */
  readonly asFounded: boolean;
  /** True if an operator chose the preferred leader, which exempts it from leader balancing. */
  readonly pinned: boolean;
  /** Nodes excluded from automatic placement when the shard was created. */
  readonly avoids: readonly NodeId[];
}

export interface ShardEntry extends GroupMembers {
  readonly id: GroupId;
  readonly slots: SlotRanges;
  /** Relative share of slots and load. Slots follow it at the next reshard. */
  readonly weight: number;
}

export interface NodeEntry {
  readonly id: NodeId;
  /** Client address, `host:port`. */
  readonly http: string;
  /** Peer address, `host:port`. */
  readonly peer: string;
  readonly labels: Readonly<Record<string, string>>;
  /** Random id chosen at the node's first start. Detects a wiped disk or a reused node id. */
  readonly incarnation: string;
}

export interface ShardMap {
  readonly clusterId: string;
  readonly epoch: number;
  /** Ascending by id. New and retiring shards may own no slots. */
  readonly shards: readonly ShardEntry[];
  readonly nodes: readonly NodeEntry[];
  readonly controller: GroupMembers;
  /** Nodes whose replicas are being moved off before removal. */
  readonly draining: readonly NodeId[];
  /** Removed nodes. Their ids are never reused. */
  readonly gone: readonly NodeId[];
}

export const CONTROLLER_GROUP: GroupId = 0;

export const groupOf = (map: ShardMap, group: GroupId): GroupMembers | undefined =>
  group === CONTROLLER_GROUP ? map.controller : map.shards.find((shard) => shard.id === group);

/** All groups, the controller first. */
export const groupsOf = (map: ShardMap): readonly (readonly [group: GroupId, members: GroupMembers])[] => [
  [CONTROLLER_GROUP, map.controller],
  ...map.shards.map((shard) => [shard.id, shard] as const),
];

export const shardName = (id: GroupId): string => `s${id}`;

/** Parses a name such as `s3`. Returns null if it is invalid. */
export function parseShardName(name: string): GroupId | null {
  const match = /^s([1-9][0-9]{0,8})$/.exec(name);
  return match === null ? null : Number(match[1]);
}
