/**
 * The shard map: slot ownership, group members and nodes. Each epoch has one immutable map, which is stored and sent
 * between nodes as is.
 */

import type { GroupId, NodeId, ReplicaId } from '../../raft/index.ts';
import { inSameNode, isFirstWorker, nodeOfWorker, nodesOfWorkers } from '../../raft/transport/worker-id.ts';
import { REPLICAS_DEFAULT, WEIGHT_DEFAULT } from './limits.ts';
import type { Quota } from './quotas.ts';
import type { ReadOnlyList } from './read-only.ts';
import type { Restore } from './restore.ts';
import type { SlotRanges } from './slot-ranges.ts';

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
  readonly hasInitialMembers: boolean;
  /** True if an operator chose the preferred leader, which exempts it from leader balancing. */
  readonly pinned: boolean;
  /** Nodes excluded from automatic placement when the shard was created. */
  readonly avoids: readonly NodeId[];
  /** Absent until the group's first in-place rebuild. */
  readonly rebuilds?: readonly InPlaceRebuild[] | undefined;
  /**
   * The source of a shard whose split is not published yet. Such a shard has no slots and the members of its source.
   * Its replicas are blank, and so it has no leader, until they fork. Its members cannot be changed.
   */
  readonly splitFrom?: GroupId | undefined;
}

/** A lost, corrupt or oversized `replica` that is removed from its group, after which its node gets a new one. */
export interface InPlaceRebuild extends ShardMember {
  readonly cause: string;
  /** Present if the replica did not fit on the node's disk. The new one is added only once it does. */
  readonly outOfSpace?: true | undefined;
}

export interface ShardEntry extends GroupMembers {
  readonly id: GroupId;
  readonly slots: SlotRanges;
  /** Relative share of slots and load. Slots follow it at the next reshard. */
  readonly weight: number;
}

/** A shard that is about to be created. */
export interface PlacedShard {
  readonly id: GroupId;
  readonly members: readonly ShardMember[];
  /** Desired number of members, given enough nodes. Defaults to `members.length`. */
  readonly replicas?: number;
  /** Nodes excluded from later automatic placement. */
  readonly avoids?: readonly NodeId[];
  /** The shard that it is split off. Absent if it starts empty. */
  readonly splitFrom?: GroupId;
}

export type ShardWeight = readonly [shard: GroupId, weight: number];

/** One worker of a node. The map lists a node's first worker for as long as it lists any of the others. */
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

/** A node that is or was drained without being barred from the cluster. */
export interface ReusableId extends Pick<NodeEntry, 'id' | 'incarnation'> {
  /** The first epoch without this incarnation. 0 while it is draining. */
  readonly removedEpoch: number;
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
  /** Removed nodes. An id stays here forever, unless it is also in `reusable`. */
  readonly gone: readonly NodeId[];
  /** The draining and removed nodes whose ids a new incarnation may take. Absent below feature level 2. */
  readonly reusable?: readonly ReusableId[] | undefined;
  /** Nodes whose replicas are being removed so that a new incarnation can take their id. Absent until first used. */
  readonly replacing?: readonly NodeId[] | undefined;
  /** The most recently replaced incarnations, which may never connect again. Absent until first used. */
  readonly replaced?: readonly string[] | undefined;
  /** The latest restore, if there has been one. */
  readonly restore?: Restore | undefined;
  /** The latest recovery from a lost majority. Until it ends, `fence` is a move id above all earlier ones. */
  readonly recovery?: { readonly generation: number; readonly fence: number | null } | undefined;
  /** The setting `audit_writes`. It is part of the map because every node needs it for every write. Absent until set. */
  readonly auditedPrefixes?: readonly string[] | undefined;
  /** Sorted by prefix. Absent until first used, which needs feature level 6. */
  readonly quotas?: readonly Quota[] | undefined;
  /** The prefixes that only their mirrors may write. Absent until first used. */
  readonly readOnly?: ReadOnlyList | undefined;
  /** See `activeLevel` and `targetLevel`. */
  readonly level: number;
  readonly targetLevel: number;
}

export const CONTROLLER_GROUP: GroupId = 0;

export const groupOf = (map: ShardMap, group: GroupId): GroupMembers | undefined =>
  group === CONTROLLER_GROUP ? map.controller : map.shards.find((shard) => shard.id === group);

/** All groups, the controller first. */
export const groupsOf = (map: ShardMap): readonly (readonly [group: GroupId, members: GroupMembers])[] => [
  [CONTROLLER_GROUP, map.controller],
  ...map.shards.map((shard) => [shard.id, shard] as const),
];

/** False for a shard that still waits for its split, and so cannot be expected to have a leader. */
export const isFormed = (group: GroupMembers | undefined): boolean => group?.splitFrom === undefined;

/** The lowest shard id that was never used. */
export const nextShardId = (map: ShardMap, retired: readonly GroupId[]): GroupId =>
  Math.max(0, ...retired, ...map.shards.map(({ id }) => id)) + 1;

export const shardName = (id: GroupId): string => `s${id}`;

export const groupName = (group: GroupId): string => (group === CONTROLLER_GROUP ? 'the controller' : shardName(group));

/** A group's name in JSON and metric labels. */
export const groupLabel = (group: GroupId): string => (group === CONTROLLER_GROUP ? 'controller' : shardName(group));

/** Parses a name such as `s3`. Returns null if it is invalid. */
export function parseShardName(name: string): GroupId | null {
  const match = /^s([1-9][0-9]{0,8})$/.exec(name);
  return match === null ? null : Number(match[1]);
}

/** Compares by length first, so that `n2` sorts before `n10`. */
export const compareNodeIds = (a: NodeId, b: NodeId): number => a.length - b.length || (a < b ? -1 : a > b ? 1 : 0);

