/**
 * Reads one shard's page of a list. Records, slot states and the clock come from one engine snapshot, so the page
 * covers exactly the slots it reports even if they migrate during the read.
 */

import { appliedIndexOf, type EngineSnapshot, type StateEngine } from '../../../../raft/index.js';
import { normalizeSlots, SLOT_COUNT, type SlotRange, type SlotRanges } from '../../../../shardctrl/index.js';
import { CorruptStateError } from '../../../api/format/corrupt-state-error.js';
import { decodeCheckedRecord, decodeRecord, headFault, slotOf } from '../../../api/format/record-codec.js';
import { boundBefore } from '../../../api/key-range.js';
import type { ListItem } from '../../../api/keys.js';
import { RESERVED_START } from '../../../api/reserved-keys.js';
import { keyAfter, keyOfRecord, META_KEY, recordKey, Table, tableStart } from '../format/key-layout.js';
import type { ListPage, ListRequest } from '../format/types.js';
import { isDue } from '../state/record-table.js';
import { servedInBlock } from '../state/slot-control.js';
import { decodeMeta, type StoreState } from '../state/store-state.js';
import { TxnTable } from '../state/txn-table.js';

const ROWS_PER_READ = 256;
const BYTES_PER_READ = 1024 * 1024;
/**
 * Bounds the data that one page reads without returning it, to a few tenths of a second of work. A migrating slot can
 * hide millions of keys, and a keys-only list still reads the values.
 */
const SKIPPED_BYTES_MAX = 16 * 1024 * 1024;
const SKIPPED_ROW_BYTES = 1024;
const NO_VALUE = Buffer.alloc(0);

interface View {
  readonly served: SlotRanges;
  /** 1 for each slot in `served`. */
  readonly serves: Uint8Array;
  readonly clockMs: number;
}

/** Reading a view costs more than a short page, so pages share one until the next write. */
const lastViews = new WeakMap<StateEngine, View & { readonly writeCount: number }>();

/**
 * Reads a page. It ends early, with `next` set, after `maxBytes` of keys and values or too much skipped data. Rejects
 * with `CorruptStateError`.
 */
export async function listPage({ engine }: StoreState, request: ListRequest): Promise<ListPage> {
  const { writeCount } = engine;
  const snapshot = engine.snapshot(request.reverse);
  // A reversible snapshot may be one write ahead of the count.
  const shared = request.reverse ? undefined : lastViews;
  try {
    let view = shared?.get(engine);
    if (view?.writeCount !== writeCount) {
      view = { ...(await readView(snapshot)), writeCount };
      shared?.set(engine, view);
    }
    return { ...(await collect(snapshot, view, request)), served: view.served };
  } finally {
    await snapshot.close();
  }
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
    const view = { ...(await readView(snapshot)), clockMs: 0 };
    return {
      index,
      served: view.served,
      page: (request) => collect(snapshot, view, request),
      close: () => snapshot.close(),
    };
  } catch (error) {
    await snapshot.close();
    throw error;
  }
}

async function readView(snapshot: EngineSnapshot): Promise<View> {
  const runs: SlotRange[] = [];
  const serves = new Uint8Array(SLOT_COUNT);
  const [meta] = await snapshot.range({ gte: META_KEY, lt: tableStart(Table.Meta + 1) });
  for (const { key, value } of await snapshot.range({
    gte: tableStart(Table.Control),
    lt: tableStart(Table.Control + 1),
  })) {
    const fault = servedInBlock(key[1]!, value, (first, last) => {
      runs.push([first, last]);
      serves.fill(1, first, last + 1);
    });
    if (fault !== null) throw new CorruptStateError(fault);
  }
  return { served: normalizeSlots(runs), serves, clockMs: meta === undefined ? 0 : decodeMeta(meta.value).clockMs };
}

async function collect(snapshot: EngineSnapshot, view: View, request: ListRequest): Promise<Omit<ListPage, 'served'>> {
  const items: ListItem[] = [];
  const { reverse = false } = request;
  let gte = recordKey(request.start);
  let lt = recordKey(request.end ?? RESERVED_START);
  let bytes = 0;
  // After a read in which every row was skipped, expect more of the same and read in large batches.
  let allSkipped = false;
  let skippedBytes = 0;
  // A locked key does not expire. The locks are loaded only for a page that has a due key.
  let txns: TxnTable | undefined;
  const pageUpTo = (next: Buffer | null) => ({ items, next, skippedBytes: skippedBytes || undefined });
  while (Buffer.compare(gte, lt) < 0) {
    if (skippedBytes >= SKIPPED_BYTES_MAX) return pageUpTo(keyOfRecord(reverse ? lt : gte));
    const limit = allSkipped ? ROWS_PER_READ : Math.min(ROWS_PER_READ, Math.max(request.limit - items.length, 1) + 1);
    const rows = await snapshot.range({ gte, lt, limit, maxBytes: BYTES_PER_READ, reverse });
    allSkipped = true;
    for (const row of rows) {
      const key = keyOfRecord(row.key);
      let visible = isServed(view, key, row.value);
      if (visible && isDue(view.clockMs, row.value)) {
        txns ??= await new TxnTable().open(snapshot);
        visible = txns.isLocked(key);
      }
      if (!visible) {
        skippedBytes += SKIPPED_ROW_BYTES + row.value.length;
        continue;
      }
      allSkipped = false;
      if (items.length >= request.limit || bytes >= request.maxBytes) return pageUpTo(boundBefore(key, reverse));
      const item = listItem(key, row.value, request.keysOnly);
      items.push(item);
      bytes += key.length + item.value.length;
      if (request.keysOnly) skippedBytes += row.value.length;
    }
    if (rows.length === 0) break;
    if (reverse) lt = rows[rows.length - 1]!.key;
    else gte = keyAfter(rows[rows.length - 1]!.key);
  }
  return pageUpTo(null);
}

function isServed(view: View, key: Buffer, row: Buffer): boolean {
  const fault = headFault(key, row);
  if (fault !== null) throw new CorruptStateError(fault);
  return view.serves[slotOf(row)] === 1;
}

function listItem(key: Buffer, row: Buffer, keysOnly: boolean): ListItem {
  const record = keysOnly ? decodeRecord(row) : decodeCheckedRecord(key, row);
  const { value, contentType, revision, version, expiresMs, lease } = record;
  return { key, value: keysOnly ? NO_VALUE : value, contentType, revision, version, expiresMs, lease };
}
