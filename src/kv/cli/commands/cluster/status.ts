/** `quorate status`: shows cluster health, or the hottest slots and keys. */
import type { Argv } from 'yargs';
import type { ClusterView, HotView, QuorateClient } from '../../../client/index.js';
import { booleanOption, type GlobalOptions, valueOption } from '../../args/options.js';
import { parseInteger } from '../../args/values.js';
import { CliError, UsageError } from '../../common/errors.js';
import { type Colors, print, printAndFail } from '../../common/output.js';
import { missingReplicaLines, transferText } from '../../render/cluster.js';
import { byteText, countText, durationText, hasWeights, plural } from '../../render/format.js';
import { renderHot } from '../../render/hot.js';
import { numeric, renderTable } from '../../render/table.js';
import { withClient } from '../with-client.js';
import { loadNodeStatus, type NodeStatus, renderNodeStatus } from './node-status.js';

type Shard = ClusterView['shards'][number];

const MAX_HOT_ENTRIES = 1_000;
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
    ...nodes,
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
    ...nodes.map((node) => cell(colors, shard, node)),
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

/** Reports the last verification. The health line names the shards with differences. */
function verificationLines(colors: Colors, { verification, upgrade }: ClusterView): string[] {
  if (verification === undefined) return upgrade ? ['scheduled verification starts once the upgrade is finalized'] : [];
  const { every, result, age_s: ageS, oldest, overdue, shards, problems, last_rebuild: rebuild } = verification;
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
    ...(overdue
      ? [colors.yellow(`warning: verification is overdue: a shard has not been verified since ${oldest}`)]
      : []),
    ...(rebuild ? [`last rebuild by verification ${rebuild.started}: ${rebuild.shard} on ${rebuild.node}`] : []),
  ];
}

const isRedundant = ({ shards, nodes, verification }: ClusterView): boolean =>
  verification?.result !== 'differences' &&
  shards.every(({ state }) => state === 'ok') &&
  nodes.every(({ state }) => state === 'healthy');

function backupLines(colors: Colors, { last_backup: backup, last_restore_point: point }: ClusterView): string[] {
  const lines = backup && backup.created !== point?.created ? [`last backup ${backup.created}`] : [];
  if (point === undefined) return lines;
  const line = `last restore point ${durationText(point.age_ms)} ago (${point.created})`;
  return [...lines, point.overdue ? colors.yellow(`warning: ${line}; check 'quorate backup create --follow'`) : line];
}

async function render(colors: Colors, status: NodeStatus): Promise<string> {
  const { view } = status;
  const { controller } = view;
  const healthy = outage(view) === null && isRedundant(view) && view.removed_running === undefined;
  return [
    healthy ? colors.green(view.health) : colors.yellow(view.health),
    ...missingReplicaLines(view.missing_replicas).map((line) => colors.yellow(line)),
    ...(view.snapshot_transfers ?? []).map((transfer) => `${transfer.from} is sending ${transferText(transfer)}`),
    ...balanceLines(colors, view),
    ...[...(view.certificate_warnings ?? []), ...(view.clock_warnings ?? []), ...(view.storage_warnings ?? [])].map(
      (line) => colors.yellow(`warning: ${line}`),
    ),
    ...(view.upgrade === undefined ? [] : [colors.yellow(view.upgrade.detail)]),
    `cluster ${view.cluster_id}  epoch ${view.epoch}  controller ${controller.leader ?? 'has no leader'}` +
      ` (term ${countText(controller.term)}, members ${controller.members.join(', ')})`,
    ...backupLines(colors, view),
    ...verificationLines(colors, view),
    '',
    await renderShards(colors, view),
    '',
    await renderNodeStatus(colors, status),
  ].join('\n');
}

/** Returns the reason why some keys cannot be served or may be lost, if there is one. */
function outage({ shards, full_shards: full, restore, diverged_replicas: diverged }: ClusterView): string | null {
  if (diverged !== undefined) {
    const names = diverged.map(({ group, node }) => `${group} on ${node}`).join(', ');
    return `${names} diverged: acknowledged writes may be missing; see docs/runbooks/diverged-replica.md`;
  }
  const ids = shards.filter(({ state }) => state === 'no_leader').map(({ id }) => id);
  if (ids.length > 0)
    return `${ids.join(', ')} cannot serve without a leader; check that a majority of the members is up`;
  if (restore !== undefined) {
    const hint =
      restore.phase === 'loading' ? "; if it was interrupted, run it again or 'quorate restore --abort'" : '';
    return `the cluster is closed for the restore of backup ${restore.backup}${hint}`;
  }
  return full ? `${full.join(', ')} cannot store more data; delete keys or add disk space` : null;
}

/** Describes each node that runs but does not keep up. It looks alive, so a script might go on to stop another. */
function degradedNodes({ nodes }: ClusterView): string[] {
  return nodes.flatMap(({ id, state, problems }) =>
    problems
      ? `${id} is ${state === 'down' ? 'down, last seen ' : ''}degraded: ${problems.map(({ detail }) => detail).join(', ')}`
      : [],
  );
}

/** Returns the error to exit with, if any. An outage does not hide a degraded node, which is often its cause. */
function failure(view: ClusterView, strict = false): CliError | null {
  const reasons = [outage(view), ...degradedNodes(view)].filter((reason) => reason !== null);
  if (reasons.length > 0) return new CliError(reasons.join('; '));
  return strict && !isRedundant(view) ? new CliError(`do not stop a node now: ${view.health}`) : null;
}

/** Shows the same rates as the console. Once a load has ended, only the sustained rates still tell where it was. */
async function loadHot(client: QuorateClient, options: { limit?: number }, sustained = false): Promise<HotView> {
  const recent = sustained ? null : await client.hot({ ...options, recent: true });
  return recent !== null && recent.slots.length > 0 ? recent : client.hot(options);
}

export const statusCommand = (yargs: Argv<GlobalOptions>) =>
  yargs.command(
    'status',
    'Show cluster health, shards and nodes',
    (command) =>
      command
        .option('strict', booleanOption('Exit with 1 unless the cluster is fully healthy'))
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
      const status = await withClient(args, async (client) =>
        args.output === 'table' ? loadNodeStatus(client) : { view: await client.cluster(), stats: null },
      );
      const { view } = status;
      return printAndFail(failure(view, args.strict), () =>
        print(args.output, view, (colors) => render(colors, status)),
      );
    },
  );
