/** `quorate balance`: moves slots off overloaded shards, or configures automatic balancing. */

import type { Argv } from 'yargs';
import { MAX_HOLD_S } from '../../../api/limits/cluster-limits.ts';
import type {
  BalanceOptions,
  BalanceSettingsView,
  BalanceView,
  PlanView,
  QuorateClient,
} from '../../../client/index.ts';
import {
  booleanOption,
  type GlobalOptions,
  PLAN_LIMIT_OPTIONS,
  parsePlanLimits,
  valueOption,
  WATCH_OPTION,
  YES_OPTION,
} from '../../args/options.ts';
import { parseDuration, parseInteger } from '../../args/values.ts';
import { CliError, UsageError } from '../../common/errors.ts';
import { type Colors, print } from '../../common/output.ts';
import { byteText, durationText, percentText } from '../../render/format.ts';
import { numeric, renderTable } from '../../render/table.ts';
import { withClient } from '../with-client.ts';
import { type PlanStep, runPlan } from './run-plan.ts';

const COLUMNS = ['SHARD', numeric('REQ/S'), numeric('LOAD'), numeric('BYTES'), numeric('STORED'), numeric('FAIR')];

const MAX_LIMIT = 1_000;

function settingsText({ auto, limit_percent, hold_s: holdSeconds }: BalanceSettingsView): string {
  const when = `overload threshold: ${limit_percent} % above fair share for ${durationText(holdSeconds * 1_000)}`;
  return `${when}; automatic balancing is ${auto ? 'on' : 'off (enable with --auto on)'}`;
}

async function render(colors: Colors, view: BalanceView): Promise<string> {
  const rows = view.shards.map((shard) => [
    shard.id,
    shard.requests_per_s.toFixed(0),
    percentText(shard.load_share),
    byteText(shard.bytes),
    percentText(shard.bytes_share),
    percentText(shard.fair_share),
  ]);
  return [
    view.state === 'balanced' ? colors.green(view.detail) : colors.yellow(view.detail),
    settingsText(view),
    ...(rows.length === 0
      ? []
      : ['', await renderTable(colors, COLUMNS, rows), 'REQ/S and LOAD are averaged over about the last minute']),
  ].join('\n');
}

/** Parses `30` or `30%`. */
const limitPercent = (text: string): number => parseInteger('--limit', text.replace(/\s*%$/, ''), 10, MAX_LIMIT);

function parseHoldSeconds(text: string): number {
  const holdSeconds = Math.round(parseDuration('--hold', text) / 1_000);
  if (holdSeconds < 1 || holdSeconds > MAX_HOLD_S) throw new UsageError(`--hold: must be from 1s to 1d, not ${text}`);
  return holdSeconds;
}

/** The server plans again at this point and may find nothing left to move. */
async function startRebalance(client: QuorateClient, options: BalanceOptions): Promise<PlanView> {
  const plan = await client.admin.balance(options);
  if (plan.state === 'planned') throw new CliError('load changed since the preview; nothing to move');
  return plan;
}

export const balanceCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'balance',
    'Move slots off overloaded shards',
    (command) =>
      command
        .option('dry-run', booleanOption('Show shard load and the plan without starting it'))
        .option('auto', {
          choices: ['on', 'off'] as const,
          requiresArg: true,
          describe: 'Turn automatic balancing on or off',
        })
        .option('limit', valueOption('Set the overload threshold above fair share, e.g. 30%'))
        .option('hold', valueOption('Set how long an overload must last, e.g. 2m'))
        .options(PLAN_LIMIT_OPTIONS)
        .option('watch', WATCH_OPTION)
        .option('yes', YES_OPTION)
        .example('$0 balance --dry-run', 'Preview a rebalance')
        .example('$0 balance --auto on', 'Enable automatic balancing'),
    async (args) => {
      const { auto, limit, hold, output, dryRun, watch, yes } = args;
      const limits = parsePlanLimits(args);
      const settings = {
        ...(auto === undefined ? {} : { auto: auto === 'on' }),
        ...(limit === undefined ? {} : { limitPercent: limitPercent(limit) }),
        ...(hold === undefined ? {} : { holdSeconds: parseHoldSeconds(hold) }),
      };
      if (dryRun && Object.keys(settings).length > 0) {
        throw new UsageError('--dry-run: cannot be combined with --auto, --limit or --hold');
      }
      await withClient(args, async (client) => {
        if (Object.keys(settings).length > 0) {
          const set = await client.admin.setBalance(settings);
          return print(output, set, () => settingsText(set));
        }
        const current = await client.admin.balanceStatus();
        // The plan in the status response uses the default limits.
        const replan = Object.keys(limits).length > 0 && current.plan.moves.length > 0;
        const view = replan ? { ...current, plan: await client.admin.balance({ ...limits, dryRun: true }) } : current;
        if (dryRun && output !== 'table') return print(output, view, () => '');
        if (output === 'table') await print(output, view, (colors) => render(colors, view));
        if (view.plan.moves.length === 0) return output === 'table' ? undefined : print(output, view.plan, () => '');
        const submit = (step: PlanStep): Promise<PlanView> =>
          step.dryRun ? Promise.resolve(view.plan) : startRebalance(client, { ...limits, ...step });
        return runPlan(client, { output, dryRun, watch, yes, submit });
      });
    },
  );
