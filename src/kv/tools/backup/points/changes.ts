/** Reads what has changed between two cuts. See "Restore points" in docs/design/backup.md. */
import { containsSlot } from '../../../../shardctrl/model/slot-ranges.ts';
import { slotOfKey } from '../../../../shardctrl/model/slots.ts';
import { LOOKUP_KEYS } from '../../../api/admin/backup.ts';
import { hasPrefix } from '../../../api/data/key-range.ts';
import { joinRecords, splitRecords } from '../../../api/format/backup-page.ts';
import { keyOfPageRecord, nameOfPageRecord, revisionOfPageRecord } from '../../../api/format/page-codec.ts';
import { decodeFrame } from '../../../api/format/page-frame.ts';
import type { BackupCut } from '../../../api/index.ts';
import { type Part, type PinnedCut, savedShard } from '../create-backup.ts';
import type { Point } from './point-file.ts';

/** A point takes several requests per shard, and a mirror sends them over a long distance. */
const CONCURRENT_SHARDS = 16;
/** Within this much history, only the last change of each key is stored. */
const WINDOW_BYTES = 8 * 1024 * 1024;

interface Change {
  readonly record: Buffer;
  readonly lacksValue: boolean;
}

/** Yields the values of all sources, and reads from a few of them at a time. */
export async function* interleave<T>(sources: AsyncIterator<T>[]): AsyncGenerator<T> {
  while (sources.length > 0) {
    const active = sources.splice(0, CONCURRENT_SHARDS);
    const results = await Promise.all(active.map((source) => source.next()));
    sources.push(...active.filter((_, i) => !results[i]!.done));
    for (const result of results) if (!result.done) yield result.value;
  }
}

/** Returns a shard whose log is shorter than at an earlier cut, as after its disks were rolled back. */
export const shardGoneBack = (cut: BackupCut, since: Point['positions']): string | undefined =>
  cut.shards.find(({ shard }) => cut.positions[shard]! < (since[shard] ?? 0))?.shard;

/** Returns the positions from which to read the changes after `cut`. */
export function positionsAfter(cut: BackupCut, since: Point['positions'] = {}): Point['positions'] {
  const positions = { ...since };
  // The position of a shard falls back to its last freeze when the shard is not sampled.
  for (const [shard, index] of Object.entries(cut.positions)) positions[shard] = Math.max(index, since[shard] ?? 0);
  return positions;
}

/**
 * Yields pages with the records and removals of users' keys since the positions of an earlier cut. A key can appear
 * several times, in any order. Its highest revision is its state at the new cut.
 * @param prefix saves reading most changes of other keys, but some may still appear
 * @throws QuorateError with `cursor_expired` if the history does not reach back to `since`
 */
export async function* changedRecords(
  pinned: PinnedCut,
  since: Point['positions'],
  prefix: Buffer = Buffer.alloc(0),
): AsyncGenerator<Buffer> {
  const { positions, shards } = pinned.cut;
  const histories = Object.keys(positions).map((shard) => history(pinned, shard, since[shard] ?? 0, prefix));
  const latest = new Map<string, Change>();
  let bytes = 0;
  for await (const page of interleave(histories)) {
    let count = 0;
    for (const record of splitRecords(page.records)) {
      const lacksValue = count++ < page.keys;
      if (lacksValue && !hasPrefix(keyOfPageRecord(record), prefix)) continue;
      const key = nameOfPageRecord(record);
      const other = latest.get(key);
      // After a move, a key's newer changes on one shard can be read before its older ones on another.
      if (other === undefined || revisionOfPageRecord(other.record) < revisionOfPageRecord(record))
        latest.set(key, { record, lacksValue });
    }
    bytes += page.records.length;
    if (bytes < WINDOW_BYTES) continue;
    yield* withValues(pinned, [...latest.values()]);
    latest.clear();
    bytes = 0;
  }
  yield* withValues(pinned, [...latest.values()]);
  // These transactions have committed before the cut, but their events follow it.
  yield* interleave(shards.map((part) => pinned.pages(part, 'unfinished')));
}

async function* history({ client, cut, signal }: PinnedCut, shard: string, after: number, prefix: Buffer) {
  const filter = prefix.length > 0 && { prefix: prefix.toString('base64url') };
  const range = { shard, after, through: cut.positions[shard]!, ...filter };
  while (range.after < range.through) {
    const page = decodeFrame(await client.admin.request('GET /v1/admin/backup-changes', range, { signal }));
    range.after = page.cursor === '' ? range.through : Number(Buffer.from(page.cursor, 'base64url').toString());
    yield page;
  }
}

/** The history has no large values. They are read from the shard that has the key at the cut, wherever it was written. */
async function* withValues(pinned: PinnedCut, changes: readonly Change[]): AsyncGenerator<Buffer> {
  yield joinRecords(changes.filter(({ lacksValue }) => !lacksValue).map(({ record }) => record));
  const keys = changes.filter(({ lacksValue }) => lacksValue).map(({ record }) => keyOfPageRecord(record));
  keys.sort(Buffer.compare);
  yield* interleave(pinned.cut.shards.map((part) => lookUp(pinned, part, keys)));
}

async function* lookUp({ client, cut, signal }: PinnedCut, part: Part, keys: readonly Buffer[]) {
  const { slots } = savedShard(part);
  const own = keys.filter((key) => containsSlot(slots, slotOfKey(key)));
  while (own.length > 0) {
    const request = { id: cut.id, shard: part.shard, node: part.node, upload: joinRecords(own.slice(0, LOOKUP_KEYS)) };
    const page = decodeFrame(await client.admin.request('PUT /v1/admin/backups/{id}/lookup', request, { signal }));
    own.splice(0, page.keys);
    yield page.records;
  }
}
