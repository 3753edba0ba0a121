/**
 * Reads one shard's page of a list. Records, slot states, locks and the clock are those of one instant, so the page
 * covers exactly the slots it reports even if they migrate during the read.
 */

import { compareBytes } from '../../../../raft/byte-reader.ts';
import {
  appliedIndexOf,
  type EngineRange,
  type EngineRow,
  type EngineSnapshot,
  type ViewableRows,
} from '../../../../raft/index.ts';
import { isLastPage } from '../../../../raft/sorted-rows.ts';
import { normalizeSlots, SLOT_COUNT, type SlotRange, type SlotRanges } from '../../../../shardctrl/index.ts';
import { folderBytesOf } from '../../../api/data/folders.ts';
import { boundBefore, hasPrefix, prefixSuccessor } from '../../../api/data/key-range.ts';
import type { ListItem } from '../../../api/data/keys.ts';
import { RESERVED_START } from '../../../api/data/reserved-keys.ts';
import { CorruptStateError } from '../../../api/format/corrupt-state-error.ts';
import {
  decodeRecord,
  headFault,
  MAX_HEAD_BYTES,
  slotOf,
  storedBytesOf,
  valueFault,
} from '../../../api/format/record-codec.ts';
import { keyAfter, keyOfRecord, recordKey, Table } from '../format/key-layout.ts';
import { lockName } from '../format/txn-keys.ts';
import type { ListPage, ListRequest } from '../format/types.ts';
import { isDue } from '../state/record-table.ts';
import { servedInBlock } from '../state/slot-control.ts';
import { tableRows } from '../state/slot-table.ts';
import type { StoreState } from '../state/store-state.ts';

const ROWS_PER_READ = 512;
const BYTES_PER_READ = 1024 * 1024;
/**
 * Bounds the data that one page reads without returning it, to a few tenths of a second of work. A migrating slot can
 * hide millions of keys, and a keys-only list still reads the values.
 */
const MAX_SKIPPED_BYTES = 16 * 1024 * 1024;
const SKIPPED_ROW_BYTES = 1024;
/** Reading the cache blocks the event loop, so rows beyond this number are read asynchronously from the engine. */
const MAX_CACHED_ROWS = 2 * ROWS_PER_READ;
/** A list with folders first reads this many rows, because all but one may be in the same folder. */
const FIRST_FOLDER_ROWS = 16;
export const NO_VALUE = Buffer.alloc(0);
export const BLANK_RECORD = { value: NO_VALUE, contentType: '', revision: 0, version: 0 } as const;

/** An immutable set of slots. */
export interface ServedSlots {
  readonly ranges: SlotRanges;
  /** 1 for each slot in `ranges`. */
  readonly has: Uint8Array;
}

export function servedSlotsOf(ranges: SlotRanges): ServedSlots {
  const has = new Uint8Array(SLOT_COUNT);
  for (const [first, last] of ranges) has.fill(1, first, last + 1);
  return { ranges, has };
}

export interface View {
  readonly served: ServedSlots;
  readonly clockMs: number;
  /** The names of the locked keys, which do not expire. */
  readonly locked: ReadonlySet<string>;
}

const NO_LOCKS: View['locked'] = new Set();

export const viewOf = ({ clockMs, txns }: StoreState, served: ServedSlots): View => ({
  served,
  clockMs,
  locked: txns.locks.size === 0 ? NO_LOCKS : new Set(txns.locks.keys()),
});

/**
 * Reads a page of the state as it is now. It ends early, with `next` set, after `maxBytes` of keys and values or too
 * much skipped data. Rejects with `CorruptStateError`.
 */
export const listPage = (
  state: StoreState,
  rows: ViewableRows,
  served: ServedSlots,
  request: ListRequest,
): Promise<ListPage> => readNow(rows, collect(viewOf(state, served), request));

/** Yields the ranges to read, and receives their rows. */
export type RangeReads<T> = Generator<EngineRange, T, readonly EngineRow[]>;

/**
 * Runs reads on the rows as they are now.
 * @param within contains all reads. By default, each must lie within the one before it.
 */
export async function readNow<T>(rows: ViewableRows, reads: RangeReads<T>, within?: EngineRange): Promise<T> {
  let step = reads.next();
  for (let count = 0; !step.done && count < MAX_CACHED_ROWS;) {
    const cached = rows.cachedRange?.(step.value) ?? null;
    if (cached === null) break;
    count += cached.length;
    step = reads.next(cached);
  }
  if (step.done) return step.value;
  // Nothing has been awaited, so the snapshot is of the same instant as the cached rows.
  const snapshot = rows.snapshotRange(within ?? step.value, true);
  try {
    return await readFrom(snapshot, reads, step);
  } finally {
    await snapshot.close();
  }
}

/** Runs reads on a snapshot. */
export async function readFrom<T>(snapshot: EngineSnapshot, reads: RangeReads<T>, first = reads.next()): Promise<T> {
  let step = first;
  while (!step.done) step = reads.next(await snapshot.range(step.value));
  return step.value;
}

