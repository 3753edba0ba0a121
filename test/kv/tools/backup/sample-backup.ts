/** Writes backups with given records, without a cluster. */

import { decodeStoredItem, joinRecords, RecordTally } from '../../../../src/kv/api/format/backup-page.js';
import { encodePageRecord, PageKind, type PageRecord } from '../../../../src/kv/api/format/page-codec.js';
import { encodeRecord } from '../../../../src/kv/api/format/record-codec.js';
import { BackupWriter } from '../../../../src/kv/tools/backup/archive/backup-writer.js';
import type { Manifest } from '../../../../src/kv/tools/backup/archive/manifest.js';
import type { Target } from '../../../../src/kv/tools/backup/archive/target.js';
import { ALL_SLOTS, slotOfKey } from '../../../../src/shardctrl/index.js';

export function keyRecord(name: string, expiresMs = 0): PageRecord {
  const key = Buffer.from(name);
  const fields = { slot: slotOfKey(key), contentType: 'text/x-sample', revision: 7, version: 3, expiresMs };
  return encodePageRecord(PageKind.Key, key, '', encodeRecord(key, fields, Buffer.from(`value of ${name}`)));
}

export const keyRecords = (count: number): PageRecord[] => Array.from({ length: count }, (_, i) => keyRecord(`k${i}`));

/** Writes one shard in up to ten files. `shard` overrides what the manifest says about it. */
export async function writeBackup(
  target: Target,
  records: readonly PageRecord[],
  secret: Buffer | null = null,
  shard: Partial<Manifest['shards'][number]> = {},
): Promise<Manifest> {
  const writer = await BackupWriter.open(target, secret, Math.max(2_000, 10 * records.length));
  const tally = new RecordTally();
  for (const record of records) tally.add(decodeStoredItem(record));
  await writer.part(
    's1',
    records.map((record) => joinRecords([record])),
  );
  const shards = [{ shard: 's1', slots: ALL_SLOTS, revision: 7, clock_ms: 1, ...tally.totals(), ...shard }];
  return writer.finish({
    cluster_id: 'source-cluster',
    level: 1,
    created: '2020-01-01T00:00:00Z',
    access: null,
    shards,
  });
}
