/**
 * Handles the routes that add and remove nodes, change a shard's members and transfer its leadership. A handler checks
 * that the change is feasible and records it in the controller's log; the controller's leader carries it out.
 */

import type { NodeId } from '../../../../raft/index.ts';
import { inSameNode, nodeOfWorker, nodesOfWorkers } from '../../../../raft/transport/worker-id.ts';
import {
  type ControllerCommand,
  groupLabel,
  hasMajority,
  isKeptOut,
  type MemberChange,
  type Membership,
  nodeIdsOf,
  parseShardName,
  replicaCounts,
  reusableId,
  type ShardEntry,
  type ShardMap,
  ShardUnavailable,
  shardName,
  workersOf,
} from '../../../../shardctrl/index.ts';
import type { Handlers, LeaderView, MembersRequest, MembersView, memberRoutes, NodeView } from '../../../api/index.ts';
import { type Failure, fail, nodeLeft, ok, type Result } from '../../../api/result.ts';
import { noShard } from '../../../cluster/map/no-shard.ts';
import { replaceHint } from '../../../cluster/peers/readmission.ts';
import { Deadline } from '../../../cluster/rpc/deadline.ts';
import { delay, withTimeout } from '../../../cluster/rpc/waiting.ts';
import {
  type AdminContext,
  controllerTimeout,
  noMap,
  propose,
  rejectedCommand,
  unconfirmed,
} from '../admin-context.ts';
import { nodeView } from '../status/node-view.ts';
import { replaceNode } from './replace-node.ts';

/** How long to search for a shard's leader before reporting `no_leader`. */
const LEADER_TIMEOUT_MS = 2_000;
const POLL_MS = 50;
const CAUSE = 'requested by an operator';

export function memberHandlers(context: AdminContext): Handlers<typeof memberRoutes> {
  const { clock, transport, maps, controller, addressBook, registrar } = context;
  return {
    async addNode({ peer }, timeoutMs, _principal, isCancelled) {
      const deadline = new Deadline(clock, timeoutMs, isCancelled);
      if (maps.map === null) return noMap(context);
      const found = await withTimeout(clock, transport.discover(peer), Math.max(1, deadline.remainingMs), null);
      if (found === null) {
        return fail(
          'unavailable',
          `no joinable node at ${peer}; use the peer port of a node started with 'join' and an empty data_dir`,
        );
      }
      const { node, incarnation } = found;
      if (node !== nodeOfWorker(node))
        return fail(
          'invalid_argument',
          `peer: ${peer} is a worker of ${nodeOfWorker(node)}; use the node's first peer port`,
        );
      if (isKeptOut(maps.map, node, incarnation)) {
        if (reusableId(maps.map, node)) return fail('conflict', `${node} was drained: restart it to let it join again`);
        return fail('conflict', `${node} was permanently removed from this cluster: give the new node another id`);
      }
      const known = maps.map.nodes.find(({ id }) => id === node);
      if (known !== undefined && known.incarnation !== incarnation) {
        return fail('conflict', `node ${node} already exists with a different data_dir: ${replaceHint(node)}`);
      }
      registrar.clearRejection(node);
      if (known === undefined) addressBook.invite(node, { address: peer, incarnation });
      return waitForJoin(context, node, peer, deadline);
    },

    async removeNode({ id, permanent }, timeoutMs, _principal, isCancelled) {
      const before = findNode(context, maps.map, id);
      const deadline = new Deadline(clock, timeoutMs, isCancelled);
      const command: ControllerCommand = { kind: 'drain_node', node: id, ...(permanent && { permanent }) };
      const rejection = await proposeChange(context, command, deadline);
      if (rejection !== null) return rejection;
      let view = findNode(context, maps.map, id) ?? before;
      if (view === null) {
        // The cached map may be stale if this node has just started or the other has just joined.
        const latest = await controller.members(deadline.remainingMs);
        if (latest === null) return unconfirmed('/v1/cluster');
        view = findNode(context, latest.map, id);
      }
      return view === null ? nodeLeft(id) : ok({ ...view, state: 'draining', draining: true });
    },

    async cancelDrain({ id }, timeoutMs, _principal, isCancelled) {
      const deadline = new Deadline(clock, timeoutMs, isCancelled);
      const rejection = await proposeChange(context, { kind: 'cancel_drain', node: id }, deadline);
      if (rejection !== null) return rejection;
      // The cached map may still show the drain.
      const view = findNode(context, (await controller.members(deadline.remainingMs))?.map ?? null, id);
      return view === null ? unconfirmed('/v1/cluster') : ok(view);
    },

    async okToStop({ id }, timeoutMs) {
      if (maps.map === null) return noMap(context);
      const { view, risks } = await context.stopGuard.assess(id, maps.map, new Deadline(clock, timeoutMs));
      const isKnown = view.map.gone.includes(id) || view.map.nodes.some((node) => node.id === id);
      if (!isKnown) return rejectedCommand(context, { kind: 'unknown_node', node: id });
      const reasons = risks.map(({ group, reason }) => ({ group: groupLabel(group), detail: reason }));
      return ok({ id, ok: reasons.length === 0, reasons });
    },

    replaceNode: ({ id }, timeoutMs, _principal, isCancelled) =>
      replaceNode(context, id, new Deadline(clock, timeoutMs, isCancelled)),

    members: ({ id }, timeoutMs) => membersView(context, id, new Deadline(clock, timeoutMs)),

    async changeMembers({ id, ...request }, timeoutMs, _principal, isCancelled) {
      const deadline = new Deadline(clock, timeoutMs, isCancelled);
      const found = await findShard(context, id, [...request.add, ...request.remove], deadline);
      if (!found.ok) return found;
      const { map, shard } = found.value;
      const add = request.add.map((node) => memberOn(shard, node) ?? emptiestWorker(context, map, node));
      const remove = request.remove.map((node) => memberOn(shard, node) ?? node);
      const membership = await fetchMembership(context, shard, deadline);
      if (!membership.ok) return membership;
      const command: ControllerCommand = {
        kind: 'change_members',
        group: shard.id,
        add: [...add],
        remove: [...remove],
        // A swap keeps the desired replica count, which an under-replicated shard has not reached.
        replicas: add.length === remove.length ? null : Math.max(1, shard.members.length + add.length - remove.length),
        // Lets the controller detect that another change has completed since the count was computed.
        seen: shard.members.map((member) => member.replica),
        cause: CAUSE,
      };
      const rejection =
        checkQuorum(context, shard, { add, remove }) ?? (await proposeChange(context, command, deadline));
      if (rejection !== null) return rejection;
      const view = await membersView(context, id, deadline);
      if (view.ok) return view;
      // The change has started, so failing to read it back must not be reported as an error.
      return ok({ id, members: nodesOf(shard.members), joining: add, leaving: remove, waits_for: `${CAUSE}: started` });
    },

    async cancelMemberChange({ id }, timeoutMs, _principal, isCancelled) {
      const deadline = new Deadline(clock, timeoutMs, isCancelled);
      const found = await findShard(context, id, [], deadline);
      if (!found.ok) return found;
      const change = found.value.change?.id;
      const reason = 'cancelled by an operator';
      const rejection =
        change === undefined
          ? null
          : await proposeChange(context, { kind: 'give_up_members', change, reason }, deadline);
      return rejection ?? membersView(context, id, deadline);
    },

    async transferLeader({ id, to: node }, timeoutMs, _principal, isCancelled) {
      const deadline = new Deadline(clock, timeoutMs, isCancelled);
      const found = await findShard(context, id, [node], deadline);
      if (!found.ok) return found;
      const { shard } = found.value;
      const to = memberOn(shard, node);
      if (to === undefined) return notVoter(node, id);
      // Set the preferred leader first, or the controller would transfer the leadership back.
      const command = { kind: 'prefer_leader', group: shard.id, node: to, pinned: true } as const;
      const rejection = await proposeChange(context, command, deadline);
      if (rejection !== null) return rejection;
      const result = await transferUntilLeader(context, shard, to, deadline);
      if (result.ok || result.error.code === 'invalid_argument') return result;
      // The preference is committed, so a 503 would wrongly promise that nothing changes.
      return fail('outcome_unknown', `${result.error.detail}; ${node} will lead ${id} as soon as it can`);
    },
  };
}

