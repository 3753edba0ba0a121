/** `quorate status`: shows cluster health, or the hottest slots and keys. */
import type { Argv } from 'yargs';
import {
  abridged,
  affectsHealth,
  hasHealthyMembers,
  missingReplicaLines,
  toleranceText,
} from '../../../api/telemetry/cluster-status.ts';
import type { ClusterView, HotView, QuorateClient } from '../../../client/index.ts';
import { booleanOption, type GlobalOptions, valueOption } from '../../args/options.ts';
import { parseInteger } from '../../args/values.ts';
import { CliError, UsageError, withHints } from '../../common/errors.ts';
import { type Colors, print, printAndFail } from '../../common/output.ts';
import { transferText } from '../../render/cluster.ts';
import { byteText, countText, durationText, hasWeights, plural } from '../../render/format.ts';
import { renderHot } from '../../render/hot.ts';
import { numeric, renderTable } from '../../render/table.ts';
import { withClient } from '../with-client.ts';
import { loadNodeStatus, type NodeStatus, renderNodeStatus, WORKERS_OPTION } from './node-status.ts';

type Shard = ClusterView['shards'][number];

const MAX_HOT_ENTRIES = 1_000;
/** A larger cluster gets a column per replica instead of a column per node. */
const MAX_NODE_COLUMNS = 7;
/** Longer tables push the summary off the screen, so it is repeated below them. */
const MAX_SCREEN_ROWS = 40;
/**
 * The findings that fail the command although they are not critical. A degraded node looks alive, so a script without
 * `--strict` might go on to stop another. A blocked plan means a shard without a majority, which may hold frozen slots.
 */
const FAILING_CODES = new Set(['node_degraded', 'plan_blocked']);
const GOOD = new Set(['ok', 'healthy', 'leader', 'follower']);

function stateText(colors: Colors, state: string): string {
  if (GOOD.has(state)) return colors.green(state);
  return state === 'no_leader' || state === 'down' || state === 'damaged' ? colors.red(state) : colors.yellow(state);
}

/** Describes a replica: `leader 1234`, `follower 1230 (-4)` or `down`. Empty if the node has none. */
function cell(colors: Colors, shard: Shard, node: string): string {
  const member = shard.members.find((candidate) => candidate.node === node);
  if (member === undefined) return '';
  if (member.state !== 'ok') return stateText(colors, member.state);
  const applied = member.applied === null ? '' : ` ${member.applied}`;
  const lag = member.lag === null || member.lag === 0 ? '' : colors.yellow(` (-${member.lag})`);
  const role = member.role === 'leader' ? colors.bold('leader') : member.role;
  return `${role}${applied}${lag}`;
}

function renderShards(colors: Colors, view: ClusterView): Promise<string> {
  const nodes = view.nodes.map((node) => node.id);
  const byNode = nodes.length <= MAX_NODE_COLUMNS;
  const replicas = Math.max(0, ...view.shards.map(({ members }) => members.length));
  const headings = byNode ? nodes : Array.from({ length: replicas }, (_, i) => `REPLICA ${i + 1}`);
  const replicaCell = (shard: Shard, node?: string): string => (node ? `${node} ${cell(colors, shard, node)}` : '');
  const weighted = hasWeights(view.shards);
  const columns = [
    'SHARD',
    'STATE',
    numeric('SLOTS'),
    ...(weighted ? [numeric('WEIGHT')] : []),
    'LEADER',
    numeric('TERM'),
    numeric('KEYS'),
    numeric('BYTES'),
    ...headings,
  ];
  const rows = view.shards.map((shard) => [
    shard.id,
    stateText(colors, shard.state),
    String(shard.slot_count),
    ...(weighted ? [String(shard.weight ?? 1)] : []),
    shard.leader ?? colors.red('none'),
    countText(shard.term),
    countText(shard.keys),
    byteText(shard.bytes),
    ...headings.map((node, i) => (byNode ? cell(colors, shard, node) : replicaCell(shard, shard.members[i]?.node))),
  ]);
  return renderTable(colors, columns, rows);
}

/** Reports a sustained imbalance. */
function balanceLines(colors: Colors, { balance }: ClusterView): string[] {
  if (balance?.state !== 'unbalanced' && balance?.state !== 'stuck') return [];
  const suffix =
    balance.auto && balance.state === 'unbalanced' ? ' (starts automatically once the cluster is stable)' : '';
  return [colors.yellow(`${balance.detail}${suffix}`)];
}

/** Reports the last verification. A finding names the shards with differences. */
function verificationLines(colors: Colors, { verification }: ClusterView): string[] {
  if (verification === undefined) return [];
  const { every, result, age_s: ageS, shards, problems, last_rebuild: rebuild } = verification;
  const counts = Object.entries(shards).flatMap(([name, count]) =>
    count === 0 ? [] : `${plural(count, 'shard')} ${name === 'differences' ? 'with differences' : name}`,
  );
  const age = ageS !== null && (ageS < 60 ? `${ageS}s` : durationText(1_000 * ageS));
  const last = age ? `last verification ${age} ago: ${counts.join(', ')}` : 'no verification yet';
  const line = `${last} (${every === null ? 'schedule off' : `every ${every}`})`;
  const incomplete = problems.find((problem) => problem.result === 'incomplete');
  return [
    result === 'differences' ? colors.red(line) : line,
    ...(incomplete ? [colors.yellow(`verification of ${incomplete.shard} was incomplete: ${incomplete.detail}`)] : []),
    ...(rebuild ? [`last rebuild by verification ${rebuild.started}: ${rebuild.shard} on ${rebuild.node}`] : []),
  ];
}

