/** Commands that change group members, choose preferred leaders, and drain and remove nodes. */

import * as z from 'zod';
import type { GroupId, NodeId, ReplicaId } from '../../../raft/index.ts';
import { inSameNode, isFirstWorker, nodeOfWorker } from '../../../raft/transport/worker-id.ts';
import { checkDrain } from '../../model/drain-check.ts';
import { FIRST_LEVEL, LEVEL_2, LEVEL_4 } from '../../model/feature-level.ts';
import { LeaderLoad } from '../../model/leader-load.ts';
import { MAX_REPLICAS, MIN_REPLICAS } from '../../model/limits.ts';
import { drainCause, type MemberChange } from '../../model/member-change.ts';
import {
  CONTROLLER_GROUP,
  type GroupMembers,
  groupName,
  groupOf,
  groupsOf,
  hasReplicaOn,
  isFormed,
  isMember,
  isReplacing,
  ledBy,
  nodesOf,
  reusableId,
  type ShardMap,
  type ShardMember,
  workersOf,
} from '../../model/shard-map.ts';
import { drainViewOf } from '../../planner/placement.ts';
import type { ControllerState } from '../controller-state.ts';
import { defineCommand, field } from './define.ts';
import type { ControllerResult } from './result.ts';

const ENDED: ControllerResult = { kind: 'nothing', detail: 'that membership change has ended' };
const OUTDATED: ControllerResult = { kind: 'nothing', detail: 'the members changed concurrently; retry' };
const PINNED: ControllerResult = { kind: 'nothing', detail: 'the preferred leader is pinned by an operator' };
const NOT_ALLOWED: ControllerResult = { kind: 'nothing', detail: 'replica rebuilding is disabled' };

/**
 * New replica ids are derived from the entry index times this stride, so they are never reused and never collide with
 * the initial ids 1 to 7.
 */
const REPLICA_ID_STRIDE = 16;

const nodeIds = z.array(field.name).max(MAX_REPLICAS).readonly();

/** Starts a membership change. A group has at most one at a time. */
export const changeMembers = defineCommand(
  'change_members',
  {
    group: field.count,
    add: nodeIds,
    remove: nodeIds,
    /** The group's new desired size; null keeps the current one. */
    replicas: z.int().min(1).nullable().default(null),
    rebuild: z.boolean().default(false),
    /** If set, the change starts only if these are still the replica ids of the members. */
    seen: z.array(field.count).max(MAX_REPLICAS).readonly().nullable().default(null),
    cause: field.text,
  },
  (state, command, { index, timestampMs }) => {
    const map = state.requireMap();
    const { group, add, remove, cause } = command;
    const current = groupOf(map, group);
    if (current === undefined) return { kind: 'unknown_group', group };
    // Fences late and duplicate proposals from a driver.
    if (command.seen !== null && !membersEqual(current, command.seen)) return OUTDATED;
    if (command.rebuild && state.settings.rebuildAfterMs === null) return NOT_ALLOWED;
    const running = state.changes.get(group);
    if (running !== undefined) {
      return {
        kind: 'change_conflict',
        detail: `${groupName(group)} already has a membership change in progress: ${running.cause}`,
      };
    }
    if (!isFormed(current)) {
      return { kind: 'change_conflict', detail: `${groupName(group)} is part of a split that has not finished` };
    }
    const missing = checkChange(map, group, current, add, remove);
    if (missing !== null) return { kind: 'plan_impossible', missing };
    const joining = add.map((node, i): ShardMember => ({ node, replica: index * REPLICA_ID_STRIDE + i + 1 }));
    const stay = current.members.filter((member) => !remove.includes(member.node));
    const target = withPreferredLeader(map, current.members[0]!.node, [...stay, ...joining]);
    const epoch = joining.length === 0 ? map.epoch : state.changeMap({ kind: 'joining', group, joining });
    const replicas = command.replicas ?? current.replicas;
    state.putChange({
      id: index,
      group,
      target,
      before: current.members,
      replicas,
      ...(command.rebuild ? { rebuild: true as const } : {}),
      cause,
      startedMs: timestampMs,
      givenUp: null,
    });
    state.trackResizes(group, false);
    return { kind: 'change_started', change: index, epoch };
  },
);

const membersEqual = ({ members }: GroupMembers, replicas: readonly ReplicaId[]): boolean =>
  members.length === replicas.length && members.every(({ replica }) => replicas.includes(replica));

