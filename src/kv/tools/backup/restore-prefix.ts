/** Writes the keys of a backup that have a prefix to a live cluster, as ordinary puts. */

import { isMirrorKey } from '../../api/data/mirror-keys.js';
import { isReserved } from '../../api/data/reserved-keys.js';
import { decodeStoredItem } from '../../api/format/backup-page.js';
import { decodeRecord } from '../../api/format/record-codec.js';
import { MAX_EXPIRES_AT_MS } from '../../api/limits/cluster-limits.js';
import type { QuorateClient } from '../../client/index.js';
import { BulkWriter, type Item } from '../import/bulk-writer.js';
import type { Restorable } from './archive/backup-reader.js';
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

const SAMPLE_KEYS = 10;
/** Small, because a read returns the key's present value, which may be large. */
const PREVIEW_WINDOW = 128;

/** Takes the place of the writer in a dry run: counts and samples the keys that would be created or overwritten. */
export class Preview {
  readonly create = { count: 0, sample: [] as Buffer[] };
  readonly overwrite = { count: 0, sample: [] as Buffer[] };
  readonly #client: QuorateClient;
  readonly #window: Item[] = [];

  constructor(client: QuorateClient) {
    this.#client = client;
  }

  get written(): number {
    return this.create.count + this.overwrite.count;
  }

  async add(item: Item): Promise<void> {
    if (this.#window.push(item) === PREVIEW_WINDOW) await this.flush();
  }

  async flush(): Promise<void> {
    const items = this.#window.splice(0);
    const results = await this.#client.batch(items.map(({ key }) => ({ op: 'get', key })));
    for (const [i, result] of results.entries()) {
      if (result.status === 'rejected') throw result.reason;
      if (result.value !== null && items[i]!.ifAbsent) continue;
      const keys = result.value === null ? this.create : this.overwrite;
      if (keys.count++ < SAMPLE_KEYS) keys.sample.push(Buffer.from(items[i]!.key));
    }
  }
}

export async function restorePrefix(
  backup: Restorable,
  { client, prefix, keepExisting, monotonicMs, onProgress }: PrefixOptions,
  writer: BulkWriter | Preview = new BulkWriter(client),
): Promise<PrefixCounts> {
  // The local clock may be wrong. So may the backup's date, which then counts as the present, as in a full restore.
  const { time } = await client.request('GET /v1/time', {});
  const baseMs = Date.parse(time) - monotonicMs();
  const aheadMs = Math.max(0, Date.parse(backup.manifest.created) - Date.parse(time));
  let live = 0;
  let expired = 0;
  let leased = 0;
  for await (const records of backup.records(onProgress)) {
    for (const record of records) {
      const { kind, key, row } = decodeStoredItem(record);
      if (kind !== 'key' || isReserved(key) || !key.subarray(0, prefix.length).equals(prefix)) continue;
      // An old checkpoint would undo a promotion, and let the mirror overwrite this cluster again.
      if (isMirrorKey(key)) continue;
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
  if (live + expired + leased === 0)
    throw new BackupError(`the backup has no key with this prefix as of ${backup.manifest.created}`);
  return { restored: writer.written, kept: live - writer.written, expired, ...(leased > 0 && { leased }) };
}
