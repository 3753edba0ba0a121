/** Reads from restore points when keys changed. See "The log" in docs/design/backup.md. */
import type { KvRecord } from '../../../api/data/keys.ts';
import { decodeStoredItem, shiftExpiry } from '../../../api/format/backup-page.ts';
import { kindOfPageRecord, nameOfPageRecord, PageKind, revisionOfPageRecord } from '../../../api/format/page-codec.ts';
import { decodeRecord } from '../../../api/format/record-codec.ts';
import type { ProgressListener } from '../archive/backup-reader.ts';
import { isDamage } from '../archive/manifest.ts';
import { type NameRange, namesOf } from '../archive/name-range.ts';
import { readAhead } from '../archive/target.ts';
import { type Entry, timeText } from './catalog.ts';
import { ChangeFiles, KEY_OVERHEAD_BYTES } from './change-files.ts';
import { parseName, type StoredPoint } from './point-file.ts';
import { PointReader } from './point-reader.ts';
import { Restorability } from './restorability.ts';
import type { RestorePoints } from './restore-points.ts';

const SAMPLE_KEYS = 5;
/** For each point that is read ahead. Larger files are fetched when their turn comes. */
const PREFETCH_BYTES = 1024 * 1024;
const RECENT_BYTES = 16 * 1024 * 1024;

export type Finding =
  | { readonly event: 'changes'; readonly written: number; readonly deleted: number; readonly sample: Buffer[] }
  /** The record is null if the key did not exist. It expires at a Unix time. */
  | { readonly event: 'value'; readonly record: KvRecord | null }
  /** The changes since the previous point were not recorded. */
  | { readonly event: 'gap' }
  | { readonly event: 'corruption'; readonly problem: string };

/** `created` is the time of a point, and `previous` that of the point before it, if the target has one. */
export type LogEntry = Finding & {
  readonly created: string;
  readonly previous: string | null;
  /** Why each of the two points cannot be restored, or null. */
  readonly obstacles: { readonly point: string | null; readonly previous: string | null };
};

interface LogOptions {
  /** Leaves out the points before this Unix time. */
  readonly sinceMs: number;
  readonly onProgress?: ProgressListener;
}

interface Step {
  readonly entry: Entry;
  readonly point: StoredPoint;
  /** False for the first point, and after a gap or damage. */
  readonly isContinuous: boolean;
  /** The newest record or removal of each key of the range that the point has changed. */
  readonly changes: AsyncIterable<Buffer[]>;
}

/** Yields an entry for each point that changed keys with the prefix, oldest first. */
export function prefixLog(points: RestorePoints, prefix: Buffer, options: LogOptions): AsyncGenerator<LogEntry> {
  return walk(points, namesOf({ kind: 'prefix', bytes: prefix }), options, async ({ changes }) => {
    const counts = { written: 0, deleted: 0 };
    let names: string[] = [];
    for await (const records of changes) {
      for (const record of records) counts[kindOfPageRecord(record) === PageKind.Key ? 'written' : 'deleted']++;
      names = [...names, ...records.map(nameOfPageRecord)].sort().slice(0, SAMPLE_KEYS);
    }
    const sample = names.map((name) => Buffer.from(name, 'latin1'));
    return sample.length === 0 ? null : { event: 'changes', ...counts, sample };
  });
}

/** Yields the state of the key at the first point, and at each later point that changed it. */
export function keyLog(points: RestorePoints, key: Buffer, options: LogOptions): AsyncGenerator<LogEntry> {
  const range = namesOf({ kind: 'key', bytes: key });
  /** The revision of the last entry, or 0 for an absent key. Null while changes may have been missed. */
  let revision: number | null = null;
  let isFirst = true;
  return walk(points, range, options, async ({ entry, point, isContinuous, changes }) => {
    if (!isContinuous) revision = null;
    // Damage makes the rest of its chain unrestorable, so the whole state is available again only at the next base.
    const readsState = revision === null && entry.chain.base !== null && (isFirst || entry.previous === null);
    isFirst = false;
    let record = await onlyRecord(changes, Date.parse(point.created) - point.cluster_time_ms);
    if (record === undefined && readsState) {
      // The number of points that are done does not change meanwhile, but the command must not seem to hang.
      const onProgress = () => options.onProgress?.(0);
      const reader = await PointReader.open(points.storage, entry, points.secret, onProgress);
      record = (await onlyRecord(reader.records(onProgress, range), 0)) ?? null;
    }
    if (record === undefined || (record?.revision ?? 0) === revision) return null;
    revision = record?.revision ?? 0;
    return { event: 'value', record };
  });
}