const nodesOf = (members: ShardEntry['members']): NodeId[] => members.map((member) => member.node);

/** The worker of the node that is a member of the shard. */
const memberOn = ({ members }: ShardEntry, node: NodeId): NodeId | undefined =>
  nodesOf(members).find((id) => inSameNode(id, node));

/** The worker of the node that should get a new replica. */
function emptiestWorker({ self, liveness }: AdminContext, map: ShardMap, node: NodeId): NodeId {
  const load = replicaCounts(map);
  const ids = workersOf(map, node).map(({ id }) => id);
  const usable = ids.filter((id) => !map.draining.includes(id) && (id === self || liveness.isReachable(id)));
  return usable.sort((a, b) => load.get(a)! - load.get(b)!)[0] ?? node;
}

const notVoter = (node: NodeId, shard: string): Failure =>
  fail('invalid_argument', `to: ${node} is not a voting member of ${shard}`);

function findNode(context: AdminContext, map: ShardMap | null, id: NodeId): NodeView | null {
  return map?.nodes.some((entry) => entry.id === id) ? nodeView(id, map, context) : null;
}

async function waitForJoin(
  context: AdminContext,
  node: NodeId,
  peer: string,
  deadline: Deadline,
): Promise<Result<NodeView>> {
  const { maps, addressBook, registrar } = context;
  for (;;) {
    const view = findNode(context, maps.map, node);
    if (view !== null) return ok(view);
    const rejection = registrar.rejectionOf(node);
    if (rejection !== null || !(await deadline.wait(POLL_MS))) {
      addressBook.uninvite(node);
      if (rejection !== null) return fail('conflict', rejection);
      return fail('outcome_unknown', `${node} at ${peer} did not join in time; it may still join`);
    }
  }
}

