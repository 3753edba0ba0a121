/** Handles the routes that start, inspect and control plans. The controller's leader executes the plans. */
import {
  activeNodes,
  countNodes,
  isFinished,
  type PlanState,
  parseShardName,
  parseSlots,
  type ReshardSpec,
  type ShardMap,
  shardName,
  undoCause,
} from '../../../../shardctrl/index.ts';
import { defaultUndo } from '../../../api/admin/default-undo.ts';
import type { Handlers, PlanAction, PlanView, planRoutes, ReshardRequest, UndoRequest } from '../../../api/index.ts';
import { fail, ok, type Result } from '../../../api/result.ts';
import type { PlanReport } from '../../../cluster/map/controller-methods.ts';
import { noShard } from '../../../cluster/map/no-shard.ts';
import { Deadline } from '../../../cluster/rpc/deadline.ts';
import { cleanupStatus } from '../../../reshard/cleanup/cleanup-methods.ts';
import { type AdminContext, controllerTimeout, downNodes, noPlan } from '../admin-context.ts';
import { dryRunMove, dryRunReshard, prepareReshard, prepareUndo, type RequestedReshard } from './dry-run.ts';
import { handlePlanRequest, proposePlanCommand } from './plan-request.ts';
import { planView, receiptsView } from './plan-view.ts';
import type { SplitSources } from './split-space.ts';

export function planHandlers(context: AdminContext): Handlers<typeof planRoutes> {
  const { controller, maps } = context;
  const control = (plan: string, action: PlanAction, timeoutMs: number) =>
    proposePlanCommand(context, { kind: 'plan_control', plan, action }, timeoutMs);

  async function undoPlan(
    { id, ...request }: UndoRequest & { id: string },
    timeoutMs: number,
  ): Promise<Result<PlanView>> {
    return handlePlanRequest(context, request, timeoutMs, async ({ limits, deadline, start }) => {
      const prepared = await prepareUndo(context, id, request, deadline);
      if (!prepared.ok) return prepared;
      const { splitSources, downNodes } = prepared.value;
      const plan = request.dry_run
        ? await prepared.value.dryRun(limits)
        : await start({ kind: 'undo_plan', plan: id, splitSources, downNodes });
      return withWarnings(plan.ok ? ok({ ...plan.value, cause: undoCause(id), undoes: id }) : plan, prepared.value);
    });
  }

  return {
    reshard: (request, timeoutMs) =>
      handlePlanRequest(context, request, timeoutMs, async ({ limits, deadline, start }) => {
        const spec = await reshardSpec(context, request, deadline);
        if (!spec.ok) return spec;
        const prepared = await prepareReshard(context, spec.value, request, deadline);
        if (!prepared.ok) return prepared;
        const plan = request.dry_run
          ? await dryRunReshard(context, prepared.value, limits, deadline)
          : await start({ kind: 'reshard', ...prepared.value.spec });
        return withWarnings(plan, prepared.value, crowdingWarnings(prepared.value.map, prepared.value.spec));
      }),

    undoPlan,

    async undoLatestPlan(request, timeoutMs) {
      const deadline = new Deadline(context.clock, timeoutMs);
      let hasTimedOut = false;
      async function planOf(id: string | null): Promise<PlanView | null> {
        const report = await controller.plan(id, Math.max(1, deadline.remainingMs));
        hasTimedOut ||= report === null;
        return report?.plan ? planView(report.plan, report.batches, context.clusterClock) : null;
      }
      const latest = await planOf(null);
      const id = latest && (await defaultUndo(latest, planOf));
      if (hasTimedOut) return controllerTimeout(context, request.dry_run ? 'unavailable' : 'no_leader');
      if (id === null) return fail('not_found', 'there has been no plan yet');
      return undoPlan({ id, ...request }, Math.max(1, deadline.remainingMs));
    },

    async move(request, timeoutMs) {
      const parsed = parseSlots(request.slots);
      if (!parsed.ok) return fail('invalid_argument', `slots: ${parsed.detail}`);
      const to = parseShardName(request.to);
      if (to === null) return fail('invalid_argument', `to: "${request.to}" is not a shard id such as s1`);
      return handlePlanRequest(context, request, timeoutMs, async ({ limits, deadline, start }) => {
        if (request.dry_run) return dryRunMove(context, parsed.slots, to, limits, Math.max(1, deadline.remainingMs));
        const started = await start({ kind: 'move', slots: parsed.slots, to, downNodes: downNodes(context) });
        if (started.ok || started.error.code !== 'plan_impossible' || maps.map === null) return started;
        return maps.map.shards.some(({ id }) => id === to) ? started : noShard(request.to, maps.map);
      });
    },

    async plans(_, timeoutMs) {
      const report = await controller.plan(null, timeoutMs);
      return report === null ? controllerTimeout(context, 'unavailable') : ok({ plans: historyOf(context, report) });
    },

    async latestPlan(_, timeoutMs) {
      const report = await controller.plan(null, timeoutMs);
      if (report === null) return controllerTimeout(context, 'unavailable');
      if (report.plan === null) return fail('not_found', 'there has been no plan yet');
      return ok({ ...(await statusOf(context, report.plan, report)), history: historyOf(context, report) });
    },

    async plan({ id }, timeoutMs) {
      const report = await controller.plan(id, timeoutMs);
      if (report === null) return controllerTimeout(context, 'unavailable');
      return report.plan === null ? noPlan(id) : ok(await statusOf(context, report.plan, report));
    },

    async receipts({ id, after, limit }, timeoutMs) {
      const response = await controller.receipts(id, after, limit, timeoutMs);
      if (response === null) return controllerTimeout(context, 'unavailable');
      if (response.plan === null) return noPlan(id);
      if (response.plan.pruned) return fail('not_found', `the receipts of plan ${id} are no longer kept`);
      return ok(receiptsView(response.plan, response.receipts, after));
    },

    pausePlan: ({ id }, timeoutMs) => control(id, 'pause', timeoutMs),
    resumePlan: ({ id }, timeoutMs) => control(id, 'resume', timeoutMs),
    setPlanSpeed: ({ id, fast, max_latency_ms: maxLatencyMs, max_rate_bytes: maxRate }, timeoutMs) => {
      const speed = {
        ...(fast !== undefined && { fast }),
        ...(maxLatencyMs !== undefined && { maxLatencyMs }),
        ...(maxRate !== undefined && { maxRate }),
      };
      return proposePlanCommand(context, { kind: 'plan_speed', plan: id, ...speed }, timeoutMs);
    },
    cancelPlan: ({ id }, timeoutMs) => control(id, 'cancel', timeoutMs),
  };
}

