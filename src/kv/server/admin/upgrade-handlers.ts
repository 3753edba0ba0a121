/** Handles the routes that show and finalize a rolling upgrade. See docs/design/upgrades.md. */
import type { NodeId } from '../../../raft/index.ts';
import { isFinished, targetLevel } from '../../../shardctrl/index.ts';
import type { Handlers, UpgradeView, upgradeRoutes } from '../../api/index.ts';
import { fail, ok, type Result } from '../../api/result.ts';
import { raiseMinLevelMethod } from '../../cluster/map/node-levels.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { gather } from '../../cluster/rpc/gather.ts';
import { delay } from '../../cluster/rpc/waiting.ts';
import { type AdminContext, controllerTimeout, noMap, propose } from './admin-context.ts';
import { upgradeView } from './status/upgrade-view.ts';

const POLL_MS = 50;
/** Reserved for sending the response. */
const RESPONSE_MARGIN_MS = 200;

export function upgradeHandlers(context: AdminContext): Handlers<typeof upgradeRoutes> {
  return {
    upgrade: (_, timeoutMs) => readStatus(context, new Deadline(context.clock, timeoutMs)),

    async finalizeUpgrade(_, timeoutMs, _principal, isCancelled) {
      const deadline = new Deadline(context.clock, timeoutMs, isCancelled);
      const before = await readSettledStatus(context, deadline);
      if (!before.ok || before.value.state === 'finalized') return before;
      if (before.value.state === 'blocked') return fail('conflict', before.value.detail);
      const raised = before.value.state === 'ready' ? await raiseLevel(context, before.value, deadline) : before;
      if (!raised.ok) return raised;
      await waitUntilActive(context, raised.value.newest_level, deadline);
      const after = upgradeView(context, context.maps.map!, false);
      return after.state === 'finalized' ? ok(after) : raised;
    },
  };
}

/** Reads from the controller rather than the cache, because a node's minimum level cannot be lowered again. */
async function readStatus(context: AdminContext, deadline: Deadline): Promise<Result<UpgradeView>> {
  const { controller, maps } = context;
  const { remainingMs } = deadline;
  const [newest, report] = await Promise.all([controller.map(null, remainingMs), controller.plan(null, remainingMs)]);
  if (newest === null || report === null) return controllerTimeout(context, 'unavailable');
  if (newest === 'missing') return noMap(context);
  maps.offer(newest.map, newest.retired, newest.histories);
  return ok(upgradeView(context, newest.map, report.plan !== null && !isFinished(report.plan)));
}

/** Reads the status once a lower level than the newest is no longer pending, as it is after a skipped release. */
async function readSettledStatus(context: AdminContext, deadline: Deadline): Promise<Result<UpgradeView>> {
  for (;;) {
    const status = await readStatus(context, deadline);
    if (!status.ok) return status;
    const { state, newest_level: newest, detail } = status.value;
    if (state !== 'finalizing' || targetLevel(context.maps.map) === newest) return status;
    if (deadline.isExpired(RESPONSE_MARGIN_MS)) return fail('unavailable', `${detail}; finalize again`);
    await delay(context.clock, POLL_MS);
  }
}

/** Raises the minimum level of every node, commits the level, and returns the new status. */
async function raiseLevel(context: AdminContext, view: UpgradeView, deadline: Deadline): Promise<Result<UpgradeView>> {
  const level = view.newest_level;
  const { rpc } = context;
  const nodes = view.nodes.map(({ id }) => id);
  // A node that has just stopped still counts as healthy. Find it with a request that changes nothing, while the others
  // can still be rolled back.
  const { missing } = await gather(rpc, nodes, raiseMinLevelMethod, { level: view.level }, deadline.remainingMs);
  if (missing[0]) return fail('unavailable', `${missing[0]} did not respond; start or drain it, and finalize again`);
  const incarnations: string[] = [];
  for (const id of nodes) {
    const result = await rpc.request(id, raiseMinLevelMethod, { level }, deadline.remainingMs);
    if (result.kind !== 'reply') {
      const cause = result.kind === 'error' ? result.message : 'no response';
      return fail(
        'unavailable',
        `${id} did not raise its minimum feature level to ${level} (${cause}); finalize again`,
      );
    }
    incarnations.push(result.value);
  }
  const command = { kind: 'raise_level', level, incarnations } as const;
  const applied = await propose(context, command, deadline.remainingMs, '/v1/admin/upgrade', 'ok');
  return applied.ok ? readStatus(context, deadline) : applied;
}

/** Waits for every healthy node, so that the caller can use a new feature through any of them. */
async function waitUntilActive(context: AdminContext, level: number, deadline: Deadline): Promise<void> {
  const { clock, maps, liveness } = context;
  const until = async (condition: () => boolean): Promise<void> => {
    while (!condition() && !deadline.isExpired(RESPONSE_MARGIN_MS)) await delay(clock, POLL_MS);
  };
  await until(() => maps.level >= level);
  const { epoch, nodes } = maps.map!;
  const isBehind = (node: NodeId): boolean => liveness.isHealthy(node) && liveness.lastHeartbeat(node)!.epoch < epoch;
  await until(() => !nodes.some(({ id }) => isBehind(id)));
}
