/** What a plan would bring, for people: shares before and after, where new shards go, how long it takes. */
import type { PlanView } from '../../client/index.js';
import type { Colors } from '../common/output.js';
import { byteText, countText, durationText, plural, shorten } from './format.js';
import { type Column, renderTable } from './table.js';

type Balance = NonNullable<PlanView['balance']>[number];
type NewShard = NonNullable<PlanView['new_shards']>[number];

const BALANCE_COLUMNS: readonly Column[] = [
  { title: 'SHARD' },
  { title: 'WEIGHT', right: true },
  { title: 'SLOTS', right: true },
  { title: 'KEYS', right: true },
  { title: 'BYTES', right: true },
  { title: 'NOTE' },
];

const change = (before: string, after: string): string => (before === after ? after : `${before} → ${after}`);

function renderBalance(colors: Colors, plan: PlanView): Promise<string> {
  const created = new Set((plan.new_shards ?? []).map(({ id }) => id));
  const retired = new Set(plan.retired_shards ?? []);
  const noteOf = ({ shard, excluded }: Balance): string =>
    excluded ? 'excluded' : created.has(shard) ? 'new' : retired.has(shard) ? 'retired' : '';
  const rows = (plan.balance ?? []).map((share) => [
    share.shard,
    String(share.weight),
    change(String(share.slots_before), String(share.slots_after)),
    change(countText(share.keys_before), countText(share.keys_after)),
    change(byteText(share.bytes_before), byteText(share.bytes_after)),
    noteOf(share),
  ]);
  return renderTable(colors, BALANCE_COLUMNS, rows);
}

/** `new shard s3 on n1 (zone a, host h1, leads), n2 (zone b, host h2)`. */
function newShardText({ id, members, placement }: NewShard): string {
  const places = placement?.map(({ node, zone, host, leads }) => {
    const traits = [zone === null ? '' : `zone ${zone}`, host === null ? '' : `host ${host}`, leads ? 'leads' : ''];
    const text = traits.filter((trait) => trait !== '').join(', ');
    return text === '' ? node : `${node} (${text})`;
  });
  return `new shard ${id} on ${(places ?? members).join(', ')}`;
}

/** What is evened out and who takes no part; empty where nothing was said. */
function specText({ by = 'slots', excluded_shards = [], excluded_nodes = [] }: PlanView): string {
  const parts = [
    by === 'slots' ? '' : `shares of ${by}`,
    excluded_shards.length === 0 ? '' : `neither give nor take: ${excluded_shards.join(', ')}`,
    excluded_nodes.length === 0 ? '' : `get no replica of a new shard: ${excluded_nodes.join(', ')}`,
  ];
  return parts.filter((part) => part !== '').join('; ');
}

/** Empty where the plan says nothing of it. */
function predictedText({ predicted }: PlanView): string {
  if (predicted === undefined) return '';
  const { time_ms: timeMs, pause_ms: pauseMs, pause_ms_max, batches, from } = predicted;
  if (batches === null) return `estimate: ${from}`;
  const pauses = `typical pause ${durationText(pauseMs)}, longest ${durationText(pause_ms_max)}`;
  return `estimate: ${durationText(timeMs)} in ${batches} batches; ${pauses} (${from})`;
}

const SLOTS_WIDTH = 48;

const PLAN_COLUMNS: readonly Column[] = [
  { title: 'MOVE' },
  { title: 'FROM' },
  { title: 'TO' },
  { title: 'COUNT', right: true },
];
const SIZE_COLUMNS: readonly Column[] = [
  { title: 'KEYS', right: true },
  { title: 'BYTES', right: true },
];
const SLOTS_COLUMN: Column = { title: 'SLOTS' };

export function planSummary(plan: PlanView): string {
  const slots = plan.moves.reduce((sum, move) => sum + move.slot_count, 0);
  return plan.moves.length === 0 ? 'nothing to move' : `${plural(plan.moves.length, 'move')}, ${plural(slots, 'slot')}`;
}

/** What is going to move where, and what will be there afterwards. */
export async function renderPlan(colors: Colors, plan: PlanView): Promise<string> {
  const spec = specText(plan);
  const lines = [colors.bold(planSummary(plan) + (spec === '' ? '' : `; ${spec}`))];
  if (plan.moves.length > 0) lines.push(await renderPlanned(colors, plan));
  for (const shard of plan.new_shards ?? []) lines.push(newShardText(shard));
  const retired = plan.retired_shards ?? [];
  if (retired.length > 0) lines.push(`retired afterwards: ${retired.join(', ')}`);
  const shares = Object.entries(plan.shares ?? {});
  if (shares.length > 0) lines.push(`slots afterwards: ${shares.map(([id, count]) => `${id} ${count}`).join(', ')}`);
  if ((plan.balance ?? []).length > 0) lines.push(await renderBalance(colors, plan));
  const predicted = predictedText(plan);
  if (predicted !== '') lines.push(predicted);
  return lines.join('\n');
}

/** With keys and bytes where it is known what the slots hold. */
function renderPlanned(colors: Colors, plan: PlanView): Promise<string> {
  // Of a plan that runs they are what has moved so far.
  const hasSizes = plan.state === 'planned' && plan.moves.some((move) => move.keys !== null);
  const rows = plan.moves.map((move) => [
    move.id,
    move.from,
    move.to,
    String(move.slot_count),
    ...(hasSizes ? [countText(move.keys), byteText(move.bytes)] : []),
    shorten(move.slots, SLOTS_WIDTH),
  ]);
  return renderTable(colors, [...PLAN_COLUMNS, ...(hasSizes ? SIZE_COLUMNS : []), SLOTS_COLUMN], rows);
}
