/** Renders a plan before it starts: moves, new shards, resulting distribution and estimated duration. */
import { replicaEffects } from '../../api/admin/plan-effects.ts';
import { listText } from '../../api/text/list.ts';
import type { PlanMoveView, PlanView } from '../../client/index.ts';
import type { Colors } from '../common/output.ts';
import { byteText, countText, durationText, plural, shorten } from './format.ts';
import { numeric, renderTable } from './table.ts';

type Balance = NonNullable<PlanView['balance']>[number];
type NewShard = NonNullable<PlanView['new_shards']>[number];

const BALANCE_COLUMNS = ['SHARD', numeric('WEIGHT'), numeric('SLOTS'), numeric('KEYS'), numeric('BYTES'), 'NOTE'];

/** A plan may have thousands of moves. Lists that are longer than this are cut short. */
export const MAX_ROWS = 32;
const ABRIDGED_ROWS = 5;

/** Renders the items, or the first few and a line that counts the rest. `noun` is the plural. */
export async function abridged<T>(
  items: readonly T[],
  noun: string,
  render: (shown: readonly T[]) => string | Promise<string>,
): Promise<string[]> {
  if (items.length === 0) return [];
  if (items.length <= MAX_ROWS) return [await render(items)];
  const more = `… and ${items.length - ABRIDGED_ROWS} more ${noun}; -o json lists all`;
  return [await render(items.slice(0, ABRIDGED_ROWS)), more];
}

const change = (before: string, after: string): string => (before === after ? after : `${before} → ${after}`);

function renderBalance(colors: Colors, plan: PlanView, shards: readonly Balance[]): Promise<string> {
  const created = new Set((plan.new_shards ?? []).map(({ id }) => id));
  const retired = new Set(plan.retired_shards ?? []);
  const noteOf = ({ shard, excluded }: Balance): string =>
    excluded ? 'excluded' : created.has(shard) ? 'new' : retired.has(shard) ? 'retired' : '';
  const rows = shards.map((share) => [
    share.shard,
    change(String(share.weight_before ?? share.weight), String(share.weight)),
    change(String(share.slots_before), String(share.slots_after)),
    change(countText(share.keys_before), countText(share.keys_after)),
    change(byteText(share.bytes_before), byteText(share.bytes_after)),
    noteOf(share),
  ]);
  return renderTable(colors, BALANCE_COLUMNS, rows);
}

/** Example: `new shard s3 on n1 (zone a, host h1, leader), n2 (zone b, host h2)`. */
function newShardText({ id, members, placement }: NewShard): string {
  const places = placement?.map(({ node, zone, host, leads }) => {
    const traits = [zone === null ? '' : `zone ${zone}`, host === null ? '' : `host ${host}`, leads ? 'leader' : ''];
    const text = traits.filter((trait) => trait !== '').join(', ');
    return text === '' ? node : `${node} (${text})`;
  });
  return `new shard ${id} on ${(places ?? members).join(', ')}`;
}

/** Lists the non-default reshard options. Empty if there are none. */
function specText({ cause, moves, by = 'slots', excluded_shards = [], excluded_nodes = [] }: PlanView): string {
  const parts = [
    cause ?? '',
    by === 'slots' || moves.length === 0 ? '' : `balanced by ${by}`,
    excluded_shards.length === 0 ? '' : `excluded shards: ${excluded_shards.join(', ')}`,
    excluded_nodes.length === 0 ? '' : `excluded nodes: ${excluded_nodes.join(', ')}`,
  ];
  return parts.filter((part) => part !== '').join('; ');
}

/** Example: `40 s (16 s to 2 min)`. */
export function estimateText(expectedMs: number | null, minMs?: number | null, maxMs?: number | null): string {
  const range =
    minMs == null || maxMs == null || minMs === maxMs ? '' : ` (${durationText(minMs)} to ${durationText(maxMs)})`;
  return durationText(expectedMs) + range;
}

/** Empty if the plan has no estimate. */
function predictedText({ predicted }: PlanView): string {
  if (predicted === undefined) return '';
  const { time_ms: timeMs, pause_ms: pauseMs, pause_ms_max, batches, from } = predicted;
  if (batches === null) return `estimate: ${from}`;
  const time = estimateText(timeMs, predicted.time_ms_min, predicted.time_ms_max);
  if (batches === 0) return `estimate: ${time}`;
  const pauses = `typical pause ${durationText(pauseMs)}, longest ${durationText(pause_ms_max)}`;
  return `estimate: ${time} in ${plural(batches, 'batch', 'batches')}; ${pauses}\nassumptions: ${from}`;
}

/** False if only the nodes' settings limit the plan. */
export const hasOwnSpeed = ({ fast, max_latency_ms, max_rate_bytes }: PlanView): boolean =>
  fast === true || (max_latency_ms ?? max_rate_bytes) !== undefined;

/** Example: `speed: as fast as a p99 of 20 ms for the clients allows; copying is limited to 1.0 MiB/s`. */
export function speedText({ fast, max_latency_ms: latencyMs, max_rate_bytes: rateBytes }: PlanView): string {
  const limit = latencyMs === undefined ? "the clients' latency" : `a p99 of ${latencyMs} ms for the clients`;
  const latency = fast ? "fast, regardless of the clients' latency" : `as fast as ${limit} allows`;
  return `speed: ${latency}${rateBytes === undefined ? '' : `; copying is limited to ${byteText(rateBytes)}/s`}`;
}