/** If the preferred leader's node is removed, the member with the fewest preferred leaderships replaces it. */
function withPreferredLeader(map: ShardMap, before: NodeId, members: readonly ShardMember[]): ShardMember[] {
  const load = new LeaderLoad(map.shards);
  const leader =
    members.find(({ node }) => inSameNode(node, before)) ??
    members.toSorted((a, b) => load.of(a.node) - load.of(b.node))[0]!;
  return [leader, ...members.filter((member) => member !== leader)];
}

/** Returns why the change is invalid, or null. */
function checkChange(
  map: ShardMap,
  group: GroupId,
  current: GroupMembers,
  add: readonly NodeId[],
  remove: readonly NodeId[],
): string | null {
  const known = (node: NodeId): boolean => map.nodes.some((entry) => entry.id === node);
  for (const node of add) {
    if (!known(node)) return `there is no node ${node} in the cluster: let it join first`;
    if (isMember(current, node)) return `${nodeOfWorker(node)} is already a member of ${groupName(group)}`;
    if (map.draining.includes(node)) return `${node} is being drained and takes no replicas`;
    if (isReplacing(map, node)) return `${node} is being replaced and takes no replicas`;
  }
  for (const node of remove) if (!isMember(current, node)) return `${node} is not a member of ${groupName(group)}`;
  const duplicate = [...add, ...remove].find((node, i, all) => all.indexOf(node) !== i);
  if (duplicate !== undefined) return `${nodeOfWorker(duplicate)} is named twice`;
  const after = [...nodesOf(current).filter((node) => !remove.includes(node)), ...add];
  const doubled = after.find((id, i) => after.findIndex((other) => inSameNode(other, id)) !== i);
  if (doubled !== undefined) return `${nodeOfWorker(doubled)} is already a member of ${groupName(group)}`;
  const size = after.length;
  if (size > MAX_REPLICAS) return `a group can have at most ${MAX_REPLICAS} replicas, requested ${size}`;
  const minimum = group === CONTROLLER_GROUP ? 1 : MIN_REPLICAS;
  if (size < minimum) return `${groupName(group)} needs at least ${minimum} replicas and would be left with ${size}`;
  return null;
}

/** Sets the preferred leader. The member driver performs the transfer. */
export const preferLeader = defineCommand(
  'prefer_leader',
  { group: field.shard, node: field.name, pinned: z.boolean() },
  (state, command) => {
    const { group, node, pinned } = command;
    const current = groupOf(state.requireMap(), group);
    if (current === undefined) return { kind: 'unknown_group', group };
    if (!isMember(current, node)) {
      return { kind: 'plan_impossible', missing: `${node} is not a member of ${groupName(group)}` };
    }
    if (current.pinned && !pinned) return PINNED;
    if (current.members[0]?.node !== node || current.pinned !== pinned)
      state.changeMap({ kind: 'first', group, node, pinned });
    return { kind: 'ok' };
  },
);

/** Ends a change. `taken` means that the group has reached the original target, which stands even after an abort. */
export const membersChanged = defineCommand(
  'members_changed',
  { change: field.count, taken: z.boolean().default(false) },
  (state, command) => {
    const change = changeOf(state, command.change);
    if (change === null) return ENDED;
    state.dropChange(change.group);
    const current = groupOf(state.requireMap(), change.group);
    if (current === undefined) return ENDED;
    const { group, replicas } = change;
    const target = change.givenUp === null ? change.target : command.taken ? change.abandoned : undefined;
    if (target !== undefined) {
      // The preferred leader may have changed since the change started.
      const first = target.filter((member) => member.replica === current.members[0]?.replica);
      state.changeMap({
        kind: 'members',
        group,
        members: [...first, ...target.filter((member) => !first.includes(member))],
      });
      if (replicas !== current.replicas) state.changeMap({ kind: 'replicas', group, replicas });
      moveWaitingChildren(state, group, target);
    } else if (current.joining.length > 0) state.changeMap({ kind: 'joining', group, joining: [] });
    state.trackResizes(group, target !== undefined);
    return { kind: 'ok' };
  },
);

/** A shard whose split has not started follows its source. Its replicas are blank, so this needs no Raft change. */
function moveWaitingChildren(state: ControllerState, source: GroupId, target: readonly ShardMember[]): void {
  for (const { id, splitFrom, members } of state.requireMap().shards) {
    if (splitFrom !== source || state.batches.values().some(({ to }) => to === id)) continue;
    state.changeMap({ kind: 'members', group: id, members: ledBy(target, members[0]!.node) });
  }
}

