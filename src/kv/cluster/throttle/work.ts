/** The kinds of background work and their cost. The unit of cost is one byte copied between shards. */
import type { Work } from '../../../raft/index.js';

/** Handling a row takes about as long as handling this many bytes. */
const ROW_COST = 1_024;

interface KindPolicy {
  /** Cost relative to a copy, which every replica of the destination logs, applies and indexes. */
  readonly weight: number;
  /** Kinds that compete divide the rate in these proportions. */
  readonly share: number;
}

export const WORK_KINDS = {
  repair: { weight: 1 / 16, share: 16 },
  snapshot: { weight: 1 / 16, share: 4 },
  copy: { weight: 1, share: 4 },
  restore: { weight: 1, share: 4 },
  /** The receiving side of a copy or restore. */
  import: { weight: 1 / 4, share: 4 },
  backup: { weight: 1 / 16, share: 2 },
  verify: { weight: 1 / 16, share: 2 },
  /** The rebuild of an idempotency filter. Keyed writes cost more until it has ended. */
  filter: { weight: 1 / 16, share: 4 },
  /** Deleting the dirty keys and tombstones of a move, through the shard's log. */
  forget: { weight: 1 / 8, share: 1 },
  cleanup: { weight: 1 / 16, share: 1 },
  /** Cleanup for which an import is waiting. */
  expedited_cleanup: { weight: 1 / 16, share: 4 },
  reclaim: { weight: 1 / 4, share: 1 },
} as const satisfies Record<string, KindPolicy>;

export type WorkKind = keyof typeof WORK_KINDS;

/**
 * - `normal` work gets what the latency target allows.
 * - `urgent` work protects the data, and gets a substantial rate even if clients suffer.
 * - `fast` work belongs to a plan for which an operator has lifted the target.
 */
export type Priority = 'normal' | 'urgent' | 'fast';

export const costOf = (kind: WorkKind, { rows, bytes }: Work): number =>
  WORK_KINDS[kind].weight * (rows * ROW_COST + bytes);

/** At a low rate, steps shrink down to a quarter, so that the work is spread over this many per second. */
const STEPS_PER_S = 16;

/** With clients, a step occupies the event loop for a millisecond or two. `rate` is infinite without them. */
export function stepOf(kind: WorkKind, rate: number): Work {
  const rows = WORK_KINDS[kind].weight >= 1 / 8 ? 128 : 512;
  const bytes = 128 * 1024;
  if (!Number.isFinite(rate)) return { rows: 8 * rows, bytes: 8 * bytes };
  const affordable = Math.floor(rate / STEPS_PER_S / costOf(kind, { rows: 1, bytes: 0 }));
  return { rows: Math.min(rows, Math.max(rows / 4, affordable)), bytes };
}
