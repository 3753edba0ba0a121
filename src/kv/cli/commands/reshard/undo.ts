/** `quorate reshard undo`: starts a plan that restores the layout from before an earlier plan. */
import type { Argv } from 'yargs';
import { defaultUndo } from '../../../api/admin/default-undo.ts';
import { isAlreadyReached } from '../../../api/admin/plan-effects.ts';
import { type GlobalOptions, parsePlanLimits } from '../../args/options.ts';
import { warn } from '../../common/output.ts';
import { withClient } from '../with-client.ts';
import { latestPlan, PLAN_ID, type PlanStep, RUN_OPTIONS, runPlan } from './run-plan.ts';

export const undo = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'undo [id]',
    'Restore the layout from before a plan that has ended',
    (command) =>
      command
        .positional('id', {
          ...PLAN_ID,
          describe: 'Plan ID (default: the latest plan; a cancelled or failed undo is finished)',
        })
        .options(RUN_OPTIONS)
        .example('$0 reshard undo --dry-run', 'Preview the way back from the latest plan')
        .example('$0 reshard undo p3', 'Undo p3 and all later plans'),
    async (args) => {
      const limits = parsePlanLimits(args);
      await withClient(args, async (client) => {
        const latest = args.id === undefined ? await latestPlan(client) : null;
        const id = args.id ?? (await defaultUndo(latest!, (plan) => client.admin.planStatus(plan)));
        async function submit({ dryRun, ifLayout }: PlanStep) {
          const plan = await client.admin.undoPlan(id, { dryRun, ifLayout, method: args.method, ...limits });
          if (dryRun && id === latest?.id && isAlreadyReached(plan))
            warn(
              `the latest plan, ${id}, has left nothing to undo; for an earlier plan, run 'quorate reshard undo ID'`,
            );
          return plan;
        }
        await runPlan(client, { ...args, submit });
      });
    },
  );
