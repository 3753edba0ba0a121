/** Renders a started plan: the state of its moves, their outcome after a cancellation, and batch receipts. */
import type { PlanMoveView, PlanView, ReceiptView } from '../../client/index.ts';
import type { Colors } from '../common/output.ts';
import { cleanupSummary } from './cleanup.ts';
import { byteText, countText, durationText, plural, shorten } from './format.ts';
import { impactLines } from './plan-impact.ts';
import {
  abridged,
  estimateText,
  hasOwnSpeed,
  MAX_ROWS,
  PLAN_COLUMNS,
  planCells,
  planSummary,
  replicaChangeList,
  SIZE_COLUMNS,
  speedText,
  warningLines,
} from './plan-preview.ts';
import { numeric, renderTable } from './table.ts';

const MOVE_COLUMNS = [
  ...PLAN_COLUMNS,
  'PHASE',
  ...SIZE_COLUMNS,
  numeric('RATE SINCE START'),
  numeric('ETA'),
  numeric('PAUSE'),
  'CHECKSUM',
];

const rateText = (move: PlanMoveView): string => (move.rate === null ? '-' : `${Math.round(move.rate)} keys/s`);

export const amountText = ({ keys, bytes }: PlanMoveView): string => `${countText(keys)} keys, ${byteText(bytes)}`;

/** Returns the rate and the ETA, omitting whichever is unknown. */
export const rateAndEta = (move: PlanMoveView): string[] => [
  ...(move.rate === null ? [] : [`${rateText(move)} since start`]),
  ...(move.eta_ms === null ? [] : [`ETA ${durationText(move.eta_ms)}`]),
];

/** Example: `12 of 397 moves done`. */
export const movesDoneText = ({ moves }: PlanView): string =>
  `${moves.filter(({ phase }) => phase === 'done').length} of ${plural(moves.length, 'move')} done`;

/** Of a plan with many moves, only those that are in progress are of interest. */
async function moveLines(colors: Colors, plan: PlanView): Promise<string[]> {
  const render = (moves: readonly PlanMoveView[]) => renderMoves(colors, moves);
  if (plan.moves.length <= MAX_ROWS) return abridged(plan.moves, 'moves', render);
  const active = plan.moves.filter(({ phase }) => ['moving', 'purging', 'undoing'].includes(phase));
  return [`${movesDoneText(plan)}; -o json lists all`, ...(await abridged(active, 'moves in progress', render))];
}

function renderMoves(colors: Colors, moves: readonly PlanMoveView[]): Promise<string> {
  const rows = moves.map((move) => [
    ...planCells(move),
    move.phase === 'done' ? colors.green(move.phase) : move.phase,
    countText(move.keys),
    byteText(move.bytes),
    rateText(move),
    durationText(move.eta_ms),
    durationText(move.pause_ms),
    move.checksum ?? '-',
  ]);
  return renderTable(colors, MOVE_COLUMNS, rows);
}

const OUTCOME_COLUMNS = [
  'MOVE',
  'FROM',
  'TO',
  'OUTCOME',
  numeric('MOVED'),
  numeric('ROLLING BACK'),
  numeric('ROLLED BACK'),
  numeric('NOT STARTED'),
  'REASON',
];

function outcomeText(colors: Colors, { outcome, undone, not_begun }: NonNullable<PlanMoveView['ending']>): string {
  if (outcome === 'undoing') return colors.yellow('rolling back');
  if (outcome === 'undone') return colors.red('not moved');
  return colors.green(undone.slot_count + not_begun.slot_count > 0 ? 'partly moved' : 'moved');
}

const hasOutcomes = (plan: PlanView): boolean => plan.moves.some(({ ending }) => ending !== undefined);

/** For a cancelled or failed plan: how many slots of each move were completed or rolled back. */
async function renderOutcomes(colors: Colors, { moves }: PlanView): Promise<string> {
  return (await abridged(moves, 'moves', (shown) => renderOutcomeTable(colors, shown))).join('\n');
}

function renderOutcomeTable(colors: Colors, moves: readonly PlanMoveView[]): Promise<string> {
  const rows = moves.flatMap(({ id, from, to, ending }) => {
    if (ending === undefined) return [];
    const { forward, undoing, undone, not_begun, why } = ending;
    const counts = [forward, undoing, undone, not_begun].map(({ slot_count }) => String(slot_count));
    return [[id, from, to, outcomeText(colors, ending), ...counts, why]];
  });
  return renderTable(colors, OUTCOME_COLUMNS, rows);
}

const STATE_COLOR: Readonly<Record<PlanView['state'], 'green' | 'yellow' | 'red'>> = {
  planned: 'yellow',
  running: 'yellow',
  paused: 'yellow',
  done: 'green',
  failed: 'red',
  cancelled: 'red',
};

