/** Maps a group's live entries to records on disk, as a sorted list of non-overlapping index ranges. */
import { countWhile } from '../../sorted-rows.ts';

export interface Extent {
  readonly segment: number;
  /** File offset of the record header. */
  readonly offset: number;
  /** Size of the whole record, including entries that are no longer live. */
  readonly bytes: number;
  first: number;
  last: number;
  /** The record's body, during recovery only. */
  body: Buffer | null;
}

/** Drops the entries up to `through`, calling `dead` for each extent removed. */
export function dropThrough(extents: Extent[], through: number, dead: (extent: Extent) => void): void {
  let gone = 0;
  while (gone < extents.length && extents[gone]!.last <= through) dead(extents[gone++]!);
  if (gone > 0) extents.splice(0, gone);
  const front = extents[0];
  if (front !== undefined && front.first <= through) front.first = through + 1;
}

/** Drops the entries after `last`. */
export function truncateAfter(extents: Extent[], last: number, dead: (extent: Extent) => void): void {
  while (extents.length > 0 && extents[extents.length - 1]!.first > last) dead(extents.pop()!);
  const back = extents[extents.length - 1];
  if (back !== undefined && back.last > last) back.last = last;
}

/** Position of the first extent that ends at or after `index`. */
export function findExtent(extents: readonly Pick<Extent, 'last'>[], index: number): number {
  return countWhile(extents, ({ last }) => last < index);
}

/** Inserts relocated entries, replacing or trimming the extents that they overlap. */
export function placeExtent(extents: Extent[], placed: Extent, dead: (extent: Extent) => void): void {
  const at = findExtent(extents, placed.first);
  const before = extents[at];
  let from = at;
  if (before !== undefined && before.first < placed.first && before.last <= placed.last) {
    before.last = placed.first - 1;
    from++;
  }
  let to = from;
  // The cleaner copies whole extents, so a copy lies strictly inside one only if the records that trimmed it were lost.
  // The original is dropped, and recovery reports whatever entries are then missing.
  if (before !== undefined && before.first < placed.first && before.last > placed.last) dead(extents[to++]!);
  while (to < extents.length && extents[to]!.last <= placed.last) dead(extents[to++]!);
  const after = extents[to];
  if (after !== undefined && after.first <= placed.last) after.first = placed.last + 1;
  extents.splice(from, to - from, placed);
}
