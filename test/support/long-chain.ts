/** Writes the files that a continuous backup would write over hours, without a cluster and without waiting. */
import { randomBytes } from 'node:crypto';
import { gzipSync } from 'node:zlib';
import { decodeStoredItem, joinRecords, RecordTally } from '../../src/kv/api/format/backup-page.ts';
import { BackupWriter } from '../../src/kv/tools/backup/archive/backup-writer.ts';
import { folderOf, readAhead, type Target } from '../../src/kv/tools/backup/archive/target.ts';
import { baseFolder, encodePoint, type Point, pointFolder } from '../../src/kv/tools/backup/points/point-file.ts';
import { ALL_SLOTS } from '../../src/shardctrl/index.ts';
import { keyRecord } from '../kv/tools/backup/sample-backup.ts';

const INTERVAL_MS = 10_000;
/** A prime, so that the changes are scattered, and reach every key before they repeat. */
const STRIDE = 7_919;

export const chainKey = (index: number): string => `k${String(index).padStart(15, '0')}`;

interface Shape {
  readonly keys: number;
  /** After the point of the base. */
  readonly points: number;
  /** The keys that each point overwrites. */
  readonly changes: number;
  readonly valueBytes?: number;
}

/** The chain ends now. Resolves to the time of each point, of which the first is the base's. */
export async function writeLongChain(storage: Target, { keys, points, changes, valueBytes = 100 }: Shape) {
  const startMs = Date.now() - points * INTERVAL_MS;
  const cuts = Array.from({ length: points + 1 }, (_, i) => {
    const order = startMs + i * INTERVAL_MS;
    const times = { order, cluster_time_ms: order, created: new Date(order).toISOString() };
    return {
      id: i.toString(16).padStart(16, '0'),
      cluster_id: 'source',
      level: 2,
      generation: 0,
      revision: i + 1,
      ...times,
    };
  });
  const recordOf = (index: number, revision: number) => {
    const value = Buffer.from(randomBytes(valueBytes).toString('base64url').slice(0, valueBytes));
    return keyRecord(chainKey(index), 0, { revision, value, contentType: 'application/octet-stream' });
  };
  const writerOf = (path: string, id: string) =>
    new BackupWriter(folderOf(storage, path), null, { id, gzip: (plain) => gzipSync(plain, { level: 1 }) });

  const tally = new RecordTally();
  function* basePages() {
    for (let i = 0; i < keys; i++) {
      const record = recordOf(i, 1);
      tally.add(decodeStoredItem(record));
      yield joinRecords([record]);
    }
  }
  const first = cuts[0]!;
  const base = writerOf(baseFolder(first), first.id);
  await base.part('s1', basePages());
  const shard = { shard: 's1', slots: ALL_SLOTS, revision: 1, clock_ms: startMs, ...tally.totals() };
  await base.finish({ ...first, access: null, shards: [shard] });

  async function withFiles(cut: typeof first) {
    const writer = writerOf(pointFolder(cut.order), cut.id);
    const indexes = Array.from({ length: changes }, (_, i) => (((cut.revision - 2) * changes + i) * STRIDE) % keys);
    if (cut !== first) await writer.part('changes', [joinRecords(indexes.map((i) => recordOf(i, cut.revision)))]);
    return { ...cut, files: await writer.files() };
  }
  const common = { interval_ms: INTERVAL_MS, had_base: true, is_late: false, positions: {}, keys, bytes: shard.bytes };
  const encoded: ReturnType<typeof encodePoint>[] = [];
  for await (const cut of readAhead(cuts, withFiles)) {
    const last = encoded.at(-1)?.stored;
    const previous: Point['previous'] = last ? { name: last.name, sha256: last.sha256 } : null;
    encoded.push(encodePoint({ ...cut, ...common, previous }, null));
  }
  for await (const _ of readAhead(encoded, ({ stored, bytes }) =>
    storage.put(pointFolder(stored.order) + stored.name, bytes),
  ));
  return cuts.map(({ created }) => created);
}
