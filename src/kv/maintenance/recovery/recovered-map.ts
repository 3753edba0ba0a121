/** Computes the shard maps with which a recovery begins and ends. */
import { forcedReplicaId, type GroupId, type NodeId } from '../../../raft/index.ts';
import {
  compareNodeIds,
  declareLost,
  type GroupMembers,
  NO_SLOTS,
  type NodeEntry,
  newShardEntry,
  REPLICAS_DEFAULT,
  type ShardEntry,
  type ShardMap,
} from '../../../shardctrl/index.ts';
import type { Ownership, Shard } from './ownership.ts';
import type { Survey, SurveyedGroup } from './survey.ts';

/** Stands in for the address of a lost node until its successor reports one. */
const UNKNOWN_ADDRESS = 'unknown.invalid:1';

/** Fences the lost nodes. `estimate` is used only if no map has survived. */
export function openingMap(survey: Survey, estimate: Ownership, generation: number): ShardMap {
  const { reports, lost, controller } = survey;
  const map = survey.map ?? reconstructMap(survey, estimate);
  const nodes = [...reports.map(({ node }) => node), ...lost.map((id) => lostEntry(survey, id))];
  const voters = [{ node: controller.node, id: forcedReplicaId(generation) }];
  const opening: ShardMap = {
    ...map,
    nodes: nodes.filter(({ id }) => !map.gone.includes(id)).sort((a, b) => compareNodeIds(a.id, b.id)),
    controller: controller.state === 'intact' ? map.controller : withVoters(map.controller, voters, lost),
    // A draining survivor may now hold the only copy of a shard.
    draining: [],
  };
  return declareLost(opening, lost);
}

/** Records the actual owners and members, once every group has a leader again. */
export function closingMap(map: ShardMap, { lost, controller, shards }: Survey, { slots }: Ownership): ShardMap {
  const entries = shards.map((shard) => {
    const { splitFrom: _, ...entry } = map.shards.find(({ id }) => id === shard.group) ?? unlistedShard(shard);
    return { ...withVoters(entry, shard.voters, lost), slots: slots.get(shard.group) ?? NO_SLOTS };
  });
  return { ...map, controller: withVoters(map.controller, controller.voters, lost), shards: entries };
}

/** The shards that must have existed but are not among those recovered. Nothing may wait for them. */
export function vanishedShards(shards: readonly Shard[], map: ShardMap): GroupId[] {
  const mentioned = shards.flatMap(({ group, sources, prepared, records }) => [
    group,
    ...sources.map(([shard]) => shard),
    ...prepared.map(({ id }) => id.home),
    ...records.flatMap(({ decision }) => decision?.participants.map(([shard]) => shard) ?? []),
  ]);
  const ids = Array.from({ length: Math.max(map.shards.at(-1)!.id, ...new Set(mentioned)) }, (_, i) => i + 1);
  return ids.filter((id) => !shards.some(({ group }) => group === id));
}

function withVoters<Group extends GroupMembers>(
  group: Group,
  voters: SurveyedGroup['voters'],
  lost: readonly NodeId[],
): Group {
  const kept = group.members.filter(({ replica }) => voters.some(({ id }) => id === replica));
  const added = voters.filter(({ id }) => !kept.some(({ replica }) => replica === id));
  if (kept.length === group.members.length && added.length === 0) return { ...group, joining: [] };
  const dropped = group.members.filter((member) => !kept.includes(member) && lost.includes(member.node));
  return {
    ...group,
    members: [...kept, ...added.map(({ node, id }) => ({ node, replica: id }))],
    joining: [],
    hasInitialMembers: false,
    pinned: false,
    rebuilds: dropped.map((member) => ({ ...member, cause: `${member.node} lost its data` })),
  };
}

function unlistedShard({ group, voters }: SurveyedGroup, slots = NO_SLOTS): ShardEntry {
  const members = voters.map(({ node, id }) => ({ node, replica: id }));
  const replicas = Math.max(REPLICAS_DEFAULT, members.length);
  return { ...newShardEntry({ id: group, members, replicas }, slots), hasInitialMembers: false };
}

function lostEntry({ map, reports }: Survey, id: NodeId): NodeEntry {
  const known = [...(map?.nodes ?? []), ...reports.flatMap(({ peers }) => peers)].find((node) => node.id === id);
  return { id, http: UNKNOWN_ADDRESS, peer: UNKNOWN_ADDRESS, labels: {}, incarnation: id, ...known };
}

const reconstructMap = ({ reports, shards }: Survey, { slots }: Ownership): ShardMap => ({
  clusterId: reports[0]!.clusterId!,
  epoch: 1,
  shards: shards.map((shard) => unlistedShard(shard, slots.get(shard.group))),
  nodes: [],
  controller: {
    members: [],
    joining: [],
    replicas: REPLICAS_DEFAULT,
    hasInitialMembers: false,
    pinned: false,
    avoids: [],
  },
  draining: [],
  gone: [],
  level: reports[0]!.minLevel,
  targetLevel: reports[0]!.minLevel,
});