/** Aborts a change by resetting its target to the previous members. */
export const giveUpMembers = defineCommand(
  'give_up_members',
  { change: field.count, reason: field.text },
  (state, command) => {
    const change = changeOf(state, command.change);
    if (change === null) return ENDED;
    abortChange(state, change, command.reason);
    return { kind: 'ok' };
  },
);

function abortChange(state: ControllerState, change: MemberChange, reason: string): void {
  if (change.givenUp === null)
    state.putChange({ ...change, target: change.before, givenUp: reason, abandoned: change.target });
}

function changeOf(state: ControllerState, id: number) {
  for (const change of state.changes.values()) if (change.id === id) return change;
  return null;
}

/** The id of a first worker stands for the whole node, and comes first. Any other id stands for one worker. */
const workersNamed = (map: ShardMap, id: NodeId): NodeId[] =>
  isFirstWorker(id) ? workersOf(map, id).map((worker) => worker.id) : [id];

/**
 * Stops placement on the node. The member driver then moves its replicas off. `permanent` bars the id from joining
 * again, also if the node has already left. Below feature level 2, every drain is permanent.
 */
export const drainNode = defineCommand(
  'drain_node',
  { node: field.name, permanent: z.literal(true).optional() },
  (state, { node, permanent }) => {
    const map = state.requireMap();
    if (permanent && reusableId(map, node) !== undefined) state.changeMap({ kind: 'barred', node });
    if (map.gone.includes(node) || map.draining.includes(node)) return { kind: 'ok' };
    if (!map.nodes.some((entry) => entry.id === node)) return { kind: 'unknown_node', node };
    // The log does not show which nodes are down. The leader has checked that before it proposed the command.
    const missing = checkDrain(
      drainViewOf(map, () => true),
      [node],
    );
    if (missing !== null) return { kind: 'plan_impossible', missing };
    for (const id of workersNamed(map, node).filter((each) => !map.draining.includes(each))) {
      // Barring the first worker is enough, because the others cannot join without it.
      const isReusable = state.level >= LEVEL_2 && !(permanent && isFirstWorker(id));
      state.changeMap({ kind: 'draining', node: id, ...(isReusable && { reusable: true }) });
    }
    return { kind: 'ok' };
  },
  { level: ({ permanent }) => (permanent ? LEVEL_2 : FIRST_LEVEL) },
);

/** Lets a draining node take replicas again, and aborts the moves of those that it still has. */
export const cancelDrain = defineCommand(
  'cancel_drain',
  { node: field.name },
  (state, { node }) => {
    const map = state.requireMap();
    if (map.gone.includes(node)) return { kind: 'nothing', detail: `${node} has already left the cluster` };
    if (!map.nodes.some(({ id }) => id === node)) return { kind: 'unknown_node', node };
    if (!map.draining.includes(node)) return { kind: 'ok' };
    if (!isFirstWorker(node) && map.draining.includes(nodeOfWorker(node)))
      return { kind: 'nothing', detail: `${nodeOfWorker(node)} is being drained` };
    for (const id of workersNamed(map, node).filter((each) => map.draining.includes(each))) {
      state.changeMap({ kind: 'drain_cancelled', node: id });
      for (const change of [...state.changes.values()]) {
        if (change.cause === drainCause(id)) abortChange(state, change, `the drain of ${id} was cancelled`);
      }
    }
    return { kind: 'ok' };
  },
  { level: LEVEL_4 },
);

/** Completes a drain, once no group or membership change refers to the node. */
export const removeNode = defineCommand('remove_node', { node: field.name }, (state, command) => {
  const map = state.requireMap();
  const { node } = command;
  if (!map.draining.includes(node)) return { kind: 'nothing', detail: `${node} is not being drained` };
  if (workersNamed(map, node).length > 1) return { kind: 'nothing', detail: `${node} still has other workers` };
  const host = groupsOf(map).find(([, group]) => hasReplicaOn(group, node));
  if (host !== undefined) return { kind: 'nothing', detail: `${node} still has a replica of ${groupName(host[0])}` };
  for (const change of state.changes.values()) {
    if (change.before.some((member) => member.node === node))
      return { kind: 'nothing', detail: `${node} is part of a membership change` };
  }
  state.changeMap({ kind: 'gone', node });
  return { kind: 'ok' };
});
