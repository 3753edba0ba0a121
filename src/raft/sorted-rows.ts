/** Reads ranges from rows in memory, alone or on top of an engine. */
import { asBuffer, compareBytes } from './byte-reader.ts';
import type { EngineOp, EngineRange, EngineRow, EngineSnapshot } from './ports.ts';

export interface Row {
  readonly key: Buffer;
  /** Null if the row is deleted. */
  readonly value: Buffer | null;
}

/** Returns a row's key as a string, for use in maps. Such strings compare in byte order. */
export const nameOf = (key: Uint8Array): string => asBuffer(key).toString('latin1');

/** True if `rows`, as read for `range`, are within its limits, so that the range has no further rows. */
export const isLastPage = (
  rows: readonly EngineRow[],
  { limit = Infinity, maxBytes = Infinity }: EngineRange,
): boolean =>
  rows.length === 0 ||
  (rows.length < limit && rows.reduce((sum, { key, value }) => sum + key.length + value.length, 0) < maxBytes);

/** Counts the leading items for which `isBefore` holds, by binary search. It must not hold for any later item. */
export function countWhile<T>(sorted: readonly T[], isBefore: (item: T) => boolean): number {
  let [low, high] = [0, sorted.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (isBefore(sorted[middle]!)) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** The position of the first of the sorted rows whose key is at least `key`. */
export const firstAtLeast = (rows: readonly Row[], key: Uint8Array): number =>
  countWhile(rows, (row) => compareBytes(row.key, key) < 0);

/** Returns the rows that are not deleted, up to the limits of the range. */
export function takeRange(rows: Iterable<Row>, { limit = Infinity, maxBytes = Infinity }: EngineRange): EngineRow[] {
  const taken: EngineRow[] = [];
  if (limit <= 0) return taken;
  let bytes = 0;
  for (const { key, value } of rows) {
    if (value === null) continue;
    bytes += key.length + value.length;
    if (taken.push({ key, value }) >= limit || bytes >= maxBytes) break;
  }
  return taken;
}

/** Merges sorted rows with the sorted changes that replace some of them. */
function merge(rows: readonly Row[], changes: readonly Row[]): Row[] {
  const merged: Row[] = [];
  let next = 0;
  for (const row of rows) {
    let order = -1;
    while (order < 0 && next < changes.length) {
      order = compareBytes(changes[next]!.key, row.key);
      if (order <= 0) merged.push(changes[next++]!);
    }
    if (order !== 0) merged.push(row);
  }
  return merged.concat(changes.slice(next));
}

/** Reads a range of `base` as if the sorted `changes` had been written to it. */
export async function rangeWith(
  changes: readonly Row[],
  base: (range: EngineRange) => Promise<EngineRow[]>,
  range: EngineRange,
): Promise<EngineRow[]> {
  const rows: EngineRow[] = [];
  let { gte, lt, limit = Infinity, maxBytes = Infinity } = range;
  // Merging a change needs the keys around it.
  const isCount = range.isCount === true && firstAtLeast(changes, gte) === firstAtLeast(changes, lt);
  while (limit > 0) {
    const page = await base({ ...range, gte, lt, isCount });
    // The page may have stopped at a limit, so later changes must wait for the rows that precede them.
    const last = isLastPage(page, range) ? undefined : page.at(-1)!.key;
    const [from, to] = range.reverse ? [last ?? gte, lt] : [gte, last ? Buffer.concat([last, Buffer.of(0)]) : lt];
    const changed = changes.slice(firstAtLeast(changes, from), firstAtLeast(changes, to));
    if (changed.length === 0 && rows.length === 0) return page;
    const merged = merge(range.reverse ? page.toReversed() : page, changed);
    for (const row of takeRange(range.reverse ? merged.reverse() : merged, { gte, lt, limit, maxBytes })) {
      rows.push(row);
      limit--;
      maxBytes -= row.key.length + row.value.length;
    }
    if (last === undefined || (maxBytes <= 0 && rows.length > 0)) break;
    if (range.reverse) lt = from;
    else gte = to;
  }
  return rows;
}

/** Returns `snapshot` as if `ops` had been written to it. They must have distinct keys. */
export function snapshotWith(ops: readonly EngineOp[], snapshot: EngineSnapshot): EngineSnapshot {
  if (ops.length === 0) return snapshot;
  const changes = ops
    .map(({ key, value }) => ({ key: asBuffer(key), value: value && asBuffer(value) }))
    .sort((a, b) => compareBytes(a.key, b.key));
  return { range: (range) => rangeWith(changes, (part) => snapshot.range(part), range), close: () => snapshot.close() };
}