/** The records of the served slots as of one log index. Includes due keys, whose expiry is a later change. */
export interface PinnedRecords {
  readonly index: number;
  readonly served: SlotRanges;
  page(request: ListRequest): Promise<Omit<ListPage, 'served'>>;
  close(): Promise<void>;
}

/** Takes an engine snapshot, which the caller must close. */
export async function pinRecords(state: StoreState): Promise<PinnedRecords> {
  const snapshot = state.engine.snapshot();
  try {
    const index = await appliedIndexOf(snapshot);
    const view = { served: await readServed(snapshot), clockMs: 0, locked: NO_LOCKS };
    return {
      index,
      served: view.served.ranges,
      page: async (request) => {
        const { served: _, ...page } = await readFrom(snapshot, collect(view, request));
        return page;
      },
      close: () => snapshot.close(),
    };
  } catch (error) {
    await snapshot.close();
    throw error;
  }
}

async function readServed(snapshot: EngineSnapshot): Promise<ServedSlots> {
  const runs: SlotRange[] = [];
  for (const { key, value } of await tableRows(snapshot, Table.Control)) {
    const fault = servedInBlock(key[1]!, value, (first, last) => void runs.push([first, last]));
    if (fault !== null) throw new CorruptStateError(fault);
  }
  return servedSlotsOf(normalizeSlots(runs));
}

/** Collects the visible keys of a page from the rows that its caller reads. */
export function* collect(view: View, request: ListRequest): RangeReads<ListPage> {
  const items: ListItem[] = [];
  const { reverse = false, folders } = request;
  const headBytes = request.keysOnly ? MAX_HEAD_BYTES : undefined;
  let gte = recordKey(request.start);
  let lt = recordKey(request.end ?? RESERVED_START);
  let bytes = 0;
  // After a read in which every row was skipped, expect more of the same and read in large batches.
  let allSkipped = false;
  let skippedBytes = 0;
  let maxRows = folders === undefined ? ROWS_PER_READ : FIRST_FOLDER_ROWS;
  const pageUpTo = (next: Buffer | null) => ({
    items,
    next,
    skippedBytes: skippedBytes || undefined,
    served: view.served.ranges,
  });
  while (compareBytes(gte, lt) < 0) {
    if (skippedBytes >= MAX_SKIPPED_BYTES) return pageUpTo(keyOfRecord(reverse ? lt : gte));
    const limit = allSkipped ? ROWS_PER_READ : Math.min(maxRows, Math.max(request.limit - items.length, 1) + 1);
    const range = { gte, lt, limit, maxBytes: BYTES_PER_READ, headBytes, reverse };
    const rows = yield range;
    const itemsBefore = items.length;
    /** The folder of the latest item, whose other keys are skipped. */
    let folder: Buffer | null = null;
    allSkipped = true;
    for (const row of rows) {
      const key = keyOfRecord(row.key);
      if ((folder !== null && hasPrefix(key, folder)) || !isVisible(view, key, row.value, headBytes)) {
        skippedBytes += SKIPPED_ROW_BYTES + storedBytesOf(row.value);
        continue;
      }
      allSkipped = false;
      if (items.length >= request.limit || bytes >= request.maxBytes) return pageUpTo(boundBefore(key, reverse));
      const folderBytes = folders === undefined ? 0 : folderBytesOf(key, folders);
      folder = folderBytes === 0 ? null : key.subarray(0, folderBytes);
      // A folder does not expire with the key that represents it, because it may have others.
      const item =
        folder === null
          ? listItem(key, row.value, request.keysOnly)
          : { ...BLANK_RECORD, key, expiresMs: 0, folderBytes };
      items.push(item);
      bytes += key.length + item.value.length;
      if (request.keysOnly || folder !== null) skippedBytes += storedBytesOf(row.value);
    }
    if (isLastPage(rows, range)) break;
    const last = rows[rows.length - 1]!.key;
    const passed = folder !== null && hasPrefix(keyOfRecord(last), folder) ? folder : null;
    if (reverse) lt = passed === null ? last : recordKey(passed);
    else gte = passed === null ? keyAfter(last) : recordKey(prefixSuccessor(passed) ?? RESERVED_START);
    // Reads shrink among large folders, and grow among keys and small folders.
    if (folders !== undefined) maxRows = Math.min(ROWS_PER_READ, 2 * Math.max(1, items.length - itemsBefore));
  }
  return pageUpTo(null);
}

export function isVisible({ served, clockMs, locked }: View, key: Buffer, row: Buffer, cutBytes?: number): boolean {
  const fault = headFault(key, row, cutBytes);
  if (fault !== null) throw new CorruptStateError(fault);
  return served.has[slotOf(row)] === 1 && (!isDue(clockMs, row) || locked.has(lockName(key)));
}

/** The head of the row must have been verified. */
function listItem(key: Buffer, row: Buffer, keysOnly: boolean): ListItem {
  const { value, contentType, revision, version, expiresMs, lease, stamp } = decodeRecord(row);
  const fault = keysOnly ? null : valueFault(row, value);
  if (fault !== null) throw new CorruptStateError(fault);
  return { key, value: keysOnly ? NO_VALUE : value, contentType, revision, version, expiresMs, lease, stamp };
}
