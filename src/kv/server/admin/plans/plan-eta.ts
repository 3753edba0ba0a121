/** Estimates the remaining time of a running plan from its measured rate. */
import { countSlots, isMoved, type PlanMove, type PlanState, type SlotBatch } from '../../../../shardctrl/index.ts';
import type { PlanView } from '../../../api/index.ts';

/** The factor by which an estimate may be off, when the plan starts and when it ends. */
const UNCERTAINTY = { first: 2, last: 1.25 };

/** The bytes may all have been copied while cutovers and batches of empty slots remain. */
const MIN_ETA_MS = 1_000;

interface MoveProgress {
  readonly keys: number;
  readonly bytes: number;
  /** The part that is done, from 0 to 1. */
  readonly share: number;
  /** Keys per second. */
  readonly rate: number | null;
  readonly etaMs: number | null;
}

const sum = <T>(items: readonly T[], value: (item: T) => number): number =>
  items.reduce((total, item) => total + value(item), 0);

/** Includes batches that are being copied. Their `share` goes by bytes, since one slot may hold most of the data. */
export function progressOf(
  plan: PlanState,
  move: PlanMove,
  batches: readonly SlotBatch[],
  nowMs: number,
): MoveProgress {
  const copying = batches
    .filter((batch) => batch.plan === plan.id && batch.planMove === move.id && batch.phase === 'running')
    .flatMap(({ progress }) => progress ?? []);
  const keys = move.keys + sum(copying, (progress) => progress.keys);
  const bytes = move.bytes + sum(copying, (progress) => progress.bytes);
  const total = copying.at(-1)?.moveBytes;
  const share = total ? Math.min(1, bytes / total) : countSlots(move.moved) / countSlots(move.slots);
  const elapsedMs = nowMs - (move.startedMs ?? nowMs);
  if (isMoved(move) || plan.status !== 'running' || elapsedMs <= 0 || share === 0)
    return { keys, bytes, share, rate: null, etaMs: null };
  const rate = Math.round((1_000 * keys) / elapsedMs);
  // A plan that is stopping will not move the remaining slots.
  if (plan.ending !== null) return { keys, bytes, share, rate, etaMs: null };
  // The recent rate follows the throttle and allows for the writers. Short batches report none, and use the average.
  const outlooks = copying.flatMap(({ outlook }) => outlook ?? []);
  const bytesPerS = sum(outlooks, (outlook) => outlook.bytesPerS);
  const etaMs =
    total && bytesPerS > 0
      ? (1_000 * (total * (1 - share) + sum(outlooks, (outlook) => outlook.backlogBytes))) / bytesPerS
      : (elapsedMs * (1 - share)) / share;
  return { keys, bytes, share, rate, etaMs: Math.max(MIN_ETA_MS, Math.round(etaMs)) };
}

/** Copies that have not been timed yet are assumed to take as long per slot as the others. */
export function planEta(
  plan: PlanState,
  batches: readonly SlotBatch[],
  nowMs: number,
): Pick<PlanView, 'eta_ms' | 'eta_ms_min' | 'eta_ms_max'> {
  const copies = plan.moves
    .filter(({ split }) => !split)
    .map((move) => {
      const { share, etaMs } = progressOf(plan, move, batches, nowMs);
      const slots = countSlots(move.slots);
      return { slots, slotsLeft: slots * (1 - share), etaMs };
    });
  const timed = copies.filter(({ etaMs }) => etaMs !== null);
  if (timed.length === 0) return {};
  const slotsLeft = sum(copies, (copy) => copy.slotsLeft);
  const slotsPerMs = sum(timed, (copy) => copy.slotsLeft / copy.etaMs!);
  const etaMs = Math.round(Math.max(slotsPerMs > 0 ? slotsLeft / slotsPerMs : 0, ...timed.map((copy) => copy.etaMs!)));
  const { first, last } = UNCERTAINTY;
  const factor = last + ((first - last) * slotsLeft) / sum(copies, (copy) => copy.slots);
  return { eta_ms: etaMs, eta_ms_min: Math.round(etaMs / factor), eta_ms_max: Math.round(etaMs * factor) };
}
