/** Written and deleted rows in memory, which take precedence over the rows of a database. */
import type { EngineOp, EngineRange, EngineRow } from '../../../raft/index.js';

/** The memory that a row takes besides its bytes. */
const ROW_OVERHEAD_BYTES = 256;

export interface Row {
  readonly key: Buffer;
  /** Null if the row is deleted. */
  readonly value: Buffer | null;
}

const nameOf = (key: Uint8Array): string => Buffer.from(key).toString('latin1');
const bytesOf = (row: Row | undefined): number =>
  row === undefined ? 0 : 2 * row.key.length + (row.value?.length ?? 0) + ROW_OVERHEAD_BYTES;

export class MemoryRows {
  /** Approximate size in memory. */
  bytes = 0;
  readonly #rows = new Map<string, Row>();
  #sorted: readonly Row[] | null = null;

  /** Copies the operations. */
  write(ops: readonly EngineOp[]): void {
    this.#sorted = null;
    for (const { key, value } of ops) {
      const [name, row] = [nameOf(key), { key: Buffer.from(key), value: value && Buffer.from(value) }];
      this.bytes += bytesOf(row) - bytesOf(this.#rows.get(name));
      this.#rows.set(name, row);
    }
  }

  get(key: Uint8Array): Row | undefined {
    return this.#rows.get(nameOf(key));
  }

  /** Later writes do not change the result. */
  sorted(): readonly Row[] {
    this.#sorted ??= [...this.#rows.keys()].sort().map((name) => this.#rows.get(name)!);
    return this.#sorted;
  }
}

/** The position of the first of the sorted rows whose key is at least `key`. */
export function firstAtLeast(rows: readonly Row[], key: Uint8Array): number {
  let [low, high] = [0, rows.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (rows[middle]!.key.compare(key) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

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

/** Reads a range of `base` as if the sorted `changes` had been written to it. */
export async function rangeWith(
  changes: readonly Row[],
  base: (range: EngineRange) => Promise<EngineRow[]>,
  range: EngineRange,
): Promise<EngineRow[]> {
  const rows: EngineRow[] = [];
  let { gte, lt, limit = Infinity, maxBytes = Infinity } = range;
  while (limit > 0) {
    const page = await base({ ...range, gte, lt });
    // The page may have stopped at a limit, so later changes must wait for the rows that precede them.
    const last = page.at(-1)?.key;
    const [from, to] = range.reverse ? [last ?? gte, lt] : [gte, last ? Buffer.concat([last, Buffer.of(0)]) : lt];
    const changed = changes.slice(firstAtLeast(changes, from), firstAtLeast(changes, to));
    const kept = page.filter(({ key }) => changed[firstAtLeast(changed, key)]?.key.equals(key) !== true);
    const merged = [...changed, ...kept].sort((a, b) => a.key.compare(b.key));
    for (const row of takeRange(range.reverse ? merged.reverse() : merged, { gte, lt, limit, maxBytes })) {
      rows.push(row);
      limit--;
      maxBytes -= row.key.length + row.value.length;
    }
    if (page.length === 0 || (maxBytes <= 0 && rows.length > 0)) break;
    if (range.reverse) lt = from;
    else gte = to;
  }
  return rows;
}
