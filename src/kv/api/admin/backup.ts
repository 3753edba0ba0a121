/** Routes with which `quorate backup create` reads the cluster as of one instant. Any node serves each request. */

import * as z from 'zod';
import { MAX_POINT_INTERVAL_MS } from '../limits/cluster-limits.ts';
import type { Routes } from './route.ts';
import {
  binary,
  component,
  type Infer,
  integerIn,
  nodeOrWorker,
  shardId,
  slotRanges,
  strings,
  timestamp,
} from './schemas.ts';

const params = z.object({ id: z.string().regex(/^[0-9a-f]{32}$/, 'must be a backup id of 32 hexadecimal digits') });

/** One lookup reads at most this many keys. */
export const LOOKUP_KEYS = 256;

const base64url = z.string().regex(/^[A-Za-z0-9_-]*$/, 'must be base64url');
const view = { shard: shardId, node: nodeOrWorker };
const VIEW_ERRORS = { 404: 'The view is lost; start a new backup' };

const cut = component('BackupCut', {
  id: z.string(),
  cluster_id: z.string(),
  level: z.int().describe('The feature level'),
  created: timestamp.describe('The instant that all views reflect'),
  cluster_time_ms: z.int().describe('The same instant on the clock by which the records expire'),
  positions: z
    .record(z.string(), z.int())
    .describe('For each shard, also a retired one, the log index up to which the cut has its changes'),
  restored_from: z.string().nullable().describe('The id of the backup that was restored into this cluster'),
  ancestors: strings.exactOptional().describe('The clusters from which this one was restored, if they are known'),
  shards: z.array(
    z.object({
      shard: z.string(),
      node: z.string().describe('The node or worker that holds the view'),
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

/** The age at which the newest restore point shows that a continuous backup has stopped. The alert uses it too. */
export const overdueAfterMs = (intervalMs: number): number => 3 * intervalMs + 60_000;

export const lastRestorePoint = component('LastRestorePoint', {
  created: timestamp,
  age_ms: z.int(),
  interval_ms: z.int(),
  overdue: z.boolean().describe('Older than three intervals and a minute'),
});

export const backupCorruption = component('BackupCorruption', {
  found: timestamp,
  healed: z.boolean().describe('Whether a later restore point can be restored'),
});

export const backupReceipt = component('BackupReceipt', {
  id: z.string().regex(/^[0-9a-f]{16}$/, 'must be 16 hexadecimal digits'),
  order: integerIn(0),
});

const withdrawal = component('BackupWithdrawal', {
  restorable: z.iso
    .datetime({ offset: true })
    .nullable()
    .describe('The newest point that is known to be intact; null if there is none'),
});

export const backupRoutes = {
  startBackup: {
    method: 'POST',
    path: '/v1/admin/backups',
    summary: 'Pin a view of every shard as of one instant, for 30 s unless renewed',
    permission: 'backup',
    body: z.strictObject({
      max_pause_ms: integerIn(1, 5_000).default(500).describe('The longest time that each attempt may pause writes'),
      point: z
        .enum(['busy', 'idle'])
        .optional()
        .describe('Set for a restore point. With `idle`, the first attempt pauses no writes.'),
    }),
    response: cut,
  },
  backupPage: {
    method: 'GET',
    path: '/v1/admin/backups/{id}/pages',
    summary: 'Read a page of records from a pinned view',
    permission: 'backup',
    audit: 'none',
    params,
    query: z.object({
      ...view,
      only: z
        .enum(['unfinished', 'leases'])
        .optional()
        .describe('Only what the history lacks: the writes of unfinished transactions, or leases and lock queues'),
      cursor: base64url.default('').describe('From the previous page, in base64url'),
    }),
    response: binary,
    errors: VIEW_ERRORS,
    longPoll: true,
  },
  backupLookup: {
    method: 'PUT',
    path: '/v1/admin/backups/{id}/lookup',
    summary: 'Read the records of the uploaded keys from a pinned view',
    permission: 'backup',
    audit: 'none',
    params,
    query: z.object(view),
    upload: { maxBytes: 512 * 1024 },
    response: binary,
    errors: VIEW_ERRORS,
    longPoll: true,
  },
  backupChanges: {
    method: 'GET',
    path: '/v1/admin/backup-changes',
    summary: "Read a page of a shard's changes between the positions of two cuts",
    permission: 'backup',
    audit: 'none',
    query: z.object({
      shard: shardId,
      after: integerIn(0),
      through: integerIn(0),
      prefix: base64url.default('').describe('Only keys with this prefix, in base64url'),
    }),
    response: binary,
    errors: { 410: 'The history has expired or does not reach these positions; take a full backup' },
    longPoll: true,
  },
  renewBackup: {
    method: 'PUT',
    path: '/v1/admin/backups/{id}/lease',
    summary: "Keep a backup's remaining views for another 30 s",
    permission: 'backup',
    audit: 'none',
    params,
    response: lease,
  },
  releaseBackup: {
    method: 'DELETE',
    path: '/v1/admin/backups/{id}/lease',
    summary: "Release a backup's views",
    permission: 'backup',
    params,
    response: lease,
  },
  recordBackup: {
    method: 'PUT',
    path: '/v1/admin/last-backup',
    summary: 'Report a completed backup for monitoring; the cluster keeps the newest',
    permission: 'backup',
    audit: 'body',
    body: z.strictObject({
      ...lastBackup.shape,
      interval_ms: integerIn(1, MAX_POINT_INTERVAL_MS)
        .optional()
        .describe('Set for a restore point: the time until the next one'),
    }),
    response: lastBackup,
  },
  recordBackupCorruption: {
    method: 'PUT',
    path: '/v1/admin/backup-corruption',
    summary: 'Report for monitoring that the newest restore points cannot be restored',
    permission: 'backup',
    audit: 'body',
    body: z.strictObject(withdrawal.shape),
    response: withdrawal,
  },
  recordBackupReceipt: {
    method: 'PUT',
    path: '/v1/admin/backup-receipt',
    summary: 'Store or check the receipt of a restore point, which an older copy of the cluster lacks',
    permission: 'backup',
    audit: 'none',
    body: z.strictObject({ ...backupReceipt.shape, check: z.boolean().default(false).describe('Store nothing') }),
    response: backupReceipt,
    errors: { 409: 'With `check`: no receipt has this id and at least this order' },
  },
} as const satisfies Routes;

export type BackupCut = Infer<typeof cut>;
export type BackupCorruption = Infer<typeof backupCorruption>;
export type LastBackupView = Infer<typeof lastBackup>;
export type LastRestorePoint = Infer<typeof lastRestorePoint>;
