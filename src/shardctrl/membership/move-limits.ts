/**
 * Limits how many automatic membership changes run together. A change occupies the nodes that get a new replica, and
 * the node that sends them a snapshot. A node that only loses a replica does no work, so a drain is parallel too. The
 * controller is exempt, because its snapshot is small.
 */

import type { NodeId } from '../../raft/index.ts';
import type { DriverSettings } from '../model/driver-settings.ts';
import { addedMembers, type MemberChange, type MemberProposal } from '../model/member-change.ts';
import { CONTROLLER_GROUP, type GroupMembers, groupOf, nodesOf, type ShardMap } from '../model/shard-map.ts';

export interface MoveLimits {
  /** True if the node may start to receive a replica. */
  mayReceive(node: NodeId): boolean;
  mayStart(change: Pick<MemberProposal, 'group' | 'add' | 'remove'>): boolean;
}

export const NO_LIMITS: MoveLimits = { mayReceive: () => true, mayStart: () => true };

/** The node that is expected to lead: the preferred leader, or its successor if it leaves. */
const senderOf = (members: readonly NodeId[], stays: (node: NodeId) => boolean): NodeId =>
  members.find(stays) ?? members[0]!;

/**
 * The limits while `changes` are in flight.
 * @param reserved How many changes may exceed each limit. Repairs pass 1, so that they need not wait for other moves.
 */
export function moveLimits(
  map: ShardMap,
  changes: readonly MemberChange[],
  { movesMax, movesToNodeMax, movesFromNodeMax }: DriverSettings,
  reserved: number,
): MoveLimits {
  const running = changes.filter(({ group }) => group !== CONTROLLER_GROUP);
  const receivers = running.flatMap(addedMembers).map(({ node }) => node);
  const senders = running.map(({ before, target }) =>
    senderOf(nodesOf({ members: before }), (node) => target.some((member) => member.node === node)),
  );
  const isBelow = (max: number, nodes: readonly NodeId[], node: NodeId): boolean =>
    nodes.filter((other) => other === node).length < max + reserved;
  const hasCapacity = running.length < movesMax + reserved;
  const mayReceive = (node: NodeId): boolean => hasCapacity && isBelow(movesToNodeMax, receivers, node);
  return {
    mayReceive,
    mayStart({ group, add, remove }) {
      if (group === CONTROLLER_GROUP) return true;
      if (!hasCapacity || !add.every(mayReceive)) return false;
      const sender = senderOf(nodesOf(groupOf(map, group)!), (node) => !remove.includes(node));
      return isBelow(movesFromNodeMax, senders, sender);
    },
  };
}

/**
 * The map as it will be once the changes have completed. Moves are chosen on this map, or a node would be relieved of
 * the same excess twice.
 */
export function mapAfter(map: ShardMap, changes: readonly MemberChange[]): ShardMap {
  // Searches are cached per map object.
  if (changes.length === 0) return map;
  const targets = new Map(changes.map(({ group, target }) => [group, target]));
  const after = <Group extends GroupMembers>(id: number, group: Group): Group =>
    targets.has(id) ? { ...group, members: targets.get(id)!, joining: [] } : group;
  return {
    ...map,
    controller: after(CONTROLLER_GROUP, map.controller),
    shards: map.shards.map((shard) => after(shard.id, shard)),
  };
}
