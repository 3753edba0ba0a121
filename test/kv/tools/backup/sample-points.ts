/** Writes restore points with given changes, without a cluster. Point `n` has the Unix time of `n` seconds. */
import { decodeStoredItem, joinRecords, RecordTally } from '../../../../src/kv/api/format/backup-page.ts';
import type { PageRecord } from '../../../../src/kv/api/format/page-codec.ts';
import { BackupWriter } from '../../../../src/kv/tools/backup/archive/backup-writer.ts';
import type { Manifest } from '../../../../src/kv/tools/backup/archive/manifest.ts';
import { folderOf, type Storage } from '../../../../src/kv/tools/backup/archive/target.ts';
import {
  baseFolder,
  encodePoint,
  pointFolder,
  type StoredPoint,
} from '../../../../src/kv/tools/backup/points/point-file.ts';
import { RestorePoints } from '../../../../src/kv/tools/backup/points/restore-points.ts';
import { ALL_SLOTS } from '../../../../src/shardctrl/index.ts';
import { MemoryTarget } from './memory-target.ts';

export interface SamplePoint {
  readonly changes?: readonly PageRecord[];
  readonly leases?: readonly PageRecord[];
  /** The records of the point's base, if it has one. */
  readonly base?: readonly PageRecord[];
  /** The number of the previous point, or null after a gap. Default: the point before. */
  readonly after?: number | null;
  readonly access?: Manifest['access'];
  readonly cluster?: string;
  readonly damage?: 'corrupt' | 'missing';
}

export async function samplePoints(
  samples: readonly SamplePoint[],
  storage: Storage = new MemoryTarget(),
): Promise<RestorePoints> {
  const points: StoredPoint[] = [];
  let lastAccess: Manifest['access'] = null;
  for (const [
    i,
    { changes = [], leases = [], base, after = i - 1, access, cluster = 'a', damage },
  ] of samples.entries()) {
    const [id, order] = [String(i).padStart(16, '0'), 1_000 * i];
    const cut = {
      id,
      order,
      cluster_id: cluster,
      level: 2,
      generation: 0,
      created: new Date(order).toISOString(),
      cluster_time_ms: order,
    };
    const write = async (path: string, part: string, records: readonly PageRecord[]) => {
      const writer = new BackupWriter(folderOf(storage, path), null, { id, fileBytes: 1 });
      await writer.part(
        part,
        records.map((record) => joinRecords([record])),
      );
      return writer;
    };
    if (access !== undefined) lastAccess = access;
    if (base !== undefined) {
      const tally = new RecordTally();
      for (const record of base) tally.add(decodeStoredItem(record));
      const shards = [{ shard: 's1', slots: ALL_SLOTS, revision: 1, clock_ms: 0, ...tally.totals() }];
      await (await write(baseFolder(cut), 's1', base)).finish({ ...cut, access: lastAccess, shards });
    }
    const previous = points[after ?? -1];
    const point = {
      ...{ ...cut, interval_ms: 1_000, had_base: true, is_late: false, positions: {}, keys: 0, bytes: 0, revision: 1 },
      ...(access !== undefined && { access }),
      previous: previous ? { name: previous.name, sha256: previous.sha256 } : null,
      files: [
        ...(await (await write(pointFolder(order), 'changes', changes)).files()),
        ...(await (await write(pointFolder(order), 'leases', leases)).files()),
      ],
    };
    const { stored, bytes } = encodePoint(point, null);
    points.push(stored);
    if (damage !== 'missing') await storage.put(pointFolder(order) + stored.name, damage ? bytes.subarray(9) : bytes);
  }
  return (await RestorePoints.find(storage, null))!;
}
