/** The steps shared by `reshard`, `undo`, `move` and `balance`: preview a plan, confirm it, start it and optionally watch it. */
import { RESHARD_METHODS } from '../../../api/limits/cluster-limits.ts';
import type { PlanView, QuorateClient } from '../../../client/index.ts';
import { booleanOption, PLAN_LIMIT_OPTIONS, WATCH_OPTION, YES_OPTION } from '../../args/options.ts';
import { confirmChange } from '../../common/confirm.ts';
import { CliError, ExitCode } from '../../common/errors.ts';
import { colorsFor, info, type OutputFormat, print, printAndFail, warn, write } from '../../common/output.ts';
import { poll } from '../../common/poll.ts';
import { amountsText, renderPlan, warningLines } from '../../render/plan-preview.ts';
import { planBars, planLog } from '../../render/plan-progress.ts';
import { isFinished, planHeadline, planStateText, renderStatus } from '../../render/plan-status.ts';

export const NO_PLAN = 'no plan found: this cluster has not been resharded yet';

export const PLAN_ID = { type: 'string', describe: 'Plan ID (default: the latest plan)' } as const;

/** The options of the commands whose plans can create shards. */
export const RUN_OPTIONS = {
  method: {
    choices: RESHARD_METHODS,
    requiresArg: true,
    describe: 'Split where possible (auto, the default) or copy; splits ignore --max-rate',
  },
  'dry-run': booleanOption('Show the plan without starting it'),
  ...PLAN_LIMIT_OPTIONS,
  watch: WATCH_OPTION,
  yes: YES_OPTION,
} as const;

/** The options that distinguish a plan's preview from its start. */
export interface PlanStep {
  readonly dryRun: boolean;
  readonly ifLayout?: string | undefined;
}

export interface PlanRun {
  readonly output: OutputFormat;
  readonly dryRun: boolean;
  readonly watch: boolean;
  readonly yes: boolean;
  readonly submit: (step: PlanStep) => Promise<PlanView>;
}

/** JSON and YAML output is a single document, so it contains only the last state of the plan. */
export async function runPlan(client: QuorateClient, { output, dryRun, watch, yes, submit }: PlanRun): Promise<void> {
  const colors = colorsFor(process.stdout);
  const preview = await submit({ dryRun: true });
  for (const warning of preview.warnings ?? []) warn(warning);
  if (dryRun) return print(output, preview, () => renderPlan(colors, preview));
  // If stdout closes during the preview, the process exits before starting the plan and must not report success.
  process.exitCode = ExitCode.Failed;
  if (output === 'table') await write(`${await renderPlan(colors, preview)}\n`);
  const amounts = amountsText(preview);
  // The preview's tables may have pushed the warnings off the screen.
  const change = amounts === '' ? null : [`The plan ${amounts}.`, ...warningLines(preview)].join('\n');
  const hasAsked = await confirmChange(client, yes, () => change);
  // The server checks the layout. On the same layout, a confirmed split can still turn into a long copy if a disk fills up.
  if (hasAsked && outlineOf(await submit({ dryRun: true, ifLayout: preview.layout })) !== outlineOf(preview))
    throw new CliError('the cluster has changed since the preview, so the plan was not started; run the command again');

  const started = await submit({ dryRun: false, ifLayout: preview.layout });
  process.exitCode = ExitCode.Ok;
  if (output === 'table' && !sameMoves(preview, started)) {
    warn('the cluster changed since the preview; started the following plan instead');
    await write(`${await renderPlan(colors, started)}\n`);
  }
  if (!watch) {
    return printAndFail(planFailure(started), () =>
      print(output, started, () =>
        isFinished(started)
          ? planHeadline(colors, started)
          : `${planHeadline(colors, started)}; see 'quorate reshard status' for progress`,
      ),
    );
  }
  const ended = await watchPlan(client, started);
  return printAndFail(planFailure(ended), () => print(output, ended, () => renderStatus(colors, ended)));
}

/** The shards that a plan affects. Its exact slots may vary with the data. */
const outlineOf = ({ moves, retired_shards: retired, replica_changes: changes }: PlanView): string =>
  JSON.stringify([
    moves.map(({ from, to, method }) => [from, to, method]),
    retired,
    changes?.map(({ shard }) => shard),
  ]);

/** Even on the same layout, the moves can depend on the size of the data, the load and the free disk space. */
const sameMoves = (a: PlanView, b: PlanView): boolean => {
  const text = ({ moves }: PlanView): string =>
    moves.map(({ from, to, method, slots }) => `${from} ${to} ${method} ${slots}`).join('\n');
  return text(a) === text(b);
};

/** Throws `CliError` if there has been no plan. */
export async function latestPlan(client: QuorateClient): Promise<PlanView> {
  const plan = await client.admin.planStatus();
  if (plan === null) throw new CliError(NO_PLAN);
  return plan;
}

/** Returns an error if the plan failed or was cancelled, otherwise null. */
export function planFailure(plan: PlanView): CliError | null {
  if (plan.state !== 'failed' && plan.state !== 'cancelled') return null;
  return new CliError(`${planStateText(plan)}; see 'quorate status'`);
}

/** Shows progress on stderr until the plan is done, failed or cancelled. */
export async function watchPlan(client: QuorateClient, started: PlanView): Promise<PlanView> {
  if (process.stderr.isTTY && !isFinished(started)) {
    info("Ctrl-C stops watching, not the plan; reattach with 'quorate reshard status --watch'");
  }
  const progress = process.stderr.isTTY ? await planBars(process.stderr) : planLog();
  return poll({
    // The response to a command lacks the clients' latency, so the last state must be fetched.
    ...(!isFinished(started) && { initial: started }),
    fetch: async () => {
      const plan = await client.admin.planStatus(started.id);
      if (plan === null) throw new CliError(`plan ${started.id} no longer exists`);
      return plan;
    },
    isDone: isFinished,
    onUpdate: (plan) => progress.show(plan),
  }).finally(() => progress.end());
}
