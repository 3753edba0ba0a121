/**
 * Decides whether a group keeps its majority when a node stops and, if not, how to change that. A stopping node and
 * `nodes ok-to-stop` share these pure functions. See docs/design/stopping.md.
 */

import type { GroupId, NodeId } from '../../raft/index.ts';
import { inSameNode, nameOfWorker } from '../../raft/transport/worker-id.ts';
import type { MemberChange } from '../model/member-change.ts';
import {
  CONTROLLER_GROUP,
  countNodes,
  groupName,
  groupOf,
  hasMajority,
  isFormed,
  nodesOf,
  type ShardMap,
} from '../model/shard-map.ts';
import { eligibleNodes } from '../planner/placement.ts';
import type { ControllerCommand } from '../state/commands/registry.ts';
import type { Headroom } from './headroom.ts';
import { placeReplica } from './member-repair.ts';
import type { MoveLimits } from './move-limits.ts';
import { hasConnectedMajority, type Linked, missingLinks } from './tolerance.ts';

/** Why a member does not count towards a majority. */
export type MemberFault = 'unreachable' | 'stopping' | 'degraded' | 'catching up' | 'not in contact with the leader';

/** A member that has just restarted passes through these, so they are no reason to replace it. */
const TRANSIENT_FAULTS: readonly MemberFault[] = ['not in contact with the leader', 'catching up'];

export interface StopView {
  /** The node that is to stop, with all of its workers. */
  readonly node: NodeId;
  readonly map: ShardMap;
  /** Empty if the controller did not respond. The map still shows the learners of changes in flight. */
  readonly changes: readonly MemberChange[];
  /** Never null for the node that is to stop. */
  readonly faultOf: (node: NodeId, group: GroupId) => MemberFault | null;
  readonly linked: Linked;
  /** Includes nodes that are stopping, because they vote until they exit. */
  readonly isRunning: (node: NodeId) => boolean;
  readonly acceptsReplicas: (node: NodeId) => boolean;
  /** Without it, the nodes' resources are unlimited. */
  readonly headroom?: Headroom;
}

/** The sets of voters that include the node. During a membership change, the group may be using any of them. */
export function voterSets({ node, map, changes }: StopView, group: GroupId): (readonly NodeId[])[] {
  const { target = [], abandoned = [] } = changes.find((change) => change.group === group) ?? {};
  const sets = [groupOf(map, group)!.members, target, abandoned].map((members) => nodesOf({ members }));
  return sets.filter((voters) => voters.some((voter) => inSameNode(voter, node)));
}

/** Returns why the group has no majority without the node, or null if it has one. */
export function stopRisk(view: StopView, group: GroupId): string | null {
  const counts = (node: NodeId): boolean => view.faultOf(node, group) === null;
  const voters = voterSets(view, group).find((set) => !hasConnectedMajority(set, set.filter(counts), view.linked));
  if (voters === undefined) return null;
  const faulty = voters.filter((node) => !inSameNode(node, view.node) && !counts(node));
  const ids = view.map.nodes.map(({ id }) => id);
  const nameOf = (node: NodeId): string =>
    nameOfWorker(node, ids, (other) => !counts(node) && view.faultOf(other, group) === view.faultOf(node, group));
  const links = missingLinks(voters.filter(counts), view.linked).map(
    ([a, b]) => `${nameOf(a)} has no link to ${nameOf(b)}`,
  );
  const causes = [...faulty.map((node) => `${nameOf(node)} is ${view.faultOf(node, group)}`), ...links].join(', ');
  return `${groupName(group)} has no majority without ${view.node}: ${causes || `it has only ${voters.length} members`}`;
}

/**
 * The next step for a group that has a `stopRisk`: a command for the controller, 'wait' if the step is in progress or
 * has to wait for its turn, or null if the group cannot be repaired.
 */
export function stopRepair(view: StopView, group: GroupId, limits: MoveLimits): ControllerCommand | 'wait' | null {
  const { map, isRunning, linked } = view;
  const entry = groupOf(map, group)!;
  const members = nodesOf(entry);
  const stays = (node: NodeId): boolean => [null, ...TRANSIENT_FAULTS].includes(view.faultOf(node, group));
  const change = view.changes.find((each) => each.group === group);
  if (!hasMajority(members, isRunning)) return null;
  // If enough members work but lack links to each other, the node's replica moves to a spare that reaches them all.
  const working = members.filter((node) => view.faultOf(node, group) === null);
  const lacksLinks = 2 * working.length > members.length && !hasConnectedMajority(members, working, linked);
  const acceptsReplicas = (node: NodeId): boolean =>
    view.acceptsReplicas(node) && (!lacksLinks || working.every((member) => linked(node, member)));
  if (change === undefined && hasMajority(members, stays) && !lacksLinks) return 'wait';

  const learners = nodesOf({ members: entry.joining });
  const isUsable = (node: NodeId): boolean => stays(node) || acceptsReplicas(node);
  const isSpare = (node: NodeId): boolean => acceptsReplicas(node) && !view.headroom?.lacks(node, group);
  const spares = eligibleNodes(
    map,
    entry,
    members.filter((node) => !isRunning(node)),
  ).filter(({ id }) => isSpare(id));
  const available = members.filter(stays).length + learners.filter(isUsable).length + countNodes(spares);
  const cause = `${view.node} is stopping, and the majority depends on it`;
  const seen = entry.members.map(({ replica }) => replica);
  if (!hasMajority(nodesOf(map.controller), isRunning)) return null;
  if (2 * available <= members.length) {
    // Too few nodes stay, as when the whole cluster is being stopped. Only a controller of five has another way out: its
    // size is not the operator's choice, so it can drop the members that are gone. It grows again when they return.
    if (group !== CONTROLLER_GROUP || !hasMajority(members.filter(isRunning), stays)) return null;
    const gone = members.filter((node) => !isRunning(node));
    return change === undefined ? { kind: 'change_members', group, add: [], remove: gone, cause, seen } : 'wait';
  }

  // A group has one change at a time, and the member driver would wait long for a learner that is gone.
  if (change?.givenUp === null && !learners.every(isUsable))
    return { kind: 'give_up_members', change: change.id, reason: cause };
  if (change !== undefined || learners.length > 0) return 'wait';
  // A planned shard follows the members of its source, and the member driver completes an in-place rebuild.
  if (!isFormed(entry) || entry.rebuilds?.some(({ node, outOfSpace }) => !outOfSpace && isUsable(node))) return 'wait';

  // A member that is still running is the more likely to return. In a group of two, the node itself is replaced.
  const own = members.find((node) => inSameNode(node, view.node)) ?? view.node;
  const leaving = members.find((node) => !isRunning(node)) ?? members.find((node) => node !== own && !stays(node));
  // A group that is below its size grows instead, but only if that gives it a majority: the spare may be the last one.
  const grows = members.length < entry.replicas && 2 * members.filter(stays).length >= members.length;
  const remove = grows ? [] : [leaving ?? own];
  const to = placeReplica({ map, healthy: isSpare, limits }, group, entry, remove[0] ?? null);
  // A link may be about to come up, as after a restart.
  if (to === null) return lacksLinks ? 'wait' : null;
  const proposal = { group, add: [to], remove, cause, seen };
  return stays(to) && limits.mayStart(proposal) ? { kind: 'change_members', ...proposal } : 'wait';
}
