/** What `reshard` and `move` share: show the plan first, then start it, then perhaps watch it. */
import type { PlanView, QuorateClient } from '../client/index.js';
import { CliError, Exit } from './cli-error.js';
import type { OutputFormat } from './flags.js';
import { colorsFor, print, printAndFail, warn, write } from './output.js';
import { isOver, planHeadline, renderPlan, renderStatus } from './plan-report.js';
import { watchPlan } from './plan-watch.js';

export interface PlanRun {
  readonly output: OutputFormat;
  readonly dryRun: boolean;
  readonly watch: boolean;
  readonly ask: (dryRun: boolean) => Promise<PlanView>;
}

/** Of one document each: with json and yaml only the plan as it is in the end is printed. */
export async function runPlan(client: QuorateClient, { output, dryRun, watch, ask }: PlanRun): Promise<void> {
  const colors = colorsFor(process.stdout);
  const draft = await ask(true);
  for (const warning of draft.warnings ?? []) warn(warning);
  if (dryRun) return print(output, draft, (tints) => renderPlan(tints, draft));
  // Who reads this may go before the plan has begun: then the program ends there, and not as if it had.
  process.exitCode = Exit.Failed;
  if (output === 'table') await write(`${await renderPlan(colors, draft)}\n`);

  const started = await ask(false);
  process.exitCode = Exit.Done;
  if (output === 'table' && !sameMoves(draft, started)) {
    warn('the cluster has changed meanwhile: this is the plan that was started');
    await write(`${await renderPlan(colors, started)}\n`);
  }
  if (!watch) {
    return printAndFail(complaintOf(started), () =>
      print(output, started, (tints) =>
        isOver(started)
          ? planHeadline(tints, started)
          : `${planHeadline(tints, started)}; 'quorate reshard status' shows how far it is`,
      ),
    );
  }
  const ended = await watchPlan(client, started);
  return printAndFail(complaintOf(ended), () => print(output, ended, (tints) => renderStatus(tints, ended)));
}

/** What slots hold may change between the two answers, and with it a plan that goes by that. */
const sameMoves = (a: PlanView, b: PlanView): boolean => {
  const text = ({ moves }: PlanView): string => moves.map(({ from, to, slots }) => `${from} ${to} ${slots}`).join('\n');
  return text(a) === text(b);
};

/** Of who has waited for it to be over; null: all is well. */
export function complaintOf(plan: PlanView): CliError | null {
  if (plan.state !== 'failed' && plan.state !== 'cancelled') return null;
  const reason = plan.reason === undefined ? '' : `: ${plan.reason}`;
  return new CliError(`plan ${plan.id} ${plan.state}${reason}; 'quorate status' shows what is wrong`);
}