/** Cleanup is not tracked per plan, so only the latest plan reports it. */
async function statusOf(context: AdminContext, plan: PlanState, { batches, latest }: PlanReport): Promise<PlanView> {
  const { rpc, maps, liveness, clusterClock, monitor } = context;
  const view = planView(plan, batches, clusterClock);
  const [latency, cleanup] = await Promise.all([
    monitor.clientLatency(plan),
    isFinished(plan) && plan.id === latest && cleanupStatus({ rpc, maps, isDown: (node) => liveness.isDown(node) }),
  ]);
  return { ...view, ...(latency && { client_latency: latency }), ...(cleanup && { cleanup }) };
}

const historyOf = ({ clusterClock }: AdminContext, { history }: PlanReport) =>
  history.map(({ id, state, createdMs }) => ({ id, state, created: clusterClock.dateOf(createdMs) }));

/** Completes a request so that what it does not name stays as it is. */
async function reshardSpec(
  context: AdminContext,
  request: ReshardRequest,
  deadline: Deadline,
): Promise<Result<RequestedReshard>> {
  const { shards, replicas = null, weights = {}, exclude_shards: excluded = [] } = request;
  const invalid = [...excluded, ...Object.keys(weights)].find((name) => parseShardName(name) === null);
  if (invalid !== undefined) return fail('invalid_argument', `"${invalid}" is not a shard id such as s1`);
  const keepSlots = shards === undefined && request.by === undefined && Object.keys(weights).length === 0;
  const history = request.by === undefined ? await context.controller.plan(null, deadline.remainingMs) : undefined;
  if (history === null) return controllerTimeout(context, request.dry_run ? 'unavailable' : 'no_leader');
  return ok({
    shards,
    replicas,
    ...(keepSlots && { keepSlots }),
    by: request.by ?? history?.shareBy ?? 'slots',
    weights: Object.entries(weights).map(([name, weight]) => [parseShardName(name)!, weight] as const),
    excludeShards: excluded.map((name) => parseShardName(name)!),
    excludeNodes: request.exclude_nodes ?? [],
  });
}

/** Adds the warnings that are not part of the replicated plan. */
function withWarnings(
  plan: Result<PlanView>,
  { unsplittable }: Pick<SplitSources, 'unsplittable'>,
  more: readonly string[] = [],
): Result<PlanView> {
  if (!plan.ok) return plan;
  const copies = unsplittable.map(([id, why]) => `${shardName(id)} is copied from, not split: ${why}`);
  return ok({ ...plan.value, warnings: [...(plan.value.warnings ?? []), ...copies, ...more] });
}

/** With this many replicas, a node writes about half as fast as with one. See docs/operators/benchmarks.md. */
const MANY_REPLICAS_PER_NODE = 16;

/** Each shard commits its writes separately, so more shards on the same nodes mean smaller batches and more messages. */
function crowdingWarnings(map: ShardMap, { shards, replicas }: ReshardSpec): string[] {
  const nodes = activeNodes(map).length;
  const unit = countNodes(activeNodes(map)) < nodes ? 'worker' : 'node';
  const size = replicas ?? Math.max(...map.shards.map(({ members }) => members.length));
  const perNode = Math.ceil((shards * size) / nodes);
  if (shards <= map.shards.length || perNode <= MANY_REPLICAS_PER_NODE) return [];
  return [
    `${nodes} ${unit}s are slower with ${shards} shards, because each ${unit} would host ${perNode} replicas. ` +
      `Writes are already about half as fast with ${MANY_REPLICAS_PER_NODE} per ${unit}. To serve more requests, add nodes`,
  ];
}
