/** Renders a verification: the replicas compared, the differences found and the suggested repair. */
import type {
  VerifyDifference,
  VerifyPlanView,
  VerifyReplicaView,
  VerifyShardView,
  VerifyView,
} from '../../client/index.ts';
import type { Colors } from '../common/output.ts';
import { byteText, countText, printable, shorten } from './format.ts';
import { numeric, renderTable } from './table.ts';

const SLOTS_WIDTH = 40;

const REPLICA_COLUMNS = [
  'SHARD',
  'SCOPE',
  numeric('INDEX'),
  'NODE',
  'STATE',
  numeric('KEYS'),
  numeric('BYTES'),
  numeric('READ'),
  'DETAIL',
];

const GOOD: ReadonlySet<string> = new Set(['read', 'clean']);
const BAD: ReadonlySet<string> = new Set(['failed', 'unanswered', 'differences']);

const colorState = (colors: Colors, state: string): string =>
  GOOD.has(state) ? colors.green(state) : BAD.has(state) ? colors.red(state) : colors.yellow(state);

function readText({ state, bytes, read_bytes: readBytes }: VerifyReplicaView): string {
  if (state === 'read') return '100 %';
  if (bytes === null) return '-';
  return `${bytes === 0 ? 100 : Math.floor((100 * readBytes) / bytes)} %`;
}

function replicaRows(colors: Colors, shard: VerifyShardView): string[][] {
  return shard.replicas.map((replica) => [
    shard.id,
    shard.scope,
    countText(replica.index ?? shard.index),
    replica.node,
    colorState(colors, replica.state),
    countText(replica.keys),
    byteText(replica.bytes),
    shard.scope === 'records' ? readText(replica) : '-',
    replica.detail ?? '-',
  ]);
}

function keyText({ key, key_encoding }: VerifyDifference): string {
  return key === null ? '-' : printable(Buffer.from(key, key_encoding === 'base64' ? 'base64' : 'utf8'));
}

const DIFFERENCE_COLUMNS = ['WHERE', 'KIND', 'NODES', 'SLOTS', 'KEY', 'DETAIL'];

function differenceRows(where: string, differences: readonly VerifyDifference[]): string[][] {
  return differences.map((difference) => [
    where,
    difference.kind,
    difference.nodes.join(',') || '-',
    difference.slots === null ? '-' : shorten(difference.slots, SLOTS_WIDTH),
    keyText(difference),
    difference.detail,
  ]);
}

export function verifyHeadline(colors: Colors, { id, state, result, reason }: VerifyView): string {
  const status = state === 'done' ? colorState(colors, result ?? '') : colors.yellow(state);
  return `verification ${colors.bold(id)} ${status}${reason === undefined ? '' : `: ${reason}`}`;
}

function planLines(plan: VerifyPlanView): string[] {
  const { id, state, checked, receipts, keys, bytes, unchecked } = plan;
  return [
    `plan ${id} (${state}): ${checked} of ${receipts} receipts checked (${keys} keys, ${byteText(bytes)})`,
    ...unchecked.map((reason) => `not checked: ${reason}`),
  ];
}

export async function renderVerification(colors: Colors, view: VerifyView): Promise<string> {
  const rows = view.shards.flatMap((shard) => replicaRows(colors, shard));
  const lines = [verifyHeadline(colors, view), '', await renderTable(colors, REPLICA_COLUMNS, rows)];
  if (view.plan !== null) lines.push('', ...planLines(view.plan));
  const differences = [
    ...differenceRows(`plan ${view.plan?.id}`, view.plan?.differences ?? []),
    ...view.shards.flatMap((shard) => differenceRows(shard.id, shard.differences)),
  ];
  if (differences.length > 0) lines.push('', await renderTable(colors, DIFFERENCE_COLUMNS, differences));
  return lines.join('\n');
}

/** Returns a one-line error message with a remedy, or null if the verification is clean. */
export function verifyFailure(view: VerifyView): string | null {
  const { id, state, result } = view;
  if (result === 'differences') return `verification ${id} found differences: ${whereText(view)}; ${remedyOf(view)}`;
  if (state === 'cancelled') return `verification ${id} was cancelled`;
  if (state === 'failed') return `verification ${id} failed: ${view.reason ?? 'unknown reason'}; run it again`;
  if (result !== 'incomplete') return null;
  return `verification ${id} is incomplete (no differences found); not checked: ${uncheckedText(view)}; run it again`;
}

/** Example: `s1 on n3; plan p5`. */
function whereText({ shards, plan }: VerifyView): string {
  const parts = shards.flatMap(({ id, differences }) => {
    const nodes = [...new Set(differences.flatMap((difference) => difference.nodes))].sort();
    return differences.length === 0 ? [] : [`${id}${nodes.length === 0 ? '' : ` on ${nodes.join(', ')}`}`];
  });
  if (plan !== null && plan.differences.length > 0) parts.push(`plan ${plan.id}`);
  return parts.join('; ');
}

/** True if the differences are confined to a minority of the shard's replicas. */
function isRepairable({ differences, replicas }: VerifyShardView): boolean {
  const nodes = new Set(differences.flatMap(({ kind, nodes }) => (kind === 'more' ? [] : nodes)));
  return 2 * nodes.size < replicas.length;
}

function remedyOf({ shards, plan }: VerifyView): string {
  const affected = shards.filter(({ differences }) => differences.length > 0);
  if (!affected.every(isRepairable) || (plan?.differences.length ?? 0) > 0) {
    return 'back up the data directories before changing anything, and report a bug';
  }
  const started = affected.every(({ repair }) => repair?.state === 'started');
  return started ? 'a rebuild was started; verify again after it' : "run 'quorate verify --repair'";
}

function uncheckedText({ shards, plan }: VerifyView): string {
  const replicas = shards.flatMap(({ id, replicas: all }) =>
    all
      .filter(({ state }) => state !== 'read')
      .map(({ node, detail }) => `${id} on ${node}${detail === null ? '' : ` (${detail})`}`),
  );
  return [...replicas, ...(plan?.unchecked ?? [])].join('; ');
}
