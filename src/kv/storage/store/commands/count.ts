/**
 * Reads one shard's page of a count: a number for the first keys of a range, and a short list of the keys that follow.
 * Like a list page, it is the state at one instant. See docs/design/snapshot-reads.md.
 */
import type { EngineRow, EngineSnapshot, ViewableRows } from '../../../../raft/index.ts';
import { isLastPage } from '../../../../raft/sorted-rows.ts';
import { ALL_SLOTS } from '../../../../shardctrl/index.ts';
import { RESERVED_START } from '../../../api/data/reserved-keys.ts';
import {
  keyAfter,
  keyExpiryKey,
  keyOfRecord,
  recordKey,
  slotOfRow,
  subjectOfExpiry,
  Table,
  tableStart,
  timeOfExpiry,
} from '../format/key-layout.ts';
import { lockName } from '../format/txn-keys.ts';
import type { CountRequest, ListPage } from '../format/types.ts';
import type { StoreState } from '../state/store-state.ts';
import {
  BLANK_RECORD,
  collect,
  NO_VALUE,
  type RangeReads,
  readFrom,
  readNow,
  type ServedSlots,
  type View,
  viewOf,
} from './list.ts';

const KEY_READ = { limit: 4_000, maxBytes: 1024 * 1024, value: NO_VALUE } as const;
/** Keeps the last reads of a page from shrinking to single rows among the rows of unserved slots. */
const EXTRA_ROWS = 16;
const USER_ROWS = { gte: tableStart(Table.Record), lt: recordKey(RESERVED_START) };
const RESERVED_ROWS = { gte: USER_ROWS.lt, lt: tableStart(Table.Record + 1), maxBytes: 4 * 1024 * 1024 };
/** If few keys lie outside the range, as for Redis's DBSIZE, it is cheaper to subtract those from the shard's total. */
const OUTSIDE_READ = { limit: 100, maxBytes: 128 * 1024 } as const;
/** Shards that count N keys each stop about √(2N) keys apart. Listing this many times √N more nearly always spans that. */
const OVERLAP = 4;

/** The number of keys before `end`. If `isComplete`, the range has no others. */
interface Counted {
  readonly keys: number;
  readonly end: Buffer;
  readonly isComplete: boolean;
}

/** What a count needs besides the rows, as of the same instant. */
export interface CountState {
  readonly view: View;
  readonly servedKeys: number;
  /** No row belongs to a slot that is not served, so that a count need not hash each key. */
  readonly servesAll: boolean;
}

export function countStateOf(state: StoreState, served: ServedSlots): CountState {
  const { slots, unowned } = state;
  const servedKeys = slots.rangeTotals(served.ranges).keys;
  const servesAll = unowned.marked.isEmpty && servedKeys === slots.rangeTotals(ALL_SLOTS).keys;
  return { view: viewOf(state, served), servedKeys, servesAll };
}

/** Runs reads of the users' records. */
type ReadUserRows = (reads: RangeReads<EngineRow[] | null>) => Promise<EngineRow[] | null>;

/** Counts in the state as it is now. See `countIn`. */
export async function countPage(
  state: StoreState,
  rows: ViewableRows,
  served: ServedSlots,
  request: CountRequest,
): Promise<ListPage> {
  const lt = keyExpiryKey(Math.max(state.clockMs, request.expiryMs) + 1);
  const snapshot = rows.snapshotRange({ gte: tableStart(Table.Record), lt }, false);
  try {
    // Most counts have too many keys before their range. Those are the shard's first rows, and so are usually cached.
    return await countIn(snapshot, countStateOf(state, served), request, (reads) => readNow(rows, reads, USER_ROWS));
  } finally {
    await snapshot.close();
  }
}

/**
 * Only `key` and `expiresMs` of the page's items are meaningful. Rejects with `CorruptStateError`.
 * @param readUserRows is called synchronously
 */