function pauseDetail({ moves, batches_in_flight = 0, replica_changes = [], serving }: PlanView): string {
  if (batches_in_flight > 0 || replica_changes.some(({ phase }) => phase === 'changing')) {
    return 'still finishing the work in flight';
  }
  return serving && moves.length > 0
    ? "all slots have moved; run 'quorate reshard resume' to finish"
    : "run 'quorate reshard resume' to continue";
}

function stateDetail(plan: PlanView): string | undefined {
  if (plan.state === 'paused') return pauseDetail(plan);
  // Its reason only repeats the state.
  if (plan.state === 'cancelled') return undefined;
  // The API's wording names a step of the protocol, which means little to an operator.
  return plan.reason?.replace('when all of it had been installed', 'but too late to stop it');
}

/** Example: `plan p5 failed: <reason>`. `paint` styles the state. */
export function planStateText(plan: PlanView, paint = (state: string) => state): string {
  const state = plan.state === 'running' && plan.reason !== undefined ? 'stopping' : plan.state;
  const detail = stateDetail(plan);
  return `plan ${plan.id} ${paint(state)}${detail === undefined ? '' : `: ${detail}`}`;
}

export const planHeadline = (colors: Colors, plan: PlanView): string =>
  planStateText(plan, colors[STATE_COLOR[plan.state]]);

export async function renderStatus(colors: Colors, plan: PlanView): Promise<string> {
  const took =
    plan.ended === undefined ? '' : `, took ${durationText(Date.parse(plan.ended) - Date.parse(plan.created))}`;
  const lines = [`${planHeadline(colors, plan)}  (${planSummary(plan)}, created ${plan.created}${took})`];
  if (plan.cause !== undefined) lines.push(plan.cause);
  lines.push(...warningLines(plan));
  if (hasOwnSpeed(plan)) lines.push(speedText(plan));
  lines.push(...(await moveLines(colors, plan)));
  if (plan.eta_ms !== undefined)
    lines.push(`time left: ${estimateText(plan.eta_ms, plan.eta_ms_min, plan.eta_ms_max)}`);
  lines.push(...(await replicaChangeList(plan)));
  if (plan.serving && plan.moves.length > 0) lines.push('serving from the new owners');
  if (plan.cleanup !== undefined) lines.push(cleanupSummary(plan.cleanup));
  if (hasOutcomes(plan)) lines.push('', await renderOutcomes(colors, plan));
  return [...lines, ...impactLines(plan)].join('\n');
}

export async function renderCancellation(colors: Colors, plan: PlanView): Promise<string> {
  const outcomes = hasOutcomes(plan) ? [await renderOutcomes(colors, plan)] : [];
  return [planHeadline(colors, plan), ...outcomes, ...(await replicaChangeList(plan))].join('\n');
}

const BATCH_COLUMNS = [
  'BATCH',
  'MOVE',
  'FROM',
  'TO',
  'METHOD',
  'SLOTS',
  ...SIZE_COLUMNS,
  numeric('PAUSE'),
  numeric('EPOCH'),
  'CHECKSUM',
];

const BATCH_SLOTS_WIDTH = 20;

/** Renders pause percentiles, followed by one row per batch. */
export async function renderReceipts(colors: Colors, id: string, receipts: readonly ReceiptView[]): Promise<string> {
  if (receipts.length === 0) return `plan ${id} has no receipts: it has not moved any slots`;
  const rows = receipts.map((receipt) => [
    String(receipt.number),
    receipt.move,
    receipt.from,
    receipt.to,
    receipt.method,
    shorten(receipt.slots, BATCH_SLOTS_WIDTH),
    countText(receipt.keys),
    byteText(receipt.bytes),
    durationText(receipt.pause_ms),
    String(receipt.epoch),
    receipt.source_checksum === receipt.destination_checksum ? receipt.source_checksum : colors.red('differs'),
  ]);
  const pauses = receipts.flatMap(({ pause_ms: pauseMs }) => pauseMs ?? []).sort((a, b) => a - b);
  const percentile = (share: number): string => durationText(pauses[Math.ceil(pauses.length * share) - 1] ?? null);
  const stats = `median ${percentile(0.5)}, p99 ${percentile(0.99)}, longest ${percentile(1)}`;
  const head = `plan ${id}: ${plural(receipts.length, 'batch', 'batches')}, pauses: ${stats}`;
  return `${colors.bold(head)}\n${await renderTable(colors, BATCH_COLUMNS, rows)}`;
}

export const isFinished = (plan: PlanView): boolean =>
  plan.state === 'done' || plan.state === 'failed' || plan.state === 'cancelled';