export const nodesOf = ({ members }: Pick<GroupMembers, 'members'>): readonly NodeId[] =>
  members.map((member) => member.node);

export const isMember = ({ members }: GroupMembers, node: NodeId): boolean =>
  members.some((member) => member.node === node);

/** Makes the member on `node`, if there is one, the preferred leader. */
export const ledBy = (members: readonly ShardMember[], node: NodeId): ShardMember[] =>
  members.toSorted((a, b) => Number(b.node === node) - Number(a.node === node));

/** Unlike `isMember`, this includes joining replicas. */
export const hasReplicaOn = ({ members, joining }: GroupMembers, node: NodeId): boolean =>
  [...members, ...joining].some((member) => member.node === node);

export const hasAnyReplica = (map: ShardMap, node: NodeId): boolean =>
  groupsOf(map).some(([, group]) => hasReplicaOn(group, node));

export const hasMajority = (nodes: readonly NodeId[], healthy: (node: NodeId) => boolean): boolean =>
  nodes.filter(healthy).length * 2 > nodes.length;

export const incarnationOf = (map: ShardMap | null, node: NodeId): string | undefined =>
  map?.nodes.find(({ id }) => id === node)?.incarnation;

/** True if the map lists the node's id with another incarnation, to which all replicas under that id then belong. */
export const isIdTaken = (map: ShardMap | null, { id, incarnation }: Pick<NodeEntry, 'id' | 'incarnation'>): boolean =>
  (incarnationOf(map, id) ?? incarnation) !== incarnation;

export const isNewIncarnation = ({ nodes, replaced = [], reusable = [] }: ShardMap, incarnation: string): boolean =>
  !replaced.includes(incarnation) && [...nodes, ...reusable].every((node) => node.incarnation !== incarnation);

export const reusableId = (map: ShardMap | null, node: NodeId): ReusableId | undefined =>
  map?.reusable?.find(({ id }) => id === node);

/** True if the id belonged to a removed node, and this incarnation may join under it. */
export const mayReuseId = (map: ShardMap | null, id: NodeId, incarnation: string): boolean =>
  map?.gone.includes(id) === true && reusableId(map, id) !== undefined && isNewIncarnation(map, incarnation);

/** True if the id belonged to a removed node, and this incarnation may never join under it. */
export const isKeptOut = (map: ShardMap | null, id: NodeId, incarnation: string): boolean =>
  map?.gone.includes(id) === true && !mayReuseId(map, id, incarnation);

export const isReplacing = (map: ShardMap, node: NodeId): boolean => map.replacing?.includes(node) === true;

/** While true, the map's shards may not match their logs, and only the recovery may change anything. */
export const isRecovering = (map: ShardMap | null): boolean => (map?.recovery?.fence ?? null) !== null;

/** The in-place rebuilds of all groups, the controller's first. */
export const rebuildsOf = (map: ShardMap): readonly (InPlaceRebuild & { readonly group: GroupId })[] =>
  groupsOf(map).flatMap(([group, { rebuilds = [] }]) => rebuilds.map((rebuild) => ({ group, ...rebuild })));

/** The nodes that are not draining. */
export const activeNodes = ({ nodes, draining }: ShardMap): readonly NodeEntry[] =>
  nodes.filter((node) => !draining.includes(node.id));

/** The workers of the node that `id` names or belongs to. */
export const workersOf = ({ nodes }: Pick<ShardMap, 'nodes'>, id: NodeId): NodeEntry[] =>
  nodes.filter((worker) => inSameNode(worker.id, id));

/** The ids of the nodes whose first workers are among these. */
export const nodeIdsOf = (workers: readonly NodeEntry[]): NodeId[] => workers.map(({ id }) => id).filter(isFirstWorker);

/** How many nodes the workers belong to, and so how many replicas of one group they can hold. */
export const countNodes = (workers: readonly { readonly id: NodeId }[]): number =>
  nodesOfWorkers(workers.map(({ id }) => id)).length;

/** True if the worker's node is excluded from the automatic placement of the group. */
export const isAvoided = ({ avoids }: GroupMembers, id: NodeId): boolean => avoids.includes(nodeOfWorker(id));

/** The controller has up to three members, or five in a cluster of at least five nodes. */
export const controllerSize = (nodes: number): number => (nodes >= 5 ? 5 : Math.min(REPLICAS_DEFAULT, nodes));

/** The controller's initial members, chosen by name so that every node computes the same list. */
export function controllerMembers(nodes: Iterable<NodeId>): readonly ShardMember[] {
  const sorted = [...nodes].sort();
  return sorted.slice(0, controllerSize(sorted.length)).map((node, i) => ({ node, replica: i + 1 }));
}

export const newShardEntry = (
  { id, members, replicas, avoids, splitFrom }: PlacedShard,
  slots: SlotRanges,
): ShardEntry => ({
  id,
  slots,
  members,
  joining: [],
  replicas: replicas ?? members.length,
  hasInitialMembers: splitFrom === undefined,
  pinned: false,
  avoids: avoids ?? [],
  weight: WEIGHT_DEFAULT,
  ...(splitFrom !== undefined && { splitFrom }),
});

/** True if two entries of a node have the same addresses and labels. */
export function sameNode(a: NodeEntry, b: NodeEntry): boolean {
  const labels = Object.keys(a.labels);
  return (
    a.http === b.http &&
    a.peer === b.peer &&
    labels.length === Object.keys(b.labels).length &&
    labels.every((label) => a.labels[label] === b.labels[label])
  );
}

/** The least time between exchanges of the controller's leader with every node. It allows 200 requests a second. */
export const fanOutIntervalMs = (map: ShardMap | null): number => (1_000 / 200) * (map?.nodes.length ?? 0);
