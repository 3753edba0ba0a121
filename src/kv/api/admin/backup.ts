/** Routes with which `quorate backup create` reads the cluster as of one instant. Any node serves each request. */
import * as z from 'zod';
import type { Routes } from './route.js';
import { binary, component, type Infer, integerIn, nodeId, shardId, slotRanges, timestamp } from './schemas.js';

const params = z.object({ id: z.string().regex(/^[0-9a-f]{32}$/, 'must be a backup id of 32 hexadecimal digits') });

const cut = component('BackupCut', {
  id: z.string(),
  cluster_id: z.string(),
  level: z.int().describe('The feature level'),
  created: timestamp.describe('The instant that all views reflect'),
  cluster_time_ms: z.int().describe('The same instant on the clock by which the records expire'),
  shards: z.array(
    z.object({
      shard: z.string(),
      node: z.string().describe('The node that holds the view'),
      slots: slotRanges,
      revision: z.int(),
      clock_ms: z.int(),
      keys: z.int(),
      bytes: z.int(),
      digest: z.string(),
    }),
  ),
});

const lease = component('BackupLease', { id: z.string() });

export const lastBackup = component('LastBackup', {
  created: z.iso.datetime({ offset: true }).describe('The instant that the backup reflects'),
  keys: integerIn(0),
  bytes: integerIn(0).describe('Before compression'),
});

export const backupRoutes = {
  startBackup: {
    method: 'POST',
    path: '/v1/admin/backups',
    summary: 'Pin a view of every shard as of one instant, for 30 s unless renewed',
    permission: 'admin',
    body: z.strictObject({
      max_pause_ms: integerIn(1, 5_000).default(500).describe('The longest time that writes may be paused'),
    }),
    response: cut,
  },
  backupPage: {
    method: 'GET',
    path: '/v1/admin/backups/{id}/pages',
    summary: 'Read a page of records from a pinned view',
    permission: 'admin',
    audit: 'none',
    params,
    query: z.object({
      shard: shardId,
      node: nodeId,
      cursor: z
        .string()
        .regex(/^[A-Za-z0-9_-]*$/, 'must be base64url')
        .default('')
        .describe('From the previous page'),
    }),
    response: binary,
    errors: { 404: 'The view is lost; start a new backup' },
    longPoll: true,
  },
  renewBackup: {
    method: 'PUT',
    path: '/v1/admin/backups/{id}/lease',
    summary: "Keep a backup's remaining views for another 30 s",
    permission: 'admin',
    audit: 'none',
    params,
    response: lease,
  },
  releaseBackup: {
    method: 'DELETE',
    path: '/v1/admin/backups/{id}/lease',
    summary: "Release a backup's views",
    permission: 'admin',
    params,
    response: lease,
  },
  recordBackup: {
    method: 'PUT',
    path: '/v1/admin/last-backup',
    summary: 'Report a completed backup for monitoring; the cluster keeps the newest',
    permission: 'admin',
    audit: 'body',
    body: z.strictObject(lastBackup.shape),
    response: lastBackup,
  },
} as const satisfies Routes;

export type BackupCut = Infer<typeof cut>;
export type LastBackupView = Infer<typeof lastBackup>;
