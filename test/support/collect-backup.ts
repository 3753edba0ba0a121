/** Takes a backup of a simulated cluster into memory. The real writer compresses on threads, outside simulated time. */
import { deepStrictEqual, ok } from 'node:assert';
import { decodeStoredItem, RecordTally, splitRecords } from '../../src/kv/api/format/backup-page.ts';
import { encodeKeyRecord, type PageRecord } from '../../src/kv/api/format/page-codec.ts';
import { decodeRecord } from '../../src/kv/api/format/record-codec.ts';
import type { KvRecord } from '../../src/kv/storage/store/index.ts';
import type { Manifest } from '../../src/kv/tools/backup/archive/manifest.ts';
import { type CreateOptions, createBackup, type Writer } from '../../src/kv/tools/backup/create-backup.ts';
import type { SimScheduler } from './clock.ts';
import { clientClock } from './sim-http.ts';

export interface CollectedBackup {
  readonly manifest: Manifest;
  readonly records: ReadonlyMap<string, KvRecord>;
  /** The same keys, as a backup stores them. */
  readonly pages: readonly PageRecord[];
}

export interface CollectOptions extends Omit<CreateOptions, 'clock' | 'openWriter' | 'access'> {
  /** Awaited before each shard is read. */
  readonly beforePart?: () => unknown;
}

/** Rejects with an `AssertionError` if a key appears twice or a shard's records differ from its totals. */
export async function collectBackup(scheduler: SimScheduler, options: CollectOptions): Promise<CollectedBackup> {
  let records = new Map<string, KvRecord>();
  let pages: PageRecord[] = [];
  const openWriter = async (): Promise<Writer> => {
    records = new Map();
    pages = [];
    return collector(records, pages, options);
  };
  const manifest = await createBackup({ ...options, clock: clientClock(scheduler), openWriter, access: null });
  return { manifest, records, pages };
}

function collector(records: Map<string, KvRecord>, encoded: PageRecord[], { beforePart }: CollectOptions): Writer {
  const tallies = new Map<string, RecordTally>();
  return {
    async part(shard, pages) {
      const tally = new RecordTally();
      tallies.set(shard, tally);
      await beforePart?.();
      for await (const page of pages) {
        for (const item of [...splitRecords(Buffer.from(page))].map(decodeStoredItem)) {
          tally.add(item);
          if (item.kind !== 'key') continue;
          ok(!records.has(String(item.key)), `${item.key} appears twice`);
          records.set(String(item.key), decodeRecord(item.row));
          encoded.push(encodeKeyRecord(item.key, item.row));
        }
      }
    },
    async finish(contents) {
      for (const { shard, keys, bytes, digest } of contents.shards) {
        const found = tallies.get(shard)!.totals();
        deepStrictEqual([shard, found.keys, found.bytes, found.digest], [shard, keys, bytes, digest]);
      }
      return { ...contents, id: '', files: [] };
    },
    abort: async () => {},
  };
}
