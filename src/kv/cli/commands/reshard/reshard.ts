import type { Argv } from 'yargs';
import { CLUSTER_REPLICAS_MAX, CLUSTER_SHARDS_MAX } from '../../../api/index.js';
import type { PlanAction } from '../../../client/index.js';
import {
  type GlobalOptions,
  localOptions,
  PLAN_LIMIT_OPTIONS,
  parseInteger,
  parseNameLists,
  parsePlanLimits,
  parseWeights,
} from '../../args/values.js';
import { CliError, UsageError } from '../../common/errors.js';
import { print, printAndFail } from '../../common/output.js';
import { watchPlan } from '../../plan-watch.js';
import { planHeadline, renderReceipts, renderStatus } from '../../render/plan-status.js';
import { withClient } from '../with-client.js';
import { reshardCancelCommand } from './plan-commands.js';
import { planFailure, runPlan } from './run-plan.js';

const SHARE_BY = ['slots', 'bytes', 'keys'] as const;

const status = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'status [id]',
    'the latest plan, or the one named',
    (command) =>
      command
        .positional('id', { type: 'string', describe: 'id of the plan' })
        .options(localOptions({ watch: { type: 'boolean', default: false, describe: 'follow it to its end' } })),
    async (args) => {
      const plan = await withClient(args, async (client) => {
        const found = await client.planStatus(args.id);
        return found !== null && args.watch ? watchPlan(client, found) : found;
      });
      if (plan === null) {
        throw new CliError(args.id === undefined ? 'there has been no reshard yet' : `there is no plan ${args.id}`);
      }
      // Who follows a plan wants to know whether it went well; who only asks for it gets his answer.
      await printAndFail(args.watch ? planFailure(plan) : null, () =>
        print(args.output, plan, (colors) => renderStatus(colors, plan)),
      );
    },
  );

const receipts = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'receipts [id]',
    'what each batch of the latest plan, or of the one named, has proved',
    (command) => command.positional('id', { type: 'string', describe: 'id of the plan' }),
    async (args) => {
      const [id, found] = await withClient(args, async (client) => {
        const plan = args.id ?? (await client.planStatus())?.id;
        if (plan === undefined) throw new CliError('there has been no reshard yet');
        return [plan, await client.planReceipts(plan)] as const;
      });
      await print(args.output, { id, receipts: found }, (colors) => renderReceipts(colors, id, found));
    },
  );

const control = (action: Exclude<PlanAction, 'cancel'>, describe: string) => (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    `${action} [id]`,
    describe,
    (command) => command.positional('id', { type: 'string', describe: 'id of the plan; default: the latest' }),
    async (args) => {
      const plan = await withClient(args, async (client) => {
        const id = args.id ?? (await client.planStatus())?.id;
        if (id === undefined) throw new CliError('there has been no reshard yet');
        return client.planAction(id, action);
      });
      await print(args.output, plan, (colors) => planHeadline(colors, plan));
    },
  );

interface DistributionFlags {
  readonly by: (typeof SHARE_BY)[number] | undefined;
  readonly weight: string | undefined;
  readonly excludeShard: string | undefined;
  readonly excludeNode: string | undefined;
}

/** Who gets which part, as far as it was said. */
function parseDistribution({ by, weight, excludeShard, excludeNode }: DistributionFlags) {
  const lists = parseNameLists({ 'exclude-shard': excludeShard, 'exclude-node': excludeNode });
  const { 'exclude-shard': excludeShards, 'exclude-node': excludeNodes } = lists;
  return {
    ...(by === undefined ? {} : { by }),
    ...(weight === undefined ? {} : { weights: parseWeights('--weight', weight) }),
    ...(excludeShards === undefined ? {} : { excludeShards }),
    ...(excludeNodes === undefined ? {} : { excludeNodes }),
  };
}

const OPTIONS = localOptions({
  shards: { type: 'string', requiresArg: true, describe: 'how many shards there are to be' },
  replicas: { type: 'string', requiresArg: true, describe: 'replicas of each new shard' },
  by: { choices: SHARE_BY, requiresArg: true, describe: 'what is evened out; default: slots' },
  weight: { type: 'string', requiresArg: true, describe: 'a shard with its weight, like s1=2: kept' },
  'exclude-shard': { type: 'string', requiresArg: true, describe: 'one that neither gives nor takes' },
  'exclude-node': { type: 'string', requiresArg: true, describe: 'one that gets no replica of a new shard' },
  'dry-run': { type: 'boolean', default: false, describe: 'only show the plan' },
  ...PLAN_LIMIT_OPTIONS,
  watch: { type: 'boolean', default: false, describe: 'follow it to its end' },
});

export const reshardCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'reshard',
    'change the number of shards (or of replicas) while clients go on',
    (command) => {
      const parent = command
        .options(OPTIONS)
        .example('$0 reshard --shards 4 --watch', 'grow to four shards and look on')
        .example('$0 reshard --shards 2 --by bytes --dry-run', 'how would shares of bytes even out?');
      for (const add of [
        status,
        receipts,
        control('pause', 'begin no further move'),
        control('resume', 'go on'),
        reshardCancelCommand,
      ]) {
        add(parent);
      }
      return parent;
    },
    async (args) => {
      if (args.shards === undefined) {
        throw new UsageError(
          '--shards: say how many there are to be, or name status, receipts, pause, resume or cancel',
        );
      }
      const shards = parseInteger('--shards', args.shards, 1, CLUSTER_SHARDS_MAX);
      const replicas =
        args.replicas === undefined ? undefined : parseInteger('--replicas', args.replicas, 2, CLUSTER_REPLICAS_MAX);
      const limits = parsePlanLimits(args);
      const distribution = parseDistribution(args);
      await withClient(args, (client) =>
        runPlan(client, {
          output: args.output,
          dryRun: args.dryRun,
          watch: args.watch,
          submit: (dryRun) =>
            client.reshard({
              shards,
              dryRun,
              ...(replicas === undefined ? {} : { replicas }),
              ...limits,
              ...distribution,
            }),
        }),
      );
    },
  );
