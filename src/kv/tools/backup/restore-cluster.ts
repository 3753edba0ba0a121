/** The client's side of a restore into an empty cluster. */

import { MAX_ANCESTORS } from '../../api/admin/restore.ts';
import { joinRecords } from '../../api/format/backup-page.ts';
import { keyOfPageRecord, rowOfPageRecord } from '../../api/format/page-codec.ts';
import { decodeRecord } from '../../api/format/record-codec.ts';
import type { AccessChanges, RestoreView } from '../../api/index.ts';
import { quotedKey } from '../../api/text/key-json.ts';
import type { QuorateClient } from '../../client/index.ts';
import { readClusterTime } from '../cluster-time.ts';
import { DestinationLimits } from '../destination-limits.ts';
import type { Restorable } from './archive/backup-reader.ts';
import { dependsOnLease } from './archive/leased-records.ts';
import { USERS_KEYS } from './archive/name-range.ts';
import { BackupError } from './archive/target.ts';
import { applySettings, type SettingChange } from './cluster-settings.ts';

const PAGE_BYTES = 512 * 1024;
/** A node checks and applies a page without yielding, and that time depends on the number of records. */
const PAGE_RECORDS = 2_048;
const PAGES_IN_FLIGHT = 4;
/** Outlasts an election or a stalled disk, because a failure means sending every page again. */
const PAGE_TIMEOUT_MS = 60_000;

export interface RestoreOptions {
  readonly client: QuorateClient;
  /** Calls `fetch` repeatedly, and returns the first restore that `isDone`. */
  readonly poll: (options: {
    readonly initial: RestoreView;
    readonly fetch: () => Promise<RestoreView>;
    readonly isDone: (restore: RestoreView) => boolean;
  }) => Promise<RestoreView>;
  /** Receives the share of the backup that has been read, from 0 to 1. */
  readonly onProgress?: (share: number) => void;
  readonly pageBytes?: number;
  /** The roles and tokens to add, or null for none. Default: those of the backup. */
  readonly access?: Restorable['manifest']['access'];
  /** The settings to apply, from `planSettings`. */
  readonly settings?: readonly SettingChange[] | null;
}

interface Restored extends RestoreView {
  /** Null if no roles and tokens were restored. */
  readonly access: AccessChanges | null;
}

/** The number of keys that a restore of a verified backup loads. */
export const restorableKeys = ({ manifest, leased }: Restorable): number =>
  manifest.shards.reduce((sum, { keys }) => sum + keys, 0) - leased.records;

/**
 * Checks a verified backup against the cluster's limits. The cluster would load any record, but a
 * value above its limit could not be updated afterwards.
 * @throws Error that names the keys and the setting, or a log for which the cluster's feature level is too low
 */
export async function checkLimits(backup: Restorable, client: QuorateClient): Promise<void> {
  const limits = await DestinationLimits.read(client);
  if (limits.protectsLogs && !limits.mayReject(backup.largestValueBytes)) return;
  const nowMs = Math.max(await readClusterTime(client), Date.parse(backup.manifest.created));
  for await (const records of backup.records(undefined, USERS_KEYS)) {
    for (const record of records) {
      const { value, expiresMs, lease, stamp } = decodeRecord(rowOfPageRecord(record));
      if (stamp !== undefined && !limits.protectsLogs) {
        const problem = `the key ${quotedKey(keyOfPageRecord(record))} belongs to a log of feature level 6`;
        throw new Error(`${problem}; upgrade the cluster and run 'quorate upgrade finalize'; nothing was changed`);
      }
      if (lease === undefined && (expiresMs === 0 || expiresMs > nowMs))
        limits.observe({ key: keyOfPageRecord(record), value });
    }
  }
  limits.throwIfExceeded();
}

/**
 * Restores a backup that has been verified, or completes its interrupted restore. Leases are left out with their keys
 * and locks, because any of them may have ended after the backup.
 */
