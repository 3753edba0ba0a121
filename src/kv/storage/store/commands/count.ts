/**
 * Reads one shard's page of a count: a number for the first keys of a range, and a short list of the keys that follow.
 * Like a list page, it is the state at one instant. See docs/design/snapshot-reads.md.
 */
import type { EngineRow, EngineSnapshot, ViewableRows } from '../../../../raft/index.js';
import { isLastPage } from '../../../../raft/sorted-rows.js';
import { ALL_SLOTS } from '../../../../shardctrl/index.js';
import { RESERVED_START } from '../../../api/data/reserved-keys.js';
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
} from '../format/key-layout.js';
import { lockName } from '../format/txn-keys.js';
import type { CountRequest, ListPage } from '../format/types.js';
import type { StoreState } from '../state/store-state.js';
import { collect, NO_VALUE, readFrom, type ServedSlots, viewOf } from './list.js';

const KEY_READ = { limit: 4_000, maxBytes: 1024 * 1024, value: NO_VALUE } as const;
/** Keeps the last reads of a page from shrinking to single rows among the rows of unserved slots. */
const EXTRA_ROWS = 16;
const RESERVED_ROWS = { gte: recordKey(RESERVED_START), lt: tableStart(Table.Record + 1), maxBytes: 4 * 1024 * 1024 };
/** If few keys lie outside the range, as for Redis's DBSIZE, it is cheaper to subtract those from the shard's total. */
const OUTSIDE_READ = { limit: 100, maxBytes: 128 * 1024 } as const;
/** Shards that count N keys each stop about √(2N) keys apart. Listing this many times √N more nearly always spans that. */
const OVERLAP = 4;
const BLANK_RECORD = { value: NO_VALUE, contentType: '', revision: 0, version: 0 } as const;

/** Only `key` and `expiresMs` of the page's items are meaningful. Rejects with `CorruptStateError`. */
export async function countPage(
  state: StoreState,
  rows: ViewableRows,
  served: ServedSlots,
  request: CountRequest,
): Promise<ListPage> {
  const { start, end, limit, maxBytes } = request;
  const { clockMs, slots, unowned } = state;
  const view = viewOf(state, served);
  const servedKeys = slots.rangeTotals(served.ranges).keys;
  // Hashing each key is needed only during a migration and until its rows are deleted.
  const servesAll = unowned.marked.isEmpty && servedKeys === slots.rangeTotals(ALL_SLOTS).keys;
  const isServed = (row: EngineRow): boolean => servesAll || served.has[slotOfRow(row.key)!] === 1;
  const expiryMs = Math.max(clockMs, request.expiryMs);
  const index = { gte: keyExpiryKey(0), lt: keyExpiryKey(expiryMs + 1), limit, maxBytes };
  const snapshot = rows.snapshotRange({ gte: tableStart(Table.Record), lt: index.lt }, false);
  try {
    // Both can begin with many deleted rows. Reads that start at once skip those off the event loop.
    const [due, outside] = await Promise.all([snapshot.range(index), rowsOutside(snapshot, request)]);
    // With too many entries in the expiry index, it is cheaper to take the expiry times from the records.
    if (!isLastPage(due, index)) return await readFrom(snapshot, collect(view, request));
    const counted =
      outside === null
        ? await countRows(snapshot, isServed, request)
        : { keys: servedKeys - outside.filter(isServed).length, end: Buffer.from(end ?? RESERVED_START) };
    const expiring = due
      .filter(isServed)
      .map(({ key }) => ({ ...BLANK_RECORD, key: subjectOfExpiry(key), expiresMs: timeOfExpiry(key) }))
      .filter(({ key }) => key.compare(start) >= 0 && key.compare(counted.end) < 0)
      .sort((a, b) => a.key.compare(b.key));
    const live = expiring.filter(({ key, expiresMs }) => expiresMs > clockMs || view.locked.has(lockName(key)));
    const overlap = Math.min(limit, Math.ceil(OVERLAP * Math.sqrt(request.maxKeys)));
    const rest = await readFrom(snapshot, collect(view, { ...request, start: counted.end, limit: overlap }));
    return {
      ...rest,
      items: [...live, ...rest.items],
      counted: { ...counted, keys: counted.keys - expiring.length, expiryMs },
    };
  } finally {
    await snapshot.close();
  }
}

/** Returns all records that are not in the range, or null if there are too many. */
async function rowsOutside(snapshot: EngineSnapshot, { start, end }: CountRequest): Promise<EngineRow[] | null> {
  const ranges = [
    ...(start.length === 0 ? [] : [{ ...OUTSIDE_READ, gte: tableStart(Table.Record), lt: recordKey(start) }]),
    ...(end === null ? [] : [{ ...OUTSIDE_READ, gte: recordKey(end), lt: RESERVED_ROWS.gte }]),
  ];
  const pages = ranges.length === 0 ? [] : await Promise.all(ranges.map((range) => snapshot.range(range)));
  if (!pages.every((rows, i) => isLastPage(rows, ranges[i]!))) return null;
  const reserved = await snapshot.range(RESERVED_ROWS);
  return isLastPage(reserved, RESERVED_ROWS) ? [...pages.flat(), ...reserved] : null;
}

/** Counts the first records of the range without reading their values, so the number includes expired keys. */
async function countRows(snapshot: EngineSnapshot, isServed: (row: EngineRow) => boolean, request: CountRequest) {
  const lt = recordKey(request.end ?? RESERVED_START);
  let gte = recordKey(request.start);
  let keys = 0;
  do {
    const range = { ...KEY_READ, gte, lt, limit: Math.min(KEY_READ.limit, request.maxKeys - keys + EXTRA_ROWS) };
    const rows = await snapshot.range(range);
    keys += rows.filter(isServed).length;
    if (rows.length > 0) gte = keyAfter(rows.at(-1)!.key);
    if (isLastPage(rows, range)) break;
  } while (keys < request.maxKeys && request.hasTime());
  return { keys, end: keyOfRecord(gte) };
}