/** Returns null for a removal, and undefined if there is no record. */
async function onlyRecord(groups: AsyncIterable<Iterable<Buffer>>, shiftMs: number) {
  for await (const [record] of groups) {
    if (record === undefined) continue;
    if (kindOfPageRecord(record) !== PageKind.Key) return null;
    const item = decodeStoredItem(record);
    shiftExpiry(item, shiftMs);
    return decodeRecord(item.row);
  }
  return undefined;
}

/**
 * Visits the points of all chains in order, and continues after gaps and damage.
 * @throws BackupError if the key is wrong or the storage fails
 */
async function* walk(
  { storage, secret, catalog }: RestorePoints,
  range: NameRange,
  { sinceMs, onProgress }: LogOptions,
  visit: (step: Step) => Promise<Finding | null>,
): AsyncGenerator<LogEntry> {
  const stored = new Map(catalog.entries.map((entry) => [entry.name, entry]));
  const positions = catalog.entries.flatMap(({ createdMs }, at) => (createdMs >= sinceMs ? at : []));
  let [done, isContinuous] = [0, false];
  // The number of points that are done does not change during a check, but the command must not seem to hang.
  const restorability = new Restorability(storage, secret, () => onProgress?.((done - 1) / positions.length));
  const fetch = async (entry: Entry) => {
    const point = await restorability.read(entry);
    const files = new ChangeFiles(storage, secret, PREFETCH_BYTES);
    files.add(entry, point, 'changes');
    await files.prefetch();
    return { point, files };
  };
  /** Each argument is a stored point, or the name of a missing one. */
  const describe = async (point: Entry | string, previous: Entry | string | undefined) => {
    const timeOf = (each: Entry | string) => timeText((typeof each === 'string' ? parseName(each)! : each).createdMs);
    const obstacleOf = (each: Entry | string) =>
      typeof each === 'string' ? `${each} is missing` : restorability.obstacleTo(each);
    const obstacles = { previous: previous ? await obstacleOf(previous) : null, point: await obstacleOf(point) };
    return { created: timeOf(point), previous: previous ? timeOf(previous) : null, obstacles };
  };
  let recent = new RecentChanges();
  for await (const fetched of readAhead(positions, (at) => fetch(catalog.entries[at]!).catch(asDamage))) {
    const at = positions[done++]!;
    const [entry, before] = [catalog.entries[at]!, catalog.entries[at - 1]];
    let previous: Entry | string | undefined = before;
    let finding: Finding | null;
    if ('point' in fetched) {
      const { point, files } = fetched;
      if (point.previous !== null && stored.has(point.previous.name)) {
        previous = stored.get(point.previous.name);
      } else if (point.previous !== null && entry.chain.base === null) {
        // Expiry deletes whole chains, so only a point with a base can outlive its predecessor.
        [previous, isContinuous] = [point.previous.name, false];
        yield { event: 'corruption', problem: `${previous} is missing`, ...(await describe(previous, before)) };
      } else if (before !== undefined) {
        yield { event: 'gap', ...(await describe(entry, before)) };
        // The points after a gap may be those of another cluster, with lower revisions.
        [recent, isContinuous] = [new RecentChanges(), false];
      }
      const changes = recent.withoutRepeats(files.latest(range));
      finding = await visit({ entry, point, isContinuous, changes }).catch(asDamage);
    } else {
      finding = fetched;
    }
    isContinuous = finding?.event !== 'corruption';
    if (isContinuous) restorability.confirmChanges(entry);
    if (finding !== null) yield { ...finding, ...(await describe(entry, previous)) };
    onProgress?.(done / positions.length);
  }
}

function asDamage(error: unknown): Finding {
  if (!isDamage(error)) throw error;
  return { event: 'corruption', problem: error.message };
}

/**
 * A change is in several consecutive points if its transaction was unfinished at a cut, or if two commands write to the
 * target. This keeps the revisions of the latest changes, so that only the first of those points reports it.
 */
class RecentChanges {
  #newer = new Map<string, number>();
  #older = new Map<string, number>();
  #newerBytes = 0;

  async *withoutRepeats(groups: AsyncIterable<Buffer[]>): AsyncGenerator<Buffer[]> {
    for await (const records of groups) yield records.filter((record) => this.#isNew(record));
  }

  #isNew(record: Buffer): boolean {
    const [name, revision] = [nameOfPageRecord(record), revisionOfPageRecord(record)];
    const known = this.#newer.get(name) ?? this.#older.get(name) ?? 0;
    if (this.#newerBytes > RECENT_BYTES) [this.#older, this.#newer, this.#newerBytes] = [this.#newer, new Map(), 0];
    this.#newer.set(name, Math.max(known, revision));
    this.#newerBytes += name.length + KEY_OVERHEAD_BYTES;
    return revision > known;
  }
}
