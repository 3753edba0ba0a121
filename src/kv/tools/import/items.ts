/** The writes of an import or of a prefix's restore, and their outcomes. */
import { consumerOf } from '../../api/data/log-keys.ts';
import { MAX_DURATION_MS } from '../../api/limits/cluster-limits.ts';
import type { BatchOperation } from '../../client/index.ts';

/** A key with everything that can be carried to another cluster. Revisions and versions cannot. */
export interface Item {
  readonly key: Buffer;
  readonly value: Buffer;
  readonly contentType: string | null;
  /** Positive, or null if the key does not expire. */
  readonly expiresInMs: number | null;
  /** Instead of `expiresInMs`: a Unix time, which a delay of the write does not move. */
  readonly expiresAtMs?: number | undefined;
  /** Set for an entry or the counter of a log. */
  readonly logStamp?: string | undefined;
  /** At the source, if it is known. It shows which keys without a stamp make up a log. */
  readonly revision?: string | undefined;
  /** Skip the item unless its key has this revision, or with null unless the key is absent. */
  readonly ifRevision?: string | null;
}

/** Deletes a key if it has the revision. */
export interface Removal {
  readonly key: Buffer;
  readonly value: null;
  readonly ifRevision: string;
}

/**
 * - `applied`: the cluster has the item now.
 * - `conflict`: its `ifRevision` did not hold, or it is a consumer that the cluster has.
 * - `kept`: it would have lowered or deleted the counter of a log.
 * - `diverged`: the cluster has another log of that name, or has continued the log differently.
 */
export type Outcome = 'applied' | 'conflict' | 'kept' | 'diverged';

const valueOptionsOf = ({ contentType, expiresInMs, expiresAtMs }: Item) => ({
  contentType: contentType ?? undefined,
  // A key that was given its time of expiry can have more than the longest TTL left.
  ttlMs: expiresInMs === null ? undefined : Math.min(expiresInMs, MAX_DURATION_MS),
  expiresAt: expiresAtMs === undefined ? undefined : new Date(Math.ceil(expiresAtMs)),
});

/** Ignores the item's stamp. Without a revision, it does not move a log's consumer, which would apply entries again. */
export function operationOf(item: Item | Removal): BatchOperation {
  const { key, ifRevision = consumerOf(key) === null ? undefined : null } = item;
  if (item.value === null) return { op: 'delete', key, ifMatch: item.ifRevision };
  const condition = ifRevision === null ? ({ ifNoneMatch: '*' } as const) : { ifMatch: ifRevision };
  return { op: 'put', key, value: item.value, ...condition, ...valueOptionsOf(item) };
}

/** A copy needs no condition, because it overwrites nothing. */
export function copyOf(item: Item, logStamp: string): BatchOperation {
  return { op: 'put', key: item.key, value: item.value, logStamp, ...valueOptionsOf(item) };
}
