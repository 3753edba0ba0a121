/**
 * Estimates the garbage in each key range of a database. LevelDB bounds a compaction only by its upper-level input,
 * which for deletions is tiny, and frees old tables only at the end. Ranges are therefore a small part of the database.
 */

import type { LiveTable } from '../level-binding.ts';
import { SENTINEL_KEY } from '../level-range.ts';

const RANGE_BYTES = 16 * 1024 * 1024;
/** The limits of a long range: in bytes, as a share of the database, and as a share of the free disk space. */
const LONG_RANGE = { bytes: 256 * 1024 * 1024, share: 1 / 16, freeShare: 1 / 8 };
/** Smaller ranges count as this large, so that a little garbage does not cause a compaction. */
const MIN_RANGE: Amount = { bytes: 4 * 1024 * 1024, rows: 16_384 };

interface Amount {
  readonly bytes: number;
  readonly rows: number;
}

export interface GarbageSample extends Amount {
  readonly key: Buffer;
  readonly isGarbage: boolean;
}

export interface SurveyedRange {
  readonly firstKey: Buffer;
  readonly lastKey: Buffer;
  readonly liveBytes: number;
  /** The share of garbage among the bytes, which cost space, or the rows, which cost scan time, if that is higher. */
  readonly garbageShare: number;
}

/**
 * Returns the size of the ranges for compacting most of a database. Each range also rewrites about 20 MiB around it on
 * every level, so with short ranges a database of five levels would be written ten times over.
 */
export function longRangeBytes(tables: readonly LiveTable[], freeBytes: number): number {
  const { bytes, share, freeShare } = LONG_RANGE;
  const totalBytes = tables.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
  return Math.max(RANGE_BYTES, Math.min(bytes, share * totalBytes, freeShare * freeBytes));
}

/** Yields ranges that cover all keys. Samples each table when the first range that it overlaps is requested. */
export async function* surveyRanges(
  tables: readonly LiveTable[],
  sample: (table: LiveTable) => Promise<GarbageSample[]>,
  rangeBytes = RANGE_BYTES,
): AsyncGenerator<SurveyedRange> {
  const unsampled = [...tables].sort((a, b) => b.firstKey.compare(a.firstKey));
  let samples: GarbageSample[] = [];
  let firstKey: Buffer = Buffer.alloc(0);
  for (const lastKey of rangeEnds(tables, rangeBytes)) {
    while (unsampled.length > 0 && unsampled.at(-1)!.firstKey.compare(lastKey) <= 0) {
      samples.push(...(await sample(unsampled.pop()!)));
    }
    const inside = samples.filter(({ key }) => key.compare(lastKey) <= 0);
    samples = samples.filter(({ key }) => key.compare(lastKey) > 0);
    const garbage = inside.filter(({ isGarbage }) => isGarbage);
    const share = (unit: keyof Amount) => total(garbage, unit) / Math.max(MIN_RANGE[unit], total(inside, unit));
    const liveBytes = total(inside, 'bytes') - total(garbage, 'bytes');
    yield { firstKey, lastKey, liveBytes, garbageShare: Math.max(share('bytes'), share('rows')) };
    firstKey = lastKey;
  }
}

const total = (amounts: readonly Amount[], unit: keyof Amount): number =>
  amounts.reduce((sum, amount) => sum + amount[unit], 0);

function* rangeEnds(tables: readonly LiveTable[], rangeBytes: number): Generator<Buffer> {
  let bytes = 0;
  for (const { sizeBytes, lastKey } of [...tables].sort((a, b) => a.lastKey.compare(b.lastKey))) {
    bytes += sizeBytes;
    if (bytes < rangeBytes) continue;
    yield lastKey;
    bytes = 0;
  }
  yield SENTINEL_KEY;
}
