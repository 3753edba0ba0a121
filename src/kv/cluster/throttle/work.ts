/** The kinds of background work and their cost. The unit of cost is one byte copied between shards. */
import type { Work } from '../../../raft/index.ts';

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
  /** The count of the keys under a quota. Until it has ended, the quota's use is underestimated. */
  quota: { weight: 1 / 16, share: 4 },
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

/** A request can wait for a whole step, so with clients a step occupies the event loop for only a few milliseconds. */
export function stepOf(kind: WorkKind, hasClients: boolean): Work {
  const scale = hasClients ? 1 : 8;
  return { rows: scale * (WORK_KINDS[kind].weight >= 1 / 8 ? 256 : 512), bytes: scale * 128 * 1024 };
}
