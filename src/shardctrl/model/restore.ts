/** The state of a restore, which is part of the shard map. See "Restore" in docs/design/backup.md. */
import * as z from 'zod';

const count = z.int().min(0);

export const restoreSchema = z.object({
  /** The index of the entry that began the restore. The shards use it as a move id. */
  id: count,
  /** The backup's id and number of keys. */
  backup: z.string().min(1).max(255),
  keys: count,
  /** The ids of the backup's cluster and of that cluster's ancestors, nearest first. Absent below feature level 4. */
  ancestors: z.array(z.string()).optional(),
  /** The cluster time at which the restore began. */
  clockMs: count,
  /** Converts the Unix expiry times of uploaded records to cluster time when added to them. */
  shiftMs: z.int(),
  phase: z.enum(['closing', 'loading', 'opening', 'done', 'aborting', 'aborted']),
  /** The revision of every restored key. Final from `loading` on. */
  revision: count,
  /** True once the shards may have received records. */
  loaded: z.boolean(),
  /** Why the restore was aborted. */
  reason: z.string().max(2_000).nullable(),
});

export type Restore = Readonly<z.output<typeof restoreSchema>>;

/** True while shards may be closed for a restore. */
export const isRestoring = (map: { readonly restore?: Restore | undefined } | null): boolean =>
  map?.restore !== undefined && map.restore.phase !== 'done' && map.restore.phase !== 'aborted';

/** Returns the restore from which the cluster has its keys, if there is one. */
export const committedRestore = (map: { readonly restore?: Restore | undefined }): Restore | undefined =>
  map.restore?.phase === 'opening' || map.restore?.phase === 'done' ? map.restore : undefined;
