/** `quorate reshard cleanup`: shows or awaits the reclamation of the space that moved slots have left behind. */
import type { Argv } from 'yargs';
import type { PlanView, QuorateClient } from '../../../client/index.ts';
import { type GlobalOptions, WATCH_OPTION } from '../../args/options.ts';
import { CliError } from '../../common/errors.ts';
import { info, print } from '../../common/output.ts';
import { poll } from '../../common/poll.ts';
import { cleanupSummary, renderCleanup } from '../../render/cleanup.ts';
import { isFinished, planStateText } from '../../render/plan-status.ts';
import { withClient } from '../with-client.ts';
import { latestPlan } from './run-plan.ts';

export const cleanup = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'cleanup',
    'Show the replicas that still store moved data',
    (command) => command.option('watch', { ...WATCH_OPTION, describe: 'Wait until the space is reclaimed' }),
    async (args) => {
      const plan = await withClient(args, args.watch ? watchCleanup : latestPlan);
      const { cleanup } = plan;
      if (cleanup === undefined) throw new CliError(progressOf(plan));
      await print(args.output, cleanup, (colors) => renderCleanup(colors, cleanup));
    },
  );

function watchCleanup(client: QuorateClient): Promise<PlanView> {
  const isDone = (plan: PlanView): boolean => isFinished(plan) && plan.cleanup?.state !== 'running';
  let shown = '';
  return poll({
    fetch: () => latestPlan(client),
    isDone,
    onUpdate(plan) {
      const progress = progressOf(plan);
      if (progress !== shown && !isDone(plan)) info(progress);
      shown = progress;
    },
  });
}

function progressOf(plan: PlanView): string {
  if (plan.cleanup !== undefined) return cleanupSummary(plan.cleanup);
  if (isFinished(plan)) return 'cleanup is reported only for the latest plan';
  return `cleanup is reported when the plan has ended; ${planStateText(plan)}`;
}
