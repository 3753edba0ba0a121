/** Lists the replicas on nodes that are down, and explains whether and when each will be rebuilt. */
import type { NodeId } from '../../../../raft/index.ts';
import { nodesOfWorkers } from '../../../../raft/transport/worker-id.ts';
import {
  type Capacity,
  groupLabel,
  groupsOf,
  isFinished,
  lostReplicas,
  type RebuildStatus,
  rebuildView,
  SETTINGS_DEFAULT,
  type ShardMap,
} from '../../../../shardctrl/index.ts';
import type { MissingReplicaView } from '../../../api/index.ts';
import { formatDuration } from '../../../api/text/duration.ts';
import type { MembersResponse, PlanShards } from '../../../cluster/map/controller-methods.ts';
import type { NodeLiveness } from '../../../cluster/peers/node-liveness.ts';
import type { AdminContext } from '../admin-context.ts';

/** True if any replica is on a node that this node considers down. */
export function anyDown(map: ShardMap, liveness: Pick<NodeLiveness, 'state'>, self: NodeId): boolean {
  const isDown = (node: NodeId): boolean => node !== self && liveness.state(node) === 'down';
  return groupsOf(map).some(([, { members }]) => members.some(({ node }) => isDown(node)));
}

/** @param response null if the controller did not respond */
export function missingReplicas(
  map: ShardMap,
  response: MembersResponse | null,
  plan: PlanShards | null,
  capacity: Capacity,
  { liveness, self }: AdminContext,
): MissingReplicaView[] {
  const view = rebuildView({
    map: response?.map ?? map,
    changes: response?.changes ?? [],
    plan: plan === null || isFinished(plan) ? null : plan,
    settings: response?.settings ?? SETTINGS_DEFAULT,
    healthy: (node) => node === self || liveness.isReachable(node),
    downForMs: (node) => (node === self ? null : liveness.downForMs(node)),
    capacity,
  });
  const lost = lostReplicas(view);
  // Computed once per node, because two computations may differ by a millisecond.
  const times = new Map(lost.map(({ node }) => [node, new Date(liveness.stateSinceMs(node)).toISOString()]));
  return lost.map(({ group, node, status }) => {
    const { state, reason } = response === null && status.kind === 'not_allowed' ? UNKNOWN : explain(status);
    const since = times.get(node)!;
    return { group: groupLabel(group), node, since, state, reason };
  });
}

type Explanation = Pick<MissingReplicaView, 'state' | 'reason'>;

const UNKNOWN: Explanation = {
  state: 'blocked',
  reason: 'the controller is not responding; rebuilds require it',
};

function explain(status: RebuildStatus): Explanation {
  switch (status.kind) {
    case 'rebuilding':
      return {
        state: 'rebuilding',
        reason:
          status.to.length === 0
            ? 'it is being removed'
            : `it is being rebuilt on ${nodesOfWorkers(status.to).join(', ')}`,
      };
    case 'due':
      return {
        state: 'waiting',
        reason: 'queued for rebuild, behind others on the same nodes',
      };
    case 'waiting': {
      const limit = formatDuration(status.rebuildAfterMs);
      return { state: 'waiting', reason: `it will be rebuilt once the node has been down for ${limit}` };
    }
    case 'draining':
      return { state: 'waiting', reason: 'the node is draining; the replica will move when another node can take it' };
    case 'busy':
      return { state: 'waiting', reason: `a membership change is in progress: ${status.cause}` };
    case 'splitting':
      return { state: 'waiting', reason: 'the shard is part of a split that has not finished' };
    case 'retiring':
      return { state: 'waiting', reason: 'the shard is being retired' };
    case 'not_allowed':
      return { state: 'blocked', reason: 'rebuilds are disabled (rebuild-after is off); waiting for the node' };
    case 'no_place':
      return {
        state: 'blocked',
        reason:
          status.shortage === undefined
            ? 'no node can take it: every healthy node has a replica, is draining or is excluded'
            : `every node that could take it is full: ${status.shortage}`,
      };
    case 'no_majority': {
      const { healthy, needed } = status;
      const reason = `cannot rebuild without a majority: ${healthy} of ${needed} required members reachable`;
      return { state: 'blocked', reason };
    }
  }
}
