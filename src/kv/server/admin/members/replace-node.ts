/**
 * Handles the request to replace a node. It checks the preconditions; the controller's leader does the rest. Workers
 * that are running with their data are left alone.
 */
import type { NodeId } from '../../../../raft/index.ts';
import { nodeOfWorker } from '../../../../raft/transport/worker-id.ts';
import {
  checkReplaceable,
  isReplacing,
  type NodeEntry,
  type ShardMap,
  workersOf,
} from '../../../../shardctrl/index.ts';
import type { ReplacementView } from '../../../api/index.ts';
import { type Failure, fail, ok, type Result } from '../../../api/result.ts';
import type { Deadline } from '../../../cluster/rpc/deadline.ts';
import { delay } from '../../../cluster/rpc/waiting.ts';
import { type AdminContext, controllerTimeout, noMap, propose, rejectedCommand } from '../admin-context.ts';
import { nodeView } from '../status/node-view.ts';

const POLL_MS = 100;
/** Long enough for a heartbeat that was sent before the node stopped to arrive. */
const LATE_HEARTBEAT_MS = 500;

export async function replaceNode(
  context: AdminContext,
  id: NodeId,
  deadline: Deadline,
): Promise<Result<ReplacementView>> {
  const { maps, controller } = context;
  if (maps.map === null) return noMap(context);
  const latest = await controller.members(deadline.remainingMs);
  if (latest === null) return controllerTimeout(context, 'no_leader');
  const { map } = latest;
  const workers = workersOf(map, id);
  if (workers.length === 0) return rejectedCommand(context, { kind: 'unknown_node', node: id });
  const started = (epoch: number) => ok({ ...nodeView(id, map, context), state: 'replacing' as const, epoch });
  // A worker that is being drained after a cut of `workers` will not return.
  const staying = map.draining.includes(id) ? workers : workers.filter((worker) => !map.draining.includes(worker.id));
  const candidates = staying.filter((worker) => !isReplacing(map, worker.id));
  if (candidates.length === 0) return started(map.epoch);

  const lost = await findLost(context, candidates, deadline);
  if (lost === null) return fail('unavailable', `${id} may still be running: nothing changed`);
  if (lost.length === 0 && candidates.length < staying.length) return started(map.epoch);
  if (lost.length === 0) return fail('conflict', `${id} is running with its data: stop it before replacing it`);
  const rejection = await checkGroups(context, map, lost, deadline);
  if (rejection !== null) return rejection;
  let { epoch } = map;
  for (const { id: node, incarnation } of lost) {
    const command = { kind: 'replace_node', node, incarnation, automatic: false } as const;
    const applied = await propose(context, command, deadline.remainingMs, '/v1/cluster', 'registered');
    if (!applied.ok) return applied;
    ({ epoch } = applied.value.result);
  }
  return started(epoch);
}

const isHealthy = ({ self, liveness }: AdminContext, id: NodeId): boolean => id === self || liveness.isReachable(id);

/** Returns the workers that are not running with their data, or null if that is still unclear at the deadline. */
async function findLost(
  context: AdminContext,
  workers: readonly NodeEntry[],
  deadline: Deadline,
): Promise<NodeEntry[] | null> {
  const { self, clock, liveness } = context;
  // A node that has just stopped appears healthy for a few seconds. Only a new heartbeat shows that it is running.
  await delay(clock, Math.min(LATE_HEARTBEAT_MS, deadline.remainingMs / 2));
  const before = new Map(workers.map(({ id }) => [id, liveness.lastHeartbeat(id)]));
  const isUnclear = ({ id }: NodeEntry): boolean =>
    id !== self && isHealthy(context, id) && liveness.lastHeartbeat(id) === before.get(id);
  while (workers.some(isUnclear)) if (!(await deadline.wait(POLL_MS))) return null;
  return workers.filter(({ id }) => !isHealthy(context, id));
}

async function checkGroups(
  context: AdminContext,
  map: ShardMap,
  lost: readonly NodeEntry[],
  deadline: Deadline,
): Promise<Failure | null> {
  const view = { map, shards: context.shards, healthy: (id: NodeId) => isHealthy(context, id) };
  const node = nodeOfWorker(lost[0]!.id);
  const reason = (await Promise.all(lost.map(({ id }) => checkReplaceable(view, id)))).find((each) => each !== null);
  if (reason !== undefined) return fail('plan_impossible', `cannot replace ${node}: ${reason}`);
  return deadline.isExpired() ? fail('unavailable', `timed out checking the groups of ${node}: nothing changed`) : null;
}