export async function countIn(
  snapshot: EngineSnapshot,
  { view, servedKeys, servesAll }: CountState,
  request: CountRequest,
  readUserRows: ReadUserRows,
): Promise<ListPage> {
  const { start, end, limit, maxBytes } = request;
  const { clockMs, served } = view;
  const isServed = (row: EngineRow): boolean => servesAll || served.has[slotOfRow(row.key)!] === 1;
  const expiryMs = Math.max(clockMs, request.expiryMs);
  const index = { gte: keyExpiryKey(0), lt: keyExpiryKey(expiryMs + 1), limit, maxBytes };
  // Both can begin with many deleted rows. Reads that start at once skip those off the event loop.
  const [due, outside] = await Promise.all([snapshot.range(index), rowsOutside(readUserRows, snapshot, request)]);
  // With too many entries in the expiry index, it is cheaper to take the expiry times from the records.
  if (!isLastPage(due, index)) return readFrom(snapshot, collect(view, request));
  const { isComplete, ...counted } =
    outside === null
      ? await countRows(snapshot, servesAll ? null : isServed, request)
      : {
          keys: servedKeys - outside.filter(isServed).length,
          end: Buffer.from(end ?? RESERVED_START),
          isComplete: true,
        };
  const expiring = due
    .filter(isServed)
    .map(({ key }) => ({ ...BLANK_RECORD, key: subjectOfExpiry(key), expiresMs: timeOfExpiry(key) }))
    .filter(({ key }) => key.compare(start) >= 0 && key.compare(counted.end) < 0)
    .sort((a, b) => a.key.compare(b.key));
  const live = expiring.filter(({ key, expiresMs }) => expiresMs > clockMs || view.locked.has(lockName(key)));
  const overlap = Math.min(limit, Math.ceil(OVERLAP * Math.sqrt(request.maxKeys)));
  const rest: ListPage = isComplete
    ? { items: [], served: served.ranges, next: null }
    : await readFrom(snapshot, collect(view, { ...request, start: counted.end, limit: overlap }));
  return {
    ...rest,
    items: [...live, ...rest.items],
    counted: { ...counted, keys: counted.keys - expiring.length, expiryMs },
  };
}

/** Returns all records that are not in the range, or null if there are too many. */
async function rowsOutside(
  readUserRows: ReadUserRows,
  snapshot: EngineSnapshot,
  request: CountRequest,
): Promise<EngineRow[] | null> {
  const others = await readUserRows(readBeside(request));
  if (others === null) return null;
  const reserved = await snapshot.range(RESERVED_ROWS);
  return isLastPage(reserved, RESERVED_ROWS) ? [...others, ...reserved] : null;
}

/** Reads the user's records before and after the range. Gives up at the first side that has too many. */
function* readBeside({ start, end }: CountRequest): RangeReads<EngineRow[] | null> {
  const found: EngineRow[] = [];
  const sides = [
    ...(start.length === 0 ? [] : [{ ...OUTSIDE_READ, gte: USER_ROWS.gte, lt: recordKey(start) }]),
    ...(end === null ? [] : [{ ...OUTSIDE_READ, gte: recordKey(end), lt: USER_ROWS.lt }]),
  ];
  for (const side of sides) {
    const rows = yield side;
    if (!isLastPage(rows, side)) return null;
    found.push(...rows);
  }
  return found;
}

/**
 * Counts the first records of the range without reading their values, so the number includes expired keys.
 * @param isServed null if all rows are
 */
async function countRows(
  snapshot: EngineSnapshot,
  isServed: ((row: EngineRow) => boolean) | null,
  request: CountRequest,
): Promise<Counted> {
  const lt = recordKey(request.end ?? RESERVED_START);
  let gte = recordKey(request.start);
  let keys = 0;
  let isComplete = false;
  do {
    const limit = Math.min(KEY_READ.limit, request.maxKeys - keys + EXTRA_ROWS);
    const range = { ...KEY_READ, gte, lt, limit, isCount: isServed === null };
    const rows = await snapshot.range(range);
    keys += isServed === null ? rows.length : rows.filter(isServed).length;
    if (rows.length > 0) gte = keyAfter(rows.at(-1)!.key);
    isComplete = isLastPage(rows, range);
  } while (!isComplete && keys < request.maxKeys && request.hasTime());
  return { keys, end: keyOfRecord(gte), isComplete };
}