export async function restoreCluster(backup: Restorable, options: RestoreOptions): Promise<Restored> {
  await checkLimits(backup, options.client);
  // Roles and tokens that the cluster rejects must fail the restore before it closes the cluster.
  await importAccess(backup, options, true);
  let restore = await settle(await begin(backup, options), options);
  if (restore.phase === 'loading' && restore.keys !== restorableKeys(backup))
    throw new BackupError("an older version began this restore, with leases; run 'quorate restore --abort' first");
  if (restore.phase === 'loading') await upload(backup, restore.id, options);
  const access = restore.phase === 'aborted' ? null : await importAccess(backup, options, false);
  // Once the cluster is open, running the command again could no longer complete the settings.
  if (restore.phase === 'loading') {
    await applySettings(options.client, options.settings ?? []);
    const committed = await options.client.admin.request('PUT /v1/admin/restore/{id}/commit', { id: restore.id });
    restore = await settle(committed, options);
  }
  if (restore.phase !== 'done') throw new BackupError(`the restore was aborted: ${restore.reason}`);
  return { ...restore, access };
}

async function importAccess(
  { manifest }: Restorable,
  { client, access = manifest.access }: RestoreOptions,
  dryRun: boolean,
) {
  if (access === null) return null;
  const body = { ...access, keep_used_roles: true, dry_run: dryRun };
  return (await client.admin.request('PUT /v1/admin/access', body)).changes;
}

/** Aborts the unfinished restore, and waits until the cluster is empty and open again. */
export async function abortRestore(options: RestoreOptions): Promise<RestoreView> {
  const restore = await latest(options);
  if (restore === null || restore.phase === 'done') throw new BackupError('no restore is in progress');
  return settle(await options.client.admin.request('DELETE /v1/admin/restore/{id}', { id: restore.id }), options);
}

const latest = async ({ client }: RestoreOptions): Promise<RestoreView | null> =>
  (await client.admin.request('GET /v1/admin/restore', {})).restore;

async function begin(backup: Restorable, options: RestoreOptions): Promise<RestoreView> {
  const { id, cluster_id: clusterId, ancestors = [], created, shards } = backup.manifest;
  const previous = await latest(options);
  if (previous?.phase === 'opening' && previous.backup === id) return previous;
  if (previous?.phase === 'aborting') await settle(previous, options);
  return options.client.admin.request('PUT /v1/admin/restore', {
    after: previous?.id ?? null,
    backup: id,
    keys: restorableKeys(backup),
    revision: Math.max(...shards.map(({ revision }) => revision)),
    clock_ms: Date.parse(created),
    ancestors: [...new Set([clusterId, ...ancestors])].slice(0, MAX_ANCESTORS),
  });
}

/** Waits for the end of the phases that the cluster runs by itself. */
function settle(initial: RestoreView, options: RestoreOptions): Promise<RestoreView> {
  return options.poll({
    initial,
    async fetch() {
      const restore = await latest(options);
      if (restore?.id !== initial.id) throw new BackupError(`restore ${initial.id} was replaced by another one`);
      return restore;
    },
    isDone: ({ phase }) => phase === 'loading' || phase === 'done' || phase === 'aborted',
  });
}

async function upload(backup: Restorable, id: string, options: RestoreOptions): Promise<void> {
  const { client, onProgress, pageBytes = PAGE_BYTES } = options;
  // The senders share one iterator, so the first failure ends them all.
  const pages = pagesOf(backup.records(onProgress), pageBytes);
  const send = async (): Promise<void> => {
    for await (const upload of pages) {
      await client.admin.request('PUT /v1/admin/restore/{id}/records', { id, upload }, { timeoutMs: PAGE_TIMEOUT_MS });
    }
  };
  await Promise.all(Array.from({ length: PAGES_IN_FLIGHT }, send));
}

async function* pagesOf(files: AsyncIterable<Iterable<Buffer>>, pageBytes: number): AsyncGenerator<Buffer> {
  const pending: Buffer[] = [];
  let bytes = 0;
  for await (const records of files) {
    for (const record of records) {
      if (dependsOnLease(record)) continue;
      // A page may have one record from each of many files, which would all stay in memory without the copy.
      pending.push(Buffer.from(record));
      bytes += record.length;
      if (bytes < pageBytes && pending.length < PAGE_RECORDS) continue;
      yield joinRecords(pending.splice(0));
      bytes = 0;
    }
  }
  if (bytes > 0) yield joinRecords(pending);
}
