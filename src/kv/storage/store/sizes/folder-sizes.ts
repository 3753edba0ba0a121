/** Measures one shard's keys and bytes by folder: page by page, or from as many cells of a sample as time allows. */
import type { EngineSnapshot, ViewableRows } from '../../../../raft/index.ts';
import { isLastPage } from '../../../../raft/sorted-rows.ts';
import { countSlots, intersectSlots, SLOT_COUNT, type SlotRanges } from '../../../../shardctrl/index.ts';
import { prefixSuccessor } from '../../../api/data/key-range.ts';
import { RESERVED_START } from '../../../api/data/reserved-keys.ts';
import { valueLengthOf } from '../../../api/format/record-codec.ts';
import { isVisible, type ServedSlots, servedSlotsOf, type View, viewOf } from '../commands/list.ts';
import { keyAfter, keyOfRecord, recordKey, slotOfRow } from '../format/key-layout.ts';
import type { StoreState } from '../state/store-state.ts';
import { type FolderSize, FolderTally } from './folder-tally.ts';
import { type Cell, markedBytesOf, readingOrder, type Stratum, stratify } from './sample-plan.ts';

const READ = { limit: 1_000, maxBytes: 1024 * 1024 } as const;
/** A page ends at about this many folders, and an estimate returns only so many. */
const MAX_FOLDERS = 10_000;
/** The smallest sample of all shards together, in keys. A KiB counts as a key too. A busy node takes longer for it. */
const MIN_SAMPLE_WORK = 120_000;
/** What the read of a cell counts as besides its contents. */
const CELL_WORK = 100;
/** Lets the engine's threads read some cells while the event loop counts another. */
const CONCURRENT_CELLS = 3;

export interface SizesRequest {
  readonly prefix: Buffer;
  readonly delimiter: Buffer;
  readonly depth: number;
  readonly slots: SlotRanges;
  /** The name at which a page begins, or null for an estimate of the whole prefix. See folder-tally.ts for names. */
  readonly start: string | null;
}

/** The property names are part of the peer protocol. */
export interface ShardSizes {
  /** The requested slots that the shard serves. */
  readonly served: SlotRanges;
  readonly folders: FolderSize[];
  readonly isExact: boolean;
  /** Where the next page begins, or null. */
  readonly next: string | null;
}

/** The work should end at `budget`, or at `extension` if its sample is too small. Nobody waits for it after `deadline`. */
export type HasTime = (until: 'budget' | 'extension' | 'deadline') => boolean;

interface Counted {
  keys: number;
  bytes: number;
}

/** Reads parts of the prefix, and adds their keys to a tally. */
class Reader {
  readonly tally: FolderTally;
  readonly #snapshot: EngineSnapshot;
  readonly #view: View;
  readonly #range: { readonly gte: Buffer; readonly lt: Buffer };

  constructor(snapshot: EngineSnapshot, view: View, request: SizesRequest) {
    this.tally = new FolderTally(request.delimiter.toString('latin1'), request.depth);
    this.#snapshot = snapshot;
    this.#view = view;
    this.#range = rowsOf(request.prefix);
  }

