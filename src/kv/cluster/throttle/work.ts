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
  cleanup: { weight: 1 / 4, share: 1 },
  /** Cleanup for which an import is waiting. Charged below its cost, so that the plan does not stall. */
  expedited_cleanup: { weight: 1 / 16, share: 4 },
  reclaim: { weight: 1 / 4, share: 1 },
} as const satisfies Record<string, KindPolicy>;

export type WorkKind = keyof typeof WORK_KINDS;

export const costOf = (kind: WorkKind, { rows, bytes }: Work): number =>
  WORK_KINDS[kind].weight * (rows * ROW_COST + bytes);

/** With clients, a step occupies the event loop for a millisecond or two. */
export function stepOf(kind: WorkKind, hasClients: boolean): Work {
  const rows = WORK_KINDS[kind].weight >= 1 / 4 ? 128 : 512;
  const scale = hasClients ? 1 : 8;
  return { rows: scale * rows, bytes: scale * 128 * 1024 };
}
