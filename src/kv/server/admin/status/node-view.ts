/** Converts the workers of the shard map to the API's nodes, with their health as seen from this one. */
import type { NodeId } from '../../../../raft/index.ts';
import { withPortOffset } from '../../../../raft/transport/address.ts';
import {
  inSameNode,
  isFirstWorker,
  nodeOfWorker,
  workerIdOf,
  workerNameOf,
  workerNumberOf,
} from '../../../../raft/transport/worker-id.ts';
import {
  activeLevel,
  groupLabel,
  isReplacing,
  LEVEL_6,
  type NodeEntry,
  type ShardMap,
  workersOf,
} from '../../../../shardctrl/index.ts';
import type { NodeView } from '../../../api/index.ts';
import { withDetail } from '../../../cluster/peers/node-health.ts';
import type { AdminContext } from '../admin-context.ts';

/** Describes one worker as if it were a node. */
export function workerView(node: NodeEntry, map: ShardMap, { self, liveness, health }: AdminContext): NodeView {
  const { id, http, peer, labels } = node;
  const contact = isReplacing(map, id) ? 'replacing' : id === self ? 'healthy' : liveness.state(id);
  // A stall ends with the node's exit, and a restart will not help. It must not come to look like an ordinary outage.
  const stall = liveness.lastHeartbeat(id)?.problems?.filter(({ cause }) => cause === 'disk_stalled') ?? [];
  const hasNoContact = contact === 'down' || contact === 'suspect';
  const problems = (hasNoContact ? stall.map(withDetail) : health.reportedProblemsOf(id)).map((problem) => ({
    cause: problem.cause,
    ...(problem.groups !== null && { groups: problem.groups.map(groupLabel) }),
    detail: problem.detail,
  }));
  const ownState = map.draining.includes(id) ? 'draining' : problems.length > 0 ? 'degraded' : 'healthy';
  const { certificateExpiresMs: expiresMs, levelDb } = (id === self ? liveness : liveness.lastHeartbeat(id)) ?? {};
  return {
    id,
    http,
    peer,
    labels,
    state: contact === 'healthy' ? ownState : contact,
    ...(map.draining.includes(id) && { draining: true }),
    incarnation: node.incarnation,
    ...(problems.length > 0 && { problems }),
    since: new Date(liveness.stateSinceMs(id)).toISOString(),
    ...(expiresMs !== undefined && { certificate_expires: new Date(expiresMs).toISOString() }),
    ...(levelDb && { leveldb: levelDb.build }),
  };
}

/**
 * The workers that their running nodes are set to have, but that the map lacks. They join within seconds, unless they
 * cannot start. Before an upgrade is finalized and during a drain, they are not meant to.
 */
export function unjoinedWorkers(map: ShardMap, { self, workers, liveness }: AdminContext): NodeView[] {
  if (activeLevel(map) < LEVEL_6) return [];
  const listed = new Set(map.nodes.map(({ id }) => id));
  return map.nodes.flatMap(({ id: node, http, peer, labels }) => {
    if (!isFirstWorker(node) || map.draining.includes(node) || isReplacing(map, node)) return [];
    const reported = liveness.isHealthy(node) ? liveness.lastHeartbeat(node)!.workers : undefined;
    const setting = inSameNode(node, self) ? workers : (reported ?? 1);
    return Array.from({ length: setting }, (_, i) => workerIdOf(node, i + 1)).flatMap((id, i) => {
      if (listed.has(id)) return [];
      const since = new Date(liveness.stateSinceMs(node)).toISOString();
      return { id, http, peer: withPortOffset(peer, i), labels, state: 'down' as const, since };
    });
  });
}

/** @param id of a node that the map lists */
export const nodeView = (id: NodeId, map: ShardMap, context: AdminContext): NodeView =>
  combine(workersOf(map, id).map((worker) => workerView(worker, map, context)));

/** Combines the results of `workerView` into one view per node. */
export const nodeViews = (workers: readonly NodeView[]): NodeView[] =>
  [...Map.groupBy(workers, ({ id }) => nodeOfWorker(id)).values()].map(combine);

const isSilent = ({ state }: NodeView): boolean => state === 'down' || state === 'suspect';

/** A worker that is drained after a cut of `workers` does not change the state of its node. */
function stateOf(first: NodeView, workers: readonly NodeView[]): NodeView['state'] {
  if (workers.some(({ state }) => state === 'replacing')) return 'replacing';
  if (workers.every(isSilent)) return workers.every(({ state }) => state === 'down') ? 'down' : 'suspect';
  if (first.draining) return 'draining';
  return workers.some((worker) => isSilent(worker) || worker.problems !== undefined) ? 'degraded' : 'healthy';
}

function combine(unordered: readonly NodeView[]): NodeView {
  const views = unordered.toSorted((a, b) => workerNumberOf(a.id) - workerNumberOf(b.id));
  const first = views[0]!;
  const problems = views.flatMap(({ id, problems = [] }) =>
    problems.map((problem) =>
      views.length === 1 ? problem : { ...problem, detail: `${workerNameOf(id)}: ${problem.detail}` },
    ),
  );
  const workers = views.map(({ id, peer, state, since }) => ({
    id: workerNameOf(id),
    worker: workerNumberOf(id),
    peer,
    state,
    since,
  }));
  return {
    ...first,
    state: stateOf(first, views),
    ...(problems.length > 0 && { problems }),
    workers,
  };
}
