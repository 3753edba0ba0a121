/**
 * Plans a stratified sample of a key range. The engine's marks tell roughly how much data lies where, but they include
 * garbage and the rows of other shards. So the range is cut into short *cells*, and reading some of them shows how much
 * live data a marked byte stands for. That ratio differs between folders, and between large and small values, so each
 * *stratum* of similar cells gets its own (Cochran, "Sampling Techniques", chapter 6).
 *
 * All keys here are names as in folder-tally.ts.
 */
import { prefixSuccessor } from '../../../api/data/key-range.ts';
import { FolderTally } from './folder-tally.ts';

/** A folder with a smaller share of the marked bytes belongs to the strata of its parent. */
const MIN_FOLDER_SHARE = 1 / 1_000;
const MAX_CELLS = 2_048;
/** A shorter cell is not worth a read of its own, and is marked too vaguely. A longer one leaves time for too few. */
const CELL_BYTES = { min: 24 * 1024, max: 256 * 1024 } as const;
/** A mark of this many times the usual size stands for a large value. */
const LARGE_MARK = 4;

/** A large value is live or garbage as a whole, so its cells vary more than others, and more of them are read. */
const LARGE_VALUE_WEIGHT = 2;

export interface Mark {
  readonly name: string;
  readonly bytes: number;
}

export interface Stratum {
  /** The innermost large folder that contains all cells. */
  readonly folder: string;
  readonly cells: Cell[];
  readonly hasLargeValues: boolean;
}

export interface Cell {
  readonly start: string;
  /** Exclusive, or null for the end of the range. */
  readonly end: string | null;
  readonly markedBytes: number;
}

const successorOf = (name: string): string | undefined =>
  prefixSuccessor(Buffer.from(name, 'latin1'))?.toString('latin1');

/** Reverses the binary digits of a number. The first results for 0, 1, 2, … are spread evenly over [0, 1). */
function vanDerCorput(number: number): number {
  let result = 0;
  for (let [rest, digit] = [number, 0.5]; rest > 0; [rest, digit] = [rest >> 1, digit / 2])
    result += (rest & 1) * digit;
  return result;
}

export const markedBytesOf = (cells: readonly Cell[]): number => cells.reduce((sum, cell) => sum + cell.markedBytes, 0);

/**
 * Returns strata whose cells cover the range once.
 * @param marks in ascending order
 */
export function stratify(marks: readonly Mark[], delimiter: string, depth: number): Stratum[] {
  const marked = new FolderTally(delimiter, depth);
  for (const { name, bytes } of marks) marked.add(name, 0, bytes);
  const totalBytes = marked.sizes.get('')?.bytes ?? 0;
  const large = new Set(
    marked.sizes.values().flatMap(({ name, bytes }) => (bytes >= MIN_FOLDER_SHARE * totalBytes ? [name] : [])),
  );
  const bounds = [...new Set(['', ...[...large].flatMap((name) => [name, successorOf(name) ?? name])])].sort();
  const cellBytes = Math.min(CELL_BYTES.max, Math.max(CELL_BYTES.min, totalBytes / MAX_CELLS));
  const largeBytes = LARGE_MARK * (Float64Array.from(marks, ({ bytes }) => bytes).sort()[marks.length >> 1] ?? 0);
  const strata: Stratum[] = [];
  let next = 0;
  for (const [i, first] of bounds.entries()) {
    const end = bounds[i + 1] ?? null;
    const folder = marked.foldersOf(first).findLast((name) => large.has(name)) ?? '';
    const [usual, withLargeValue]: [Cell[], Cell[]] = [[], []];
    let [start, markedBytes] = [first, 0];
    for (; next < marks.length && (end === null || marks[next]!.name < end); next++) {
      const { name, bytes } = marks[next]!;
      markedBytes += bytes;
      if (markedBytes < cellBytes && bytes < largeBytes) continue;
      // Several tables can have a version of the same key.
      if (marks[next + 1]?.name === name) continue;
      (bytes < largeBytes ? usual : withLargeValue).push({ start, end: `${name}\0`, markedBytes });
      [start, markedBytes] = [`${name}\0`, 0];
    }
    // The last cell is a stratum of its own, and so is always read. It has the keys that were appended after the marks.
    for (const cells of [usual, withLargeValue, [{ start, end, markedBytes }]])
      if (cells.length > 0) strata.push({ folder, cells, hasLargeValues: cells === withLargeValue });
  }
  return strata;
}

/**
 * Returns all cells in an order that can be cut off anywhere. The cells of a stratum are then spread evenly over it, and
 * their number grows with the square root of its size, so that a small folder is known about as well as a large one.
 */
export function readingOrder(strata: readonly Stratum[]): Cell[] {
  const ranked = strata.flatMap(({ cells, hasLargeValues }) => {
    const weight = Math.sqrt(1 + markedBytesOf(cells)) * (hasLargeValues ? LARGE_VALUE_WEIGHT : 1);
    return cells
      .map((cell, i) => ({ cell, turn: vanDerCorput((i + (cells.length >> 1)) % cells.length) }))
      .sort((a, b) => a.turn - b.turn)
      .map(({ cell }, rank) => ({ cell, priority: rank / weight, weight }));
  });
  return ranked.sort((a, b) => a.priority - b.priority || b.weight - a.weight).map(({ cell }) => cell);
}
