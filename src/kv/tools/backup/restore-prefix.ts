/** Writes the keys of a backup that have a prefix to a live cluster, as ordinary puts. */

import { isReserved } from '../../api/data/reserved-keys.js';
import { decodeStoredItem } from '../../api/format/backup-page.js';
import { decodeRecord } from '../../api/format/record-codec.js';
import { MAX_EXPIRES_AT_MS } from '../../api/limits/cluster-limits.js';
import type { QuorateClient } from '../../client/index.js';
import { BulkWriter } from '../import/bulk-writer.js';
import { isCheckpointKey } from '../mirror/checkpoint.js';
import type { BackupReader } from './archive/backup-reader.js';
import { BackupError } from './archive/target.js';

interface PrefixOptions {
  readonly client: QuorateClient;
  readonly prefix: Uint8Array;
  /** Write only the keys that do not exist. */
  readonly keepExisting: boolean;
  readonly monotonicMs: () => number;
  /** Receives the share of the backup that has been read, from 0 to 1. */
  readonly onProgress?: (share: number) => void;
}

/** Numbers of keys. */
interface PrefixCounts {
  readonly restored: number;
  /** Left as they are in the cluster. */
  readonly kept: number;
  /** Expired since the backup. */
  readonly expired: number;
  /** Skipped because they had a lease, if there are any. */
  readonly leased?: number;
}

export async function restorePrefix(
  backup: BackupReader,
  { client, prefix, keepExisting, monotonicMs, onProgress }: PrefixOptions,
): Promise<PrefixCounts> {
  // The local clock may be wrong. So may the backup's date, which then counts as the present, as in a full restore.
  const { time } = await client.request('GET /v1/time', {});
  const baseMs = Date.parse(time) - monotonicMs();
  const aheadMs = Math.max(0, Date.parse(backup.manifest.created) - Date.parse(time));
  const writer = new BulkWriter(client);
  let live = 0;
  let expired = 0;
  let leased = 0;
  for await (const records of backup.records(onProgress)) {
    for (const record of records) {
      const { kind, key, row } = decodeStoredItem(record);
      if (kind !== 'key' || isReserved(key) || !key.subarray(0, prefix.length).equals(prefix)) continue;
      // An old checkpoint would undo a promotion, and let the mirror overwrite this cluster again.
      if (isCheckpointKey(key)) continue;
      const { value, contentType, expiresMs, lease } = decodeRecord(row);
      // The key was to vanish with a client that may be long gone. If it is a lock, it would also break the present one.
      if (lease) {
        leased++;
        continue;
      }
      const expiresAtMs = expiresMs === 0 ? undefined : Math.min(expiresMs - aheadMs, MAX_EXPIRES_AT_MS);
      if (expiresAtMs !== undefined && expiresAtMs <= baseMs + monotonicMs()) {
        expired++;
        continue;
      }
      live++;
      await writer.add({ key, value, contentType, expiresInMs: null, expiresAtMs, ifAbsent: keepExisting });
    }
    // Queued items would keep their whole file in memory.
    await writer.flush();
  }
  if (live + expired + leased === 0) throw new BackupError('the backup has no key with this prefix');
  return { restored: writer.written, kept: live - writer.written, expired, ...(leased > 0 && { leased }) };
}
