/** Reads what has changed between two cuts. See "Restore points" in docs/design/backup.md. */
import { containsSlot } from '../../../../shardctrl/model/slot-ranges.js';
import { slotOfKey } from '../../../../shardctrl/model/slots.js';
import { LOOKUP_KEYS } from '../../../api/admin/backup.js';
import { joinRecords, splitRecords } from '../../../api/format/backup-page.js';
import { keyOfPageRecord, nameOfPageRecord, revisionOfPageRecord } from '../../../api/format/page-codec.js';
import { decodeFrame } from '../../../api/format/page-frame.js';
import { type Part, type PinnedCut, savedShard } from '../create-backup.js';
import type { Point } from './point-file.js';

const CONCURRENT_SHARDS = 4;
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

/**
 * Yields pages with the records and removals of users' keys since the positions of an earlier cut. A key can appear
 * several times, in any order. Its highest revision is its state at the new cut.
 * @throws QuorateError with `cursor_expired` if the history does not reach back to `since`
 */
export async function* changedRecords(pinned: PinnedCut, since: Point['positions']): AsyncGenerator<Buffer> {
  const { positions, shards } = pinned.cut;
  const histories = Object.keys(positions).map((shard) => history(pinned, shard, since[shard] ?? 0));
  const latest = new Map<string, Change>();
  let bytes = 0;
  for await (const page of interleave(histories)) {
    let count = 0;
    for (const record of splitRecords(page.records)) {
      const lacksValue = count++ < page.keys;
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

async function* history({ client, cut, signal }: PinnedCut, shard: string, after: number) {
  const range = { shard, after, through: cut.positions[shard]! };
  while (range.after < range.through) {
    const page = decodeFrame(await client.request('GET /v1/admin/backup-changes', range, { signal }));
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
    const page = decodeFrame(await client.request('PUT /v1/admin/backups/{id}/lookup', request, { signal }));
    own.splice(0, page.keys);
    yield page.records;
  }
}
