/** Writes backups with given records, without a cluster. */

import { decodeStoredItem, joinRecords, RecordTally } from '../../../../src/kv/api/format/backup-page.ts';
import {
  encodeIdempotency,
  idempotencyId,
  type RecordedResult,
} from '../../../../src/kv/api/format/idempotency-codec.ts';
import { encodePageRecord, PageKind, type PageRecord } from '../../../../src/kv/api/format/page-codec.ts';
import { encodeRecord } from '../../../../src/kv/api/format/record-codec.ts';
import { BackupWriter } from '../../../../src/kv/tools/backup/archive/backup-writer.ts';
import type { Manifest } from '../../../../src/kv/tools/backup/archive/manifest.ts';
import type { Target } from '../../../../src/kv/tools/backup/archive/target.ts';
import { ALL_SLOTS, slotOfKey } from '../../../../src/shardctrl/index.ts';

interface Overrides {
  readonly contentType?: string;
  readonly revision?: number;
  readonly version?: number;
  readonly slot?: number;
  readonly lease?: string;
  readonly value?: Buffer;
}

export function keyRecord(name: string | Buffer, expiresMs = 0, { value, ...overrides }: Overrides = {}): PageRecord {
  const key = Buffer.from(name);
  const fields = {
    slot: slotOfKey(key),
    contentType: 'text/x-sample',
    revision: 7,
    version: 3,
    expiresMs,
    ...overrides,
  };
  return encodePageRecord(PageKind.Key, key, '', encodeRecord(key, fields, value ?? Buffer.from(`value of ${name}`)));
}

/** @param result may be one that no request has */
export function idempotencyRecord(name: string, token: string, expiresMs: number, result: object): PageRecord {
  const key = Buffer.from(name);
  const slot = slotOfKey(key);
  const id = idempotencyId(slot, key, token);
  const row = encodeIdempotency(id, slot, Buffer.alloc(16, 1), expiresMs, result as RecordedResult);
  return encodePageRecord(PageKind.Idempotency, key, token, row);
}

export const keyRecords = (count: number): PageRecord[] => Array.from({ length: count }, (_, i) => keyRecord(`k${i}`));

/** Writes one shard in up to ten files. `shard` overrides what the manifest says about it. */
export async function writeBackup(
  target: Target,
  records: readonly PageRecord[],
  secret: Buffer | null = null,
  shard: Partial<Manifest['shards'][number]> = {},
  access: Manifest['access'] = null,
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
    access,
    shards,
  });
}
