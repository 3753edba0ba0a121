/** What all requests for a plan share: the limits, and the check that the layout is still the previewed one. */
import {
  type ControllerCommand,
  type Layout,
  layoutChange,
  layoutTag,
  MAX_PAUSE_DEFAULT_MS,
  type PlanLimits,
} from '../../../../shardctrl/index.ts';
import type { PlanRequest, PlanView } from '../../../api/index.ts';
import { layoutChanged, ok, type Result } from '../../../api/result.ts';
import { Deadline } from '../../../cluster/rpc/deadline.ts';
import { type AdminContext, controllerTimeout, latestMap, propose } from '../admin-context.ts';
import { planView } from './plan-view.ts';

type StartCommand = Extract<ControllerCommand, { kind: 'reshard' | 'move' | 'balance' | 'undo_plan' }>;

export interface PlanCall {
  readonly limits: PlanLimits;
  readonly deadline: Deadline;
  /** Proposes the command, with the request's limits and on the condition of its `if_layout`. */
  start(command: StartCommand): Promise<Result<PlanView>>;
}

/** Runs `handle`, which previews or starts a plan, unless `if_layout` is outdated. Adds `layout` to a preview. */
export async function handlePlanRequest(
  context: AdminContext,
  request: PlanRequest,
  timeoutMs: number,
  handle: (call: PlanCall) => Promise<Result<PlanView>>,
): Promise<Result<PlanView>> {
  const { dry_run: dryRun, if_layout: ifLayout } = request;
  const deadline = new Deadline(context.clock, timeoutMs);
  const limits = planLimits(request);
  const start = (command: StartCommand): Promise<Result<PlanView>> =>
    proposePlanCommand(
      context,
      { ...command, ...limits, ...(ifLayout !== undefined && { ifLayout }) },
      Math.max(1, deadline.remainingMs),
    );

  // The layout is read before the plan is drafted. If it changes in between, the preview gets the older tag and its
  // start is refused. In the other order, an outdated preview could get a valid tag.
  const layout = dryRun || ifLayout !== undefined ? await checkedLayout(context, request, deadline) : null;
  if (layout?.ok === false) return layout;
  const plan = await handle({ limits, deadline, start });
  return plan.ok && dryRun && layout !== null ? ok({ ...plan.value, layout: layoutTag(layout.value) }) : plan;
}

/** Reads the current layout. Fails if the request names another. */
async function checkedLayout(context: AdminContext, request: PlanRequest, deadline: Deadline): Promise<Result<Layout>> {
  const code = request.dry_run ? 'unavailable' : 'no_leader';
  const timeoutMs = Math.max(1, deadline.remainingMs);
  const [latest, report] = await Promise.all([
    latestMap(context, timeoutMs, code),
    context.controller.plan(null, timeoutMs),
  ]);
  if (!latest.ok) return latest;
  if (report === null) return controllerTimeout(context, code);
  const layout = { map: latest.value.map, shareBy: report.shareBy ?? 'slots', latestPlan: report.plan };
  const change = request.if_layout === undefined ? null : layoutChange(layout, request.if_layout);
  return change === null ? ok(layout) : layoutChanged(change);
}

const planLimits = (request: PlanRequest): PlanLimits => ({
  maxPauseMs: request.max_pause_ms ?? MAX_PAUSE_DEFAULT_MS,
  ...(request.max_pause_ms === undefined && { adaptivePause: true }),
  maxRate: request.max_rate_bytes ?? null,
  ...(request.fast && { fast: true }),
  ...(request.max_latency_ms !== undefined && { maxLatencyMs: request.max_latency_ms }),
});

/** Proposes a command that starts or controls a plan, and returns the plan. */
export async function proposePlanCommand(
  context: AdminContext,
  command: ControllerCommand,
  timeoutMs: number,
): Promise<Result<PlanView>> {
  const applied = await propose(context, command, timeoutMs, '/v1/admin/reshard', 'plan_started', 'ok');
  if (!applied.ok) return applied;
  const { report } = applied.value;
  if (report === null || report.plan === null) throw new Error('invariant: a plan command must return its plan');
  return ok(planView(report.plan, report.batches, context.clusterClock));
}