const CORRUPTION_SHOWN_MS = 86_400_000;

function backupLines(view: ClusterView): string[] {
  const { last_backup: backup, last_restore_point: point, backup_corruption: corruption } = view;
  const lines = backup && backup.created !== point?.created ? [`last backup ${backup.created}`] : [];
  if (corruption?.healed && point && Date.parse(point.created) - Date.parse(corruption.found) < CORRUPTION_SHOWN_MS)
    lines.push(`backup corruption found ${corruption.found}; a new full backup is complete`);
  return point ? [...lines, `last restore point ${durationText(point.age_ms)} ago (${point.created})`] : lines;
}

async function render(colors: Colors, status: NodeStatus, showsWorkers: boolean): Promise<string> {
  const { view } = status;
  const { controller } = view;
  const findings = abridged(view.findings);
  const faults = findings
    .filter(affectsHealth)
    .map(({ severity, message }) => (severity === 'critical' ? colors.red(message) : colors.yellow(message)));
  const summary = [
    ...(hasHealthyMembers(findings) ? [(faults.length > 0 ? colors.yellow : colors.green)(view.health)] : faults),
    toleranceText(view.tolerates),
    ...missingReplicaLines(view, { withTime: true }).map((line) => colors.yellow(line)),
    ...balanceLines(colors, view),
    ...findings.flatMap(({ severity, message }) =>
      severity === 'warning' ? colors.yellow(`warning: ${message}`) : [],
    ),
    ...findings.flatMap(({ code, message }) => (code === 'idle_workers' ? message : [])),
    ...(view.upgrade === undefined ? [] : [colors.yellow(view.upgrade.detail)]),
  ];
  return [
    ...summary,
    ...(view.snapshot_transfers ?? []).map((transfer) => `${transfer.from} is sending ${transferText(transfer)}`),
    `cluster ${view.cluster_id}  epoch ${view.epoch}  controller ${controller.leader ?? 'has no leader'}` +
      ` (term ${countText(controller.term)}, members ${controller.members.join(', ')})`,
    ...backupLines(view),
    ...verificationLines(colors, view),
    '',
    await renderShards(colors, view),
    '',
    await renderNodeStatus(colors, status, showsWorkers),
    ...(view.shards.length + 2 * view.nodes.length > MAX_SCREEN_ROWS ? ['', ...summary] : []),
  ].join('\n');
}

/** Returns the error to exit with, if any. */
function failure(view: ClusterView, strict = false): CliError | null {
  const findings = abridged(view.findings);
  const errors = findings.filter(({ severity, code }) => severity === 'critical' || FAILING_CODES.has(code));
  if (errors.length > 0) return new CliError(errors.map(({ message }) => message).join('; '));
  const obstacles = findings.flatMap(({ blocks_stop: blocks, message }) => (strict && blocks ? message : []));
  return obstacles.length > 0 ? new CliError(`do not stop a node now: ${obstacles.join('; ')}`) : null;
}

/** Shows the same rates as the console. Once a load has ended, only the sustained rates still tell where it was. */
async function loadHot(client: QuorateClient, options: { limit?: number }, sustained = false): Promise<HotView> {
  const recent = sustained ? null : await client.admin.hot({ ...options, recent: true });
  return recent !== null && recent.slots.length > 0 ? recent : client.admin.hot(options);
}

export const statusCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'status',
    'Show cluster health, shards and nodes',
    (command) =>
      command
        .option('strict', booleanOption('Exit with 1 unless a node may be stopped'))
        .option('workers', WORKERS_OPTION)
        .option('hot', booleanOption('Show the most requested slots and keys'))
        .option('sustained', booleanOption('With --hot, show the load of the last minutes instead of 10 s'))
        .option('limit', valueOption('Number of slots and keys for --hot (default: 10)'))
        .example('$0 status --hot --limit 20', 'Show the 20 hottest slots and keys'),
    async (args) => {
      if (args.hot) {
        const options =
          args.limit === undefined ? {} : { limit: parseInteger('--limit', args.limit, 1, MAX_HOT_ENTRIES) };
        const hot = await withClient(args, (client) => loadHot(client, options, args.sustained));
        return print(args.output, hot, (colors) => renderHot(colors, hot));
      }
      if (args.limit !== undefined) throw new UsageError('--limit: requires --hot');
      if (args.sustained) throw new UsageError('--sustained: requires --hot');
      const status = await withHints(
        { unavailable: 'check that the other nodes are running, and read their logs' },
        () =>
          withClient(args, async (client) =>
            args.output === 'table' ? loadNodeStatus(client) : { view: await client.admin.cluster(), stats: null },
          ),
      );
      const { view } = status;
      if (!Object.hasOwn(view, 'findings'))
        throw new CliError("the node's release is too old for this CLI; use the CLI of that release");
      return printAndFail(failure(view, args.strict), () =>
        print(args.output, view, (colors) => render(colors, status, args.workers)),
      );
    },
  );