const SLOTS_WIDTH = 48;

export const PLAN_COLUMNS = ['MOVE', 'FROM', 'TO', 'METHOD', numeric('COUNT')];
export const SIZE_COLUMNS = [numeric('KEYS'), numeric('BYTES')];

/** The cells of a move under `PLAN_COLUMNS`. */
export function planCells(move: PlanMoveView): string[] {
  return [move.id, move.from, move.to, move.method, String(move.slot_count)];
}

export function planSummary(plan: PlanView): string {
  const slots = plan.moves.reduce((sum, move) => sum + move.slot_count, 0);
  const resized = plan.replica_changes?.length ?? 0;
  const parts = [
    ...(plan.moves.length === 0 ? [] : [plural(plan.moves.length, 'move'), plural(slots, 'slot')]),
    ...(resized === 0 ? [] : [plural(resized, 'replica change')]),
  ];
  return parts.join(', ') || 'nothing to move';
}

/** Example: `s1 3 → 2 replicas (-n3): done`. */
export const replicaChangeLines = ({ replica_changes: changes = [] }: PlanView): string[] =>
  changes.map(({ shard, before, after, phase }) => {
    const added = after.filter((node) => !before.includes(node)).map((node) => `+${node}`);
    const removed = before.filter((node) => !after.includes(node)).map((node) => `-${node}`);
    const nodes = [...added, ...removed].join(' ') || 'same nodes';
    return `${shard} ${change(String(before.length), String(after.length))} replicas (${nodes}): ${phase}`;
  });

export const replicaChangeList = (plan: PlanView): Promise<string[]> =>
  abridged(replicaChangeLines(plan), 'replica changes', (lines) => lines.join('\n'));

function sharesText(shares: readonly (readonly [shard: string, slots: number])[]): string {
  if (shares.length <= MAX_ROWS) return shares.map(([id, count]) => `${id} ${count}`).join(', ');
  const counts = shares.map(([, count]) => count);
  const [least, most] = [Math.min(...counts), Math.max(...counts)];
  return `${least === most ? least : `${least} to ${most}`} in each of ${shares.length} shards`;
}

/** Sums up a dry run. Example: `splits off 4096 slots (100 keys, 2.0 KiB), retires 1 shard`. */
export function amountsText(plan: PlanView): string {
  const { moves, retired_shards: retired = [] } = plan;
  const amountOf = (method: PlanMoveView['method'], verb: string): string[] => {
    const alike = moves.filter((move) => move.method === method);
    const total = (field: 'slot_count' | 'keys' | 'bytes') => alike.reduce((sum, move) => sum + (move[field] ?? 0), 0);
    const size = alike.some(({ keys }) => keys === null)
      ? 'size unknown'
      : `${plural(total('keys'), 'key')}, ${byteText(total('bytes'))}`;
    return alike.length === 0 ? [] : [`${verb} ${plural(total('slot_count'), 'slot')} (${size})`];
  };
  return [
    ...amountOf('split', 'splits off'),
    ...amountOf('copy', 'copies'),
    ...replicaEffects(plan),
    ...(retired.length === 0 ? [] : [`retires ${plural(retired.length, 'shard')}`]),
  ].join(', ');
}

export const warningLines = ({ warnings = [] }: PlanView): string[] => warnings.map((text) => `warning: ${text}`);

export async function renderPlan(colors: Colors, plan: PlanView): Promise<string> {
  const spec = specText(plan);
  const lines = [colors.bold(planSummary(plan) + (spec === '' ? '' : `; ${spec}`))];
  const isLarge = plan.moves.length > MAX_ROWS;
  if (isLarge && plan.state === 'planned') lines.push(amountsText(plan));
  lines.push(...(await abridged(plan.moves, 'moves', (moves) => renderPlanned(colors, { ...plan, moves }))));
  lines.push(...(await abridged(plan.new_shards ?? [], 'new shards', (shards) => shards.map(newShardText).join('\n'))));
  lines.push(...(await replicaChangeList(plan)));
  const retired = plan.retired_shards ?? [];
  if (retired.length > 0) lines.push(`shards to retire: ${listText(retired, MAX_ROWS)}`);
  const shares = Object.entries(plan.shares ?? {});
  if (shares.length > 0) lines.push(`resulting slots: ${sharesText(shares)}`);
  lines.push(...(await abridged(plan.balance ?? [], 'shards', (shards) => renderBalance(colors, plan, shards))));
  if (hasOwnSpeed(plan)) lines.push(speedText(plan));
  const predicted = predictedText(plan);
  if (predicted !== '') lines.push(predicted);
  return lines.join('\n');
}

function renderPlanned(colors: Colors, plan: PlanView): Promise<string> {
  // Once a plan runs, `keys` and `bytes` count progress instead of size.
  const hasSizes = plan.state === 'planned' && plan.moves.some((move) => move.keys !== null);
  const rows = plan.moves.map((move) => [
    ...planCells(move),
    ...(hasSizes ? [countText(move.keys), byteText(move.bytes)] : []),
    shorten(move.slots, SLOTS_WIDTH),
  ]);
  return renderTable(colors, [...PLAN_COLUMNS, ...(hasSizes ? SIZE_COLUMNS : []), 'SLOTS'], rows);
}
