/** `quorate reshard`: changes the number of shards or replicas. */

import type { Argv } from 'yargs';
import { MAX_CLUSTER_REPLICAS, MAX_CLUSTER_SHARDS, SHARE_BY } from '../../../api/limits/cluster-limits.ts';
import { type GlobalOptions, localOptions, parsePlanLimits, valueOption } from '../../args/options.ts';
import { parseInteger, parseNameLists, parseWeights } from '../../args/values.ts';
import { UsageError } from '../../common/errors.ts';
import { warn } from '../../common/output.ts';
import { withClient } from '../with-client.ts';
import { PLAN_COMMANDS } from './plan-commands.ts';
import { RUN_OPTIONS, runPlan } from './run-plan.ts';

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
      if ([args.shards, args.replicas, args.by, args.weight].every((value) => value === undefined)) {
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
      const shards =
        args.shards === undefined ? undefined : parseInteger('--shards', args.shards, 1, MAX_CLUSTER_SHARDS);
      const replicas =
        args.replicas === undefined ? undefined : parseInteger('--replicas', args.replicas, 2, MAX_CLUSTER_REPLICAS);
      const limits = parsePlanLimits(args);
      const distribution = parseDistribution(args);
      await withClient(args, async (client) => {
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
            if (dryRun && args.maxRate !== undefined && plan.moves.some(({ method }) => method === 'split'))
              warn(RATE_IGNORED);
            return plan;
          },
        });
      });
    },
  );
