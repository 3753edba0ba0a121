/** Handles the request to replace a node. It checks the preconditions; the controller's leader does the rest. */
import type { NodeId } from '../../../../raft/index.ts';
import { checkReplaceable, isReplacing, type ShardMap } from '../../../../shardctrl/index.ts';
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
  const node = map.nodes.find((entry) => entry.id === id);
  if (node === undefined) return rejectedCommand(context, { kind: 'unknown_node', node: id });
  const started = (epoch: number) => ok({ ...nodeView(node, map, context), state: 'replacing' as const, epoch });
  if (isReplacing(map, id)) return started(map.epoch);
  const rejection = await checkPreconditions(context, map, id, deadline);
  if (rejection !== null) return rejection;
  const command = { kind: 'replace_node', node: id, incarnation: node.incarnation, automatic: false } as const;
  const applied = await propose(context, command, deadline.remainingMs, '/v1/cluster', 'registered');
  return applied.ok ? started(applied.value.result.epoch) : applied;
}

async function checkPreconditions(
  context: AdminContext,
  map: ShardMap,
  id: NodeId,
  deadline: Deadline,
): Promise<Failure | null> {
  const { self, clock, liveness, shards } = context;
  const healthy = (node: NodeId): boolean => node === self || liveness.isReachable(node);
  // A node that has just stopped appears healthy for a few seconds. Only a new heartbeat shows that it is running.
  await delay(clock, Math.min(LATE_HEARTBEAT_MS, deadline.remainingMs / 2));
  const heartbeat = liveness.lastHeartbeat(id);
  while (healthy(id)) {
    if (id === self || liveness.lastHeartbeat(id) !== heartbeat) {
      return fail('conflict', `${id} is running with its data: stop it before replacing it`);
    }
    if (!(await deadline.wait(POLL_MS))) return fail('unavailable', `${id} may still be running: nothing changed`);
  }
  const reason = await checkReplaceable({ map, shards, healthy }, id);
  if (reason !== null) return fail('plan_impossible', `cannot replace ${id}: ${reason}`);
  return deadline.isExpired() ? fail('unavailable', `timed out checking the groups of ${id}: nothing changed`) : null;
}