  /** Resolves to what it has found, and to the name at which it has stopped if `mayGoOn` has returned false. */
  async read(
    { start, end }: Omit<Cell, 'markedBytes'>,
    mayGoOn: () => boolean,
  ): Promise<Counted & { next: string | null }> {
    const { gte: first, lt: last } = this.#range;
    const rowOf = (name: string): Buffer => Buffer.concat([first, Buffer.from(name, 'latin1')]);
    const lt = end === null ? last : rowOf(end);
    const counted = { keys: 0, bytes: 0 };
    for (let gte = rowOf(start); gte.compare(lt) < 0;) {
      const range = { ...READ, gte, lt };
      const rows = await this.#snapshot.range(range);
      for (const { key, value } of rows) {
        if (!isVisible(this.#view, keyOfRecord(key), value)) continue;
        const bytes = key.length - 1 + valueLengthOf(value);
        counted.keys++;
        counted.bytes += bytes;
        this.tally.add(key.toString('latin1', first.length), 1, bytes);
      }
      if (isLastPage(rows, range)) break;
      gte = keyAfter(rows.at(-1)!.key);
      if (!mayGoOn()) return { ...counted, next: gte.toString('latin1', first.length) };
    }
    return { ...counted, next: null };
  }
}

const rowsOf = (prefix: Buffer) => ({
  gte: recordKey(prefix),
  lt: recordKey(prefixSuccessor(prefix) ?? RESERVED_START),
});

/** Adds to each stratum's folder what its unread cells probably hold. */
function extrapolate(tally: FolderTally, strata: readonly Stratum[], read: ReadonlyMap<Cell, Counted>): void {
  for (const { folder, cells } of strata) {
    const unreadBytes = markedBytesOf(cells.filter((cell) => !read.has(cell)));
    if (unreadBytes === 0) continue;
    const own = cells.filter((cell) => read.has(cell));
    const sample = own.length > 0 ? own : [...read.keys()];
    const scale = unreadBytes / Math.max(1, markedBytesOf(sample));
    const sum = (field: keyof Counted): number => sample.reduce((total, cell) => total + read.get(cell)![field], 0);
    const keys = Math.round(scale * sum('keys'));
    // A folder without a key that was read may hold only garbage.
    if (keys > 0)
      tally.add(
        tally.foldersOf(folder).findLast((name) => tally.sizes.has(name)) ?? '',
        keys,
        Math.round(scale * sum('bytes')),
      );
  }
}

/** Resolves to whether all cells were read, or to null at the deadline. */
async function readSample(
  reader: Reader,
  strata: readonly Stratum[],
  minWork: number,
  hasTime: HasTime,
): Promise<boolean | null> {
  const cells = readingOrder(strata);
  const read = new Map<Cell, Counted>();
  const queue = cells.values();
  let work = 0;
  const readCells = async (): Promise<boolean> => {
    for (const cell of queue) {
      const counted = await reader.read(cell, () => hasTime('deadline'));
      if (counted.next !== null) return false;
      read.set(cell, counted);
      work += CELL_WORK + counted.keys + counted.bytes / 1_024;
      // The first cells are one of each stratum. Without them, whole folders would be missing.
      if (read.size >= strata.length && !hasTime(work >= minWork ? 'budget' : 'extension')) break;
      if (!hasTime('deadline')) return false;
    }
    return true;
  };
  // All reads must have ended before the snapshot is closed.
  const ended = await Promise.allSettled(Array.from({ length: CONCURRENT_CELLS }, readCells));
  for (const each of ended) if (each.status === 'rejected') throw each.reason;
  if (ended.some((each) => each.status === 'fulfilled' && !each.value)) return null;
  extrapolate(reader.tally, strata, read);
  return read.size === cells.length;
}

/** Resolves to null at the deadline. Rejects with `CorruptStateError`. */
export async function folderSizes(
  state: StoreState,
  rows: ViewableRows,
  servedNow: () => ServedSlots,
  request: SizesRequest,
  hasTime: HasTime,
): Promise<ShardSizes | null> {
  const range = rowsOf(request.prefix);
  const marks = (request.start === null && (await state.engine.sizeMarks?.(range))) || [];
  const served = intersectSlots(servedNow().ranges, request.slots);
  const snapshot = rows.snapshotRange(range, false);
  try {
    const view = viewOf(state, servedSlotsOf(served));
    const reader = new Reader(snapshot, view, request);
    const { sizes } = reader.tally;
    if (request.start !== null) {
      const mayGoOn = (): boolean => sizes.size < MAX_FOLDERS && hasTime('budget');
      const { next } = await reader.read({ start: request.start, end: null }, mayGoOn);
      return { served, folders: [...sizes.values()], isExact: true, next };
    }
    // After a split, half of the large values belong to another shard. A sample of them would show that only roughly.
    const own = marks.filter(({ key, isLargeRow }) => !isLargeRow || view.served.has[slotOfRow(key)!] === 1);
    const named = own.map(({ key, bytes }) => ({ name: key.toString('latin1', range.gte.length), bytes }));
    named.sort((a, b) => (a.name < b.name ? -1 : Number(a.name > b.name)));
    const isComplete = await readSample(
      reader,
      stratify(named, request.delimiter.toString('latin1'), request.depth),
      (MIN_SAMPLE_WORK * countSlots(served)) / SLOT_COUNT,
      hasTime,
    );
    if (isComplete === null) return null;
    const folders = [...sizes.values()].sort((a, b) => b.bytes - a.bytes).slice(0, MAX_FOLDERS);
    return { served, folders, isExact: isComplete && folders.length === sizes.size, next: null };
  } finally {
    await snapshot.close();
  }
}
