/** Routes that load a backup into an empty cluster. All are idempotent. */
import * as z from 'zod';
import type { Routes } from './route.ts';
import { boundedArray, component, type Infer, integerIn, strings } from './schemas.ts';

/** A page of records, and one more record with the largest value that any cluster allows. */
const MAX_UPLOAD_BYTES = 17 * 1024 * 1024;
/** Leaves room below 2^52, the highest revision with which slots can migrate. */
export const MAX_REVISION = 2 ** 52 - 2 ** 48;

export const MAX_ANCESTORS = 32;
/** Commands print it, so it must not hold control characters. */
export const clusterId = z.string().regex(/^[ -~]{0,255}$/);
export const ancestors = boundedArray(clusterId, MAX_ANCESTORS);

export const restore = component('Restore', {
  id: z.string(),
  backup: z.string().describe('The id of the backup'),
  phase: z.enum(['closing', 'loading', 'opening', 'done', 'aborting', 'aborted']),
  keys: z.int().describe('The number of keys in the backup'),
  revision: z.string().describe('The revision of every restored key'),
  reason: z.string().nullable().describe('Why the restore was aborted'),
});

const restoreId = z.string().regex(/^r[1-9][0-9]{0,14}$/, 'must be a restore id such as "r7"');
const params = z.object({ id: restoreId });

export const restoreRoutes = {
  latestRestore: {
    method: 'GET',
    path: '/v1/admin/restore',
    summary: 'Get the latest restore',
    permission: 'monitor',
    response: component('LatestRestore', { restore: restore.nullable() }),
  },
  ancestry: {
    method: 'GET',
    path: '/v1/ancestry',
    summary: 'Get the backup and the clusters from which this cluster was restored',
    permission: 'authenticated',
    response: component('Ancestry', {
      backup: z.string().nullable().describe('The id of the backup; null if the cluster was not restored'),
      ancestors: strings.describe('Cluster ids, nearest first. Empty after a restore below feature level 4'),
    }),
  },
  beginRestore: {
    method: 'PUT',
    path: '/v1/admin/restore',
    summary: 'Close an empty cluster for a restore, or return the unfinished restore of the same backup',
    permission: 'admin',
    audit: 'body',
    body: z.strictObject({
      after: restoreId.nullable().describe('The latest restore, so that a late duplicate does not begin another'),
      backup: z.string().regex(/^[0-9a-f]{16}$/, 'must be 16 hexadecimal digits'),
      keys: integerIn(0),
      revision: integerIn(0, MAX_REVISION).describe("The highest revision counter of the backup's shards"),
      clock_ms: integerIn(0).describe('The Unix time of the backup. Uploaded records expire at Unix times.'),
      ancestors: ancestors.optional().describe("The backup's cluster and its ancestors"),
    }),
    response: restore,
    status: 202,
    errors: { 409: 'The cluster has keys, or a plan or the restore of another backup is not finished' },
  },
  loadRestore: {
    method: 'PUT',
    path: '/v1/admin/restore/{id}/records',
    summary: 'Store a page of backup records',
    permission: 'admin',
    audit: 'none',
    params,
    upload: { maxBytes: MAX_UPLOAD_BYTES },
    response: restore,
    errors: { 409: 'The restore is not loading' },
    longPoll: true,
  },
  commitRestore: {
    method: 'PUT',
    path: '/v1/admin/restore/{id}/commit',
    summary: 'Open the cluster with the restored keys',
    permission: 'admin',
    params,
    response: restore,
    status: 202,
    errors: { 409: 'Keys are missing, or the restore was aborted' },
  },
  abortRestore: {
    method: 'DELETE',
    path: '/v1/admin/restore/{id}',
    summary: 'Discard the loaded records and reopen the empty cluster',
    permission: 'admin',
    params,
    response: restore,
    status: 202,
    errors: { 409: 'The restore is committed' },
  },
} as const satisfies Routes;

export type RestoreView = Infer<typeof restore>;
