/** Subcommands of `quorate reshard` that inspect or control an existing plan. */
import type { Argv } from 'yargs';
import type { PlanAction } from '../../../client/index.ts';
import { type GlobalOptions, localOptions, WATCH_OPTION } from '../../args/options.ts';
import { CliError } from '../../common/errors.ts';
import { colorsFor, print, printAndFail, write } from '../../common/output.ts';
import { impactLines } from '../../render/plan-impact.ts';
import { planHeadline, renderCancellation, renderReceipts, renderStatus } from '../../render/plan-status.ts';
import { withClient } from '../with-client.ts';
import { cleanup } from './cleanup.ts';
import { latestPlan, NO_PLAN, PLAN_ID, planFailure, watchPlan } from './run-plan.ts';
import { speed } from './speed.ts';
import { undo } from './undo.ts';

const status = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'status [id]',
    'Show the progress of a plan',
    (command) => command.positional('id', PLAN_ID).options(localOptions({ watch: WATCH_OPTION })),
    async (args) => {
      const plan = await withClient(args, async (client) => {
        const found = await client.admin.planStatus(args.id);
        return found !== null && args.watch ? watchPlan(client, found) : found;
      });
      if (plan === null) {
        throw new CliError(args.id === undefined ? NO_PLAN : `plan ${args.id} not found`);
      }
      // Only `--watch` turns a failed plan into a non-zero exit code.
      await printAndFail(args.watch ? planFailure(plan) : null, () =>
        print(args.output, plan, (colors) => renderStatus(colors, plan)),
      );
    },
  );

const receipts = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'receipts [id]',
    'Show the checksum and pause of each migrated batch',
    (command) => command.positional('id', PLAN_ID),
    async (args) => {
      const [id, found] = await withClient(args, async (client) => {
        const plan = args.id ?? (await latestPlan(client)).id;
        return [plan, await client.admin.planReceipts(plan)] as const;
      });
      await print(args.output, { id, receipts: found }, (colors) => renderReceipts(colors, id, found));
    },
  );

const control = (action: Exclude<PlanAction, 'cancel'>, describe: string) => (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    `${action} [id]`,
    describe,
    (command) => command.positional('id', PLAN_ID),
    async (args) => {
      const plan = await withClient(args, async (client) => {
        const id = args.id ?? (await latestPlan(client)).id;
        return client.admin.planAction(id, action);
      });
      await print(args.output, plan, (colors) => planHeadline(colors, plan));
    },
  );

const cancel = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'cancel [id]',
    'Cancel a plan; slots already moved stay moved',
    (command) => command.positional('id', PLAN_ID).option('watch', WATCH_OPTION),
    async (args) => {
      const plan = await withClient(args, async (client) => {
        const id = args.id ?? (await latestPlan(client)).id;
        const cancelled = await client.admin.planAction(id, 'cancel');
        if (!args.watch) return cancelled;
        if (args.output === 'table') await write(`${await renderCancellation(colorsFor(process.stdout), cancelled)}\n`);
        return watchPlan(client, cancelled);
      });
      await print(args.output, plan, async (colors) =>
        [await renderCancellation(colors, plan), ...(args.watch ? impactLines(plan) : [])].join('\n'),
      );
    },
  );

export const PLAN_COMMANDS = [
  status,
  receipts,
  cleanup,
  control('pause', 'Pause a plan after the batches in flight'),
  control('resume', 'Resume a paused plan'),
  speed,
  cancel,
  undo,
];
