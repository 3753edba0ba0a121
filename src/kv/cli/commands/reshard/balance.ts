import type { Argv } from 'yargs';
import type { BalanceSettingsView, BalanceView, PlanView, QuorateClient } from '../../../client/index.js';
import {
  booleanOption,
  type GlobalOptions,
  PLAN_LIMIT_OPTIONS,
  type PlanLimits,
  parsePlanLimits,
  valueOption,
  WATCH_OPTION,
} from '../../args/options.js';
import { parseDuration, parseInteger } from '../../args/values.js';
import { CliError, UsageError } from '../../common/errors.js';
import { type Colors, print } from '../../common/output.js';
import { byteText, durationText, percentText } from '../../render/format.js';
import { type Column, renderTable } from '../../render/table.js';
import { withClient } from '../with-client.js';
import { runPlan } from './run-plan.js';

const COLUMNS: readonly Column[] = [
  { title: 'SHARD' },
  { title: 'REQ/S', right: true },
  { title: 'LOAD', right: true },
  { title: 'BYTES', right: true },
  { title: 'STORED', right: true },
  { title: 'FAIR', right: true },
];

const LIMIT_MAX = 1_000;
const HOLD_S_MAX = 86_400;

function settingsText({ auto, limit_percent, hold_s: holdSeconds }: BalanceSettingsView): string {
  const when = `a shard is overloaded at ${limit_percent} % above its fair share for ${durationText(holdSeconds * 1_000)}`;
  return `${when}; ${auto ? 'that is put right by itself' : 'nothing is moved without being asked for (--auto on)'}`;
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
    ...(rows.length === 0 ? [] : ['', await renderTable(colors, COLUMNS, rows)]),
  ].join('\n');
}

/** A whole number with or without the sign. */
const limitPercent = (text: string): number => parseInteger('--limit', text.replace(/\s*%$/, ''), 10, LIMIT_MAX);

function parseHoldSeconds(text: string): number {
  const holdSeconds = Math.round(parseDuration('--hold', text) / 1_000);
  if (holdSeconds < 1 || holdSeconds > HOLD_S_MAX) throw new UsageError(`--hold: must be from 1s to 1d, not ${text}`);
  return holdSeconds;
}

/** What it shows is what is known now; between that and the start the load may have changed. */
async function startRebalance(client: QuorateClient, limits: PlanLimits): Promise<PlanView> {
  const plan = await client.balance(limits);
  if (plan.state === 'planned')
    throw new CliError('the load has changed meanwhile, and there is nothing to move any more');
  return plan;
}

export const balanceCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'balance',
    'move slots off shards that carry too much load or data',
    (command) =>
      command
        .option('dry-run', booleanOption('only show how things stand, and the plan'))
        .option('auto', {
          choices: ['on', 'off'] as const,
          requiresArg: true,
          describe: 'whether it happens by itself',
        })
        .option('limit', valueOption('above its fair share, like 30%: overloaded'))
        .option('hold', valueOption('it counts once it has lasted so long, like 2m'))
        .options(PLAN_LIMIT_OPTIONS)
        .option('watch', WATCH_OPTION)
        .example('$0 balance --dry-run', 'see what shards carry, and what would move')
        .example('$0 balance --auto on', 'let the cluster do so by itself from now on'),
    async (args) => {
      const { auto, limit, hold, output, dryRun, watch } = args;
      const limits = parsePlanLimits(args);
      const settings = {
        ...(auto === undefined ? {} : { auto: auto === 'on' }),
        ...(limit === undefined ? {} : { limitPercent: limitPercent(limit) }),
        ...(hold === undefined ? {} : { holdSeconds: parseHoldSeconds(hold) }),
      };
      if (dryRun && Object.keys(settings).length > 0) {
        throw new UsageError('--dry-run: does not go with --auto, --limit or --hold, which change settings at once');
      }
      await withClient(args, async (client) => {
        if (Object.keys(settings).length > 0) {
          const set = await client.setBalance(settings);
          return print(output, set, () => settingsText(set));
        }
        const current = await client.balanceStatus();
        // What stands there goes by the defaults.
        const replan = Object.keys(limits).length > 0 && current.plan.moves.length > 0;
        const view = replan ? { ...current, plan: await client.balance({ ...limits, dryRun: true }) } : current;
        if (dryRun && output !== 'table') return print(output, view, () => '');
        if (output === 'table') await print(output, view, (colors) => render(colors, view));
        if (view.plan.moves.length === 0) return output === 'table' ? undefined : print(output, view.plan, () => '');
        const submit = (dry: boolean): Promise<PlanView> =>
          dry ? Promise.resolve(view.plan) : startRebalance(client, limits);
        return runPlan(client, { output, dryRun, watch, submit });
      });
    },
  );
