/** What `reshard` and `move` share: show the plan first, then start it, then perhaps watch it. */
import type { PlanView, QuorateClient } from '../../../client/index.js';
import { CliError, ExitCode } from '../../common/errors.js';
import { colorsFor, info, type OutputFormat, print, printAndFail, warn, write } from '../../common/output.js';
import { poll } from '../../common/poll.js';
import { renderPlan } from '../../render/plan-preview.js';
import { planBars, planLog } from '../../render/plan-progress.js';
import { isFinished, planHeadline, renderStatus } from '../../render/plan-status.js';

export interface PlanRun {
  readonly output: OutputFormat;
  readonly dryRun: boolean;
  readonly watch: boolean;
  readonly submit: (dryRun: boolean) => Promise<PlanView>;
}

/** Of one document each: with json and yaml only the plan as it is in the end is printed. */
export async function runPlan(client: QuorateClient, { output, dryRun, watch, submit }: PlanRun): Promise<void> {
  const colors = colorsFor(process.stdout);
  const preview = await submit(true);
  for (const warning of preview.warnings ?? []) warn(warning);
  if (dryRun) return print(output, preview, () => renderPlan(colors, preview));
  // Who reads this may go before the plan has begun: then the program ends there, and not as if it had.
  process.exitCode = ExitCode.Failed;
  if (output === 'table') await write(`${await renderPlan(colors, preview)}\n`);

  const started = await submit(false);
  process.exitCode = ExitCode.Ok;
  if (output === 'table' && !sameMoves(preview, started)) {
    warn('the cluster has changed meanwhile: this is the plan that was started');
    await write(`${await renderPlan(colors, started)}\n`);
  }
  if (!watch) {
    return printAndFail(planFailure(started), () =>
      print(output, started, () =>
        isFinished(started)
          ? planHeadline(colors, started)
          : `${planHeadline(colors, started)}; 'quorate reshard status' shows how far it is`,
      ),
    );
  }
  const ended = await watchPlan(client, started);
  return printAndFail(planFailure(ended), () => print(output, ended, () => renderStatus(colors, ended)));
}

/** What slots hold may change between the two answers, and with it a plan that goes by that. */
const sameMoves = (a: PlanView, b: PlanView): boolean => {
  const text = ({ moves }: PlanView): string => moves.map(({ from, to, slots }) => `${from} ${to} ${slots}`).join('\n');
  return text(a) === text(b);
};

/** Of who has waited for it to be over; null: all is well. */
export function planFailure(plan: PlanView): CliError | null {
  if (plan.state !== 'failed' && plan.state !== 'cancelled') return null;
  const reason = plan.reason === undefined ? '' : `: ${plan.reason}`;
  return new CliError(`plan ${plan.id} ${plan.state}${reason}; 'quorate status' shows what is wrong`);
}

/** Resolves with the plan when it is over, whichever way. */
export async function watchPlan(client: QuorateClient, started: PlanView): Promise<PlanView> {
  if (process.stderr.isTTY && !isFinished(started)) {
    info("Ctrl-C ends the watching, not the plan; 'quorate reshard status --watch' looks on again");
  }
  const progress = process.stderr.isTTY ? await planBars(process.stderr) : planLog();
  try {
    return await poll({
      initial: started,
      fetch: async () => {
        const plan = await client.planStatus(started.id);
        if (plan === null) throw new CliError(`plan ${started.id} is not known any more`);
        return plan;
      },
      isDone: isFinished,
      onUpdate: (plan) => progress.show(plan),
    });
  } finally {
    progress.end();
  }
}
