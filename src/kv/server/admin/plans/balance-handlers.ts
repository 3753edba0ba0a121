/** Handles the routes that report load and rebalance overloaded shards. */

import { type BalanceStatus, shardName } from '../../../../shardctrl/index.ts';
import type { balanceRoutes, Handlers, PlanView } from '../../../api/index.ts';
import { RATE_WINDOW_S } from '../../../api/limits/cluster-limits.ts';
import { fail, ok, type Result } from '../../../api/result.ts';
import { balanceView, describeBalance } from '../../../reshard/load/balance-view.ts';
import { hotReport } from '../../../reshard/load/hot-view.ts';
import { type AdminContext, controllerTimeout, downNodes, noMap, propose } from '../admin-context.ts';
import { dryRunBalance } from './dry-run.ts';
import { handlePlanRequest, type PlanCall } from './plan-request.ts';

/** Nodes that take longer to report their load are left out. */
const GATHER_MS = 1_000;
/** Reserved for sending the response. */
const RESPONSE_MARGIN_MS = 100;

export function balanceHandlers(context: AdminContext): Handlers<typeof balanceRoutes> {
  const { maps, loads, balance } = context;

  async function preview(status: BalanceStatus, { limits, deadline }: PlanCall): Promise<Result<PlanView>> {
    const moves = status.assessment?.moves ?? [];
    const plan = await dryRunBalance(context, moves, limits, Math.max(1, deadline.remainingMs));
    if (!plan.ok || moves.length > 0) return plan;
    const warnings = [`nothing to move: ${describeBalance(status)}`, ...(plan.value.warnings ?? [])];
    return ok({ ...plan.value, warnings });
  }

  return {
    async hot({ limit, recent }, timeoutMs) {
      const { map } = maps;
      if (map === null) return noMap(context);
      const gatherMs = Math.max(1, Math.min(GATHER_MS, timeoutMs - RESPONSE_MARGIN_MS));
      const report = hotReport(map, await loads.gather(map, { sizes: false, recent }, gatherMs), limit);
      return ok(recent ? { rate_window_s: RATE_WINDOW_S, ...report } : report);
    },

    async balance(_, timeoutMs) {
      const status = await balance.fetchStatus(timeoutMs);
      if (status === null) return controllerTimeout(context, 'unavailable');
      const plan = await handlePlanRequest(context, { dry_run: true }, timeoutMs, (call) => preview(status, call));
      return plan.ok ? ok(balanceView(status, plan.value)) : plan;
    },

    startBalance: (request, timeoutMs) =>
      handlePlanRequest(context, request, timeoutMs, async (call) => {
        const status = await balance.fetchStatus(Math.max(1, call.deadline.remainingMs));
        if (status === null) return controllerTimeout(context, 'unavailable');
        if (status.assessment === null) return fail('unavailable', `${describeBalance(status)}: try again`);
        const { moves, worst } = status.assessment;
        if (request.dry_run || moves.length === 0) return preview(status, call);
        const cause = worst === null ? '' : `requested by an operator: ${shardName(worst.shard)} was overloaded`;
        return call.start({ kind: 'balance', moves: [...moves], auto: false, cause, downNodes: downNodes(context) });
      }),

    async setBalance(settings, timeoutMs) {
      const applied = await propose(
        context,
        { kind: 'balance_settings', ...settings },
        timeoutMs,
        '/v1/admin/balance',
        'balance_settings',
      );
      return applied.ok ? ok(applied.value.result.settings) : applied;
    },
  };
}