/** Reads a shard and its change in progress from the controller. Fails unless it and all of `nodes` exist. */
async function findShard(
  context: AdminContext,
  name: string,
  nodes: readonly NodeId[],
  deadline: Deadline,
): Promise<Result<{ map: ShardMap; shard: ShardEntry; change: MemberChange | undefined }>> {
  const response = await context.controller.members(deadline.remainingMs);
  if (response === null) return controllerTimeout(context, 'no_leader');
  const { map, changes } = response;
  const group = parseShardName(name);
  const shard = map.shards.find(({ id }) => id === group);
  if (shard === undefined) return noShard(name, map);
  const known = nodeIdsOf(map.nodes);
  const unknown = nodes.find((node) => !known.includes(node));
  if (unknown === undefined) return ok({ map, shard, change: changes.find((change) => change.group === group) });
  return fail('not_found', `there is no node ${unknown} in the cluster; there are ${known.join(', ')}`);
}

async function membersView(context: AdminContext, id: string, deadline: Deadline): Promise<Result<MembersView>> {
  const found = await findShard(context, id, [], deadline);
  if (!found.ok) return found;
  const { shard, change } = found.value;
  const target = change?.target ?? shard.members;
  const joining = nodesOf(shard.joining);
  return ok({
    id,
    members: nodesOf(shard.members),
    joining,
    leaving: nodesOf(shard.members.filter((member) => !target.some(({ replica }) => replica === member.replica))),
    waits_for: change === undefined ? null : `${change.cause}: ${describeProgress(context, change, joining)}`,
  });
}

function describeProgress({ liveness }: AdminContext, change: MemberChange, joining: readonly NodeId[]): string {
  if (change.givenUp !== null) return `aborted, ${change.givenUp}; restoring the previous members`;
  const unreachable = liveness.describeUnhealthy(joining);
  if (unreachable !== '') return unreachable;
  return joining.length === 0 ? 'the shard to commit the change' : `${nodesOfWorkers(joining).join(', ')} to catch up`;
}

/** Rejects a change that would leave the shard without a reachable majority. */
function checkQuorum(
  { liveness, self }: AdminContext,
  shard: ShardEntry,
  { add, remove }: MembersRequest,
): Failure | null {
  const target = [...nodesOf(shard.members).filter((node) => !remove.includes(node)), ...add];
  const reachable = (node: NodeId): boolean => add.includes(node) || node === self || liveness.isReachable(node);
  if (target.length === 0 || hasMajority(target, reachable)) return null;
  const detail = `${shardName(shard.id)} would be left with ${nodesOfWorkers(target).join(', ')}`;
  return fail('plan_impossible', `${detail}, and ${liveness.describeUnhealthy(target)}: no majority`);
}

/** Repeats the transfer until `to` is the leader or the deadline expires. */
async function transferUntilLeader(
  context: AdminContext,
  shard: ShardEntry,
  to: NodeId,
  deadline: Deadline,
): Promise<Result<LeaderView>> {
  const { clock, shards } = context;
  const id = shardName(shard.id);
  let detail = `${nodeOfWorker(to)} did not take over in time`;
  for (;;) {
    const membership = await fetchMembership(context, shard, deadline);
    if (!membership.ok) return membership;
    const { conf, confIndex, leader, term } = membership.value;
    const target = conf.voters.find((member) => member.node === to);
    if (target === undefined) return notVoter(nodeOfWorker(to), id);
    if (target.id === leader) return ok({ id, leader: to, term });
    if (deadline.isExpired(POLL_MS)) return fail('unavailable', detail);
    try {
      const step = await shards.memberStep(
        shard.id,
        confIndex,
        { kind: 'transfer', to },
        deadline.limit(LEADER_TIMEOUT_MS),
      );
      if (step.kind === 'rejected') detail = step.detail;
    } catch (error) {
      if (!(error instanceof ShardUnavailable)) throw error;
    }
    await delay(clock, POLL_MS);
  }
}

/** Reads the Raft configuration from the shard's leader. Without a leader, the error names the unreachable members. */
async function fetchMembership(
  { shards, liveness }: AdminContext,
  shard: ShardEntry,
  deadline: Deadline,
): Promise<Result<Membership>> {
  try {
    return ok(await shards.membership(shard.id, deadline.limit(LEADER_TIMEOUT_MS)));
  } catch (error) {
    if (!(error instanceof ShardUnavailable)) throw error;
    const reason = liveness.describeUnhealthy(nodesOf(shard.members)) || 'an election may be in progress';
    return fail('no_leader', `${shardName(shard.id)} has no leader, and a change needs a majority: ${reason}`);
  }
}

/** Returns null if the controller accepted the command. */
async function proposeChange(
  context: AdminContext,
  command: ControllerCommand,
  deadline: Deadline,
): Promise<Failure | null> {
  // A command sent after the deadline would take effect without the client learning of it.
  if (deadline.isExpired()) return fail('unavailable', 'timed out before contacting the controller: nothing changed');
  const applied = await propose(context, command, deadline.remainingMs, '/v1/cluster', 'ok', 'change_started');
  return applied.ok ? null : applied;
}
