/** `quorate reshard`: changes the number of shards or replicas. */

import type { Argv } from 'yargs';
import { LEVEL_4 } from '../../../../shardctrl/model/feature-level.js';
import { MAX_CLUSTER_REPLICAS, MAX_CLUSTER_SHARDS, SHARE_BY } from '../../../api/limits/cluster-limits.js';
import { type GlobalOptions, localOptions, parsePlanLimits, valueOption } from '../../args/options.js';
import { parseInteger, parseNameLists, parseWeights } from '../../args/values.js';
import { CliError, UsageError } from '../../common/errors.js';
import { warn } from '../../common/output.js';
import { withClient } from '../with-client.js';
import { PLAN_COMMANDS } from './plan-commands.js';
import { RUN_OPTIONS, runPlan } from './run-plan.js';

interface DistributionFlags {
  readonly by: (typeof SHARE_BY)[number] | undefined;
  readonly weight: string | undefined;
  readonly excludeShard: string | undefined;
  readonly excludeNode: string | undefined;
}

function parseDistribution({ by, weight, excludeShard, excludeNode }: DistributionFlags) {
  const lists = parseNameLists({ 'exclude-shard': excludeShard, 'exclude-node': excludeNode });
  const { 'exclude-shard': excludeShards, 'exclude-node': excludeNodes } = lists;
  return {
    by,
    ...(weight === undefined ? {} : { weights: parseWeights('--weight', weight) }),
    excludeShards,
    excludeNodes,
  };
}

const RATE_IGNORED = '--max-rate does not apply to splits; use --method copy to limit every move';

const WOULD_MOVE_SLOTS =
  "this would also move slots: run 'quorate upgrade finalize' first, or add --shards to accept that";

const OPTIONS = localOptions({
  shards: valueOption('Target number of shards'),
  replicas: valueOption('Target number of replicas per shard; alone, it moves no slots'),
  by: {
    choices: SHARE_BY,
    requiresArg: true,
    describe: 'Quantity to distribute evenly (default: as in the last reshard)',
  },
  weight: valueOption('Persistent shard weight, e.g. s1=2 (repeatable)'),
  'exclude-shard': valueOption('Shard to leave unchanged (repeatable)'),
  'exclude-node': valueOption('Node to avoid when placing new replicas (repeatable)'),
  ...RUN_OPTIONS,
});

export const reshardCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'reshard',
    'Change the number of shards or replicas without downtime',
    (command) => {
      const parent = command
        .options(OPTIONS)
        .example('$0 reshard --shards 4 --watch', 'Reshard to four shards and show progress')
        .example('$0 reshard --shards 2 --by bytes --dry-run', 'Preview an even distribution by size');
      for (const add of PLAN_COMMANDS) add(parent);
      return parent;
    },
    async (args) => {
      const keepsSlots = args.shards === undefined && args.by === undefined && args.weight === undefined;
      if (keepsSlots && args.replicas === undefined) {
        if (args.fast)
          throw new UsageError(
            "--shards or --replicas is required; to speed up a plan that has started, run 'quorate reshard speed --fast'",
          );
        if (args.maxLatency !== undefined || args.maxRate !== undefined)
          throw new UsageError(
            "--shards or --replicas is required; to change the limits of a plan that has started, run 'quorate reshard speed'",
          );
        throw new UsageError(
          '--shards, --replicas or a subcommand is required: status, receipts, cleanup, pause, resume, speed, cancel or undo',
        );
      }
      const requested =
        args.shards === undefined ? undefined : parseInteger('--shards', args.shards, 1, MAX_CLUSTER_SHARDS);
      const replicas =
        args.replicas === undefined ? undefined : parseInteger('--replicas', args.replicas, 2, MAX_CLUSTER_REPLICAS);
      const limits = parsePlanLimits(args);
      const distribution = parseDistribution(args);
      await withClient(args, async (client) => {
        // Until an upgrade from 0.5.0 is finalized, a request must name the number of shards, and evens them out.
        const needsCount = requested === undefined && (await client.admin.upgradeStatus()).level < LEVEL_4;
        const shards = needsCount ? (await client.admin.map()).shards.length : requested;
        await runPlan(client, {
          ...args,
          async submit({ dryRun, ifLayout }) {
            const plan = await client.admin.reshard({
              shards,
              dryRun,
              ifLayout,
              replicas,
              method: args.method,
              ...limits,
              ...distribution,
            });
            if (dryRun && needsCount && keepsSlots && plan.moves.length > 0) throw new CliError(WOULD_MOVE_SLOTS);
            if (dryRun && args.maxRate !== undefined && plan.moves.some(({ method }) => method === 'split'))
              warn(RATE_IGNORED);
            return plan;
          },
        });
      });
    },
  );
