/** `quorate move`: moves specific slots to another shard. */
import type { Argv } from 'yargs';
import {
  booleanOption,
  type GlobalOptions,
  PLAN_LIMIT_OPTIONS,
  parsePlanLimits,
  valueOption,
  WATCH_OPTION,
  YES_OPTION,
} from '../../args/options.ts';
import { withClient } from '../with-client.ts';
import { runPlan } from './run-plan.ts';

export const moveCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'move',
    'Move slots to another shard',
    (command) =>
      command
        .option('slots', { ...valueOption('Slots to move, e.g. 0-99,200'), demandOption: true })
        .option('to', { ...valueOption('Destination shard, e.g. s2'), demandOption: true })
        .option('dry-run', booleanOption('Show the plan without starting it'))
        .options(PLAN_LIMIT_OPTIONS)
        .option('watch', WATCH_OPTION)
        .option('yes', YES_OPTION),
    async (args) => {
      const { slots, to, output, dryRun, watch, yes } = args;
      const limits = parsePlanLimits(args);
      await withClient(args, (client) =>
        runPlan(client, {
          output,
          dryRun,
          watch,
          yes,
          submit: (step) => client.admin.move({ slots, to, ...step, ...limits }),
        }),
      );
    },
  );
