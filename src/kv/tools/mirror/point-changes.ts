/** Turns the difference between two cuts of the source into the changes of a mirror. */
import { crc32c } from 'node:zlib';
import { hasPrefix } from '../../api/data/key-range.ts';
import { isMirrorKey } from '../../api/data/mirror-keys.ts';
import { splitRecords } from '../../api/format/backup-page.ts';
import { formatStamp } from '../../api/format/log-stamp.ts';
import {
  decodePageRecord,
  keyOfPageRecord,
  nameOfPageRecord,
  revisionOfPageRecord,
} from '../../api/format/page-codec.ts';
import { decodeRecord } from '../../api/format/record-codec.ts';
import type { PinnedCut } from '../backup/create-backup.ts';
import { changedRecords } from '../backup/points/changes.ts';
import type { Change } from './change-set.ts';
import { fromSource } from './error-origin.ts';
import type { MirroredLogs } from './mirrored-logs.ts';

/** The memory for the revisions of a point's keys, and an estimate of what each takes besides its name. */
const MAX_INDEX_BYTES = 128 * 1024 * 1024;
const ENTRY_BYTES = 80;
const HASHES = 2 ** 32;

/**
 * Yields records so that the last one of each key has its highest revision. If the keys exceed `maxBytes`, it leaves half
 * of them, by hash, to a later call of `read`, whose records then replace those already yielded.
 */
export async function* newestLast(
  read: () => AsyncIterable<Buffer>,
  maxBytes = MAX_INDEX_BYTES,
): AsyncGenerator<Buffer> {
  for (let start = 0; start < HASHES;) {
    const revisions = new Map<string, number>();
    let end = HASHES;
    let bytes = 0;
    for await (const record of read()) {
      const hash = crc32c(keyOfPageRecord(record));
      const [name, revision] = [nameOfPageRecord(record), revisionOfPageRecord(record)];
      if (hash < start || hash >= end || revision <= (revisions.get(name) ?? 0)) continue;
      if (!revisions.has(name)) bytes += name.length + ENTRY_BYTES;
      revisions.set(name, revision);
      yield record;
      if (bytes <= maxBytes || end - start === 1) continue;
      end -= Math.floor((end - start) / 2);
      for (const other of revisions.keys()) {
        if (crc32c(Buffer.from(other, 'latin1')) >= end && revisions.delete(other)) bytes -= other.length + ENTRY_BYTES;
      }
    }
    start = end;
  }
}

interface PointOptions {
  readonly prefix: Buffer;
  /** The positions of the previous point. */
  readonly since: Record<string, number>;
  /** The Unix time of the cut by the destination's clock. */
  readonly cutMs: number;
  readonly onLeased: () => void;
  readonly logs: MirroredLogs;
}

/**
 * Yields the changes that, applied in order, lead from the previous point to the cut.
 * @throws QuorateError `cursor_expired` if the history does not reach back that far, or `not_found` if a view is lost
 */
export async function* pointChanges(
  pinned: PinnedCut,
  { prefix, since, cutMs, onLeased, logs }: PointOptions,
): AsyncGenerator<Change> {
  async function* read() {
    try {
      for await (const page of changedRecords(pinned, since, prefix)) {
        for (const record of splitRecords(page)) {
          const key = keyOfPageRecord(record);
          if (hasPrefix(key, prefix) && !isMirrorKey(key)) yield record;
        }
      }
    } catch (error) {
      fromSource(error);
    }
  }
  for await (const record of newestLast(read)) {
    // A view into the page would keep all of it in memory.
    const item = decodePageRecord(Buffer.from(record));
    const stored = item.kind === 'key' ? decodeRecord(item.row) : null;
    if (stored?.lease) onLeased();
    // A key with a lease counts as absent. Without the lease it would be permanent, and with a TTL it would expire while
    // the original lives, because renewals are not in the history.
    if (stored === null || stored.lease) yield* logs.changesFor({ key: item.key, value: null });
    else {
      const { value, contentType, expiresMs, stamp, revision } = stored;
      const remainingMs = expiresMs - pinned.cut.cluster_time_ms;
      const fields = {
        contentType,
        expiresAtMs: expiresMs && cutMs + remainingMs,
        logStamp: stamp && formatStamp(stamp),
      };
      if (expiresMs !== 0 && remainingMs <= 0) yield* logs.changesFor({ key: item.key, value: null });
      else yield* logs.changesFor({ key: item.key, value, ...fields }, String(revision));
    }
  }
}
