/**
 * Tallies the ranges that a transaction compares, for one shard's vote. See docs/design/transactions.md.
 *
 * A shard applies nothing while it loads the rows of an entry, so an entry can only read a few rows of each range
 * (`loadedRangeVote`). Any other range is read beside the log (`readRangeVote`), under a range lock or by a snapshot read.
 */

import type { EngineRange, EngineRow, ViewableRows } from '../../../../raft/index.ts';
import { isLastPage } from '../../../../raft/sorted-rows.ts';
import { ALL_SLOTS } from '../../../../shardctrl/index.ts';
import { earlierExpiry } from '../../../api/data/expiry-time.ts';
import type { KeyRange, RangeCompare } from '../../../api/data/keys.ts';
import { keysToRead, TallyCounter } from '../../../api/data/range-tally.ts';
import { RESERVED_START } from '../../../api/data/reserved-keys.ts';
import { expiresOf, revisionOf } from '../../../api/format/record-codec.ts';
import { MAX_TXN_STORED_BYTES } from '../../../api/limits/cluster-limits.ts';
import {
  isVisible,
  type RangeReads,
  readNow,
  type ServedSlots,
  servedSlotsOf,
  type View,
  viewOf,
} from '../commands/list.ts';
import { keyAfter, keyOfRecord, recordKey } from '../format/key-layout.ts';
import type { Invalid, RangeVote, TxnPart } from '../format/txn-types.ts';
import type { StoreState } from '../state/store-state.ts';
import { invalid } from './conclude.ts';

/** What one entry may load: of each range, the keys that it needs and some more, in case these have expired. */
const ENTRY = { maxRanges: 8, maxKeys: 256, spareRows: 8, maxBytes: 64 * 1024 } as const;
const READ = { limit: 256, maxBytes: 1024 * 1024 } as const;
const TOO_MUCH_STORED = `the keys of the ranges hold more than ${MAX_TXN_STORED_BYTES} bytes on one shard`;
const EVERY_SLOT = servedSlotsOf(ALL_SLOTS);

const rowsOf = ({ start, end }: KeyRange): EngineRange => ({
  gte: recordKey(start),
  // An engine need not accept bounds in the wrong order, which an empty page of a list can have.
  lt: recordKey(end !== null && end.compare(start) < 0 ? start : (end ?? RESERVED_START)),
});

/** True if a `txn` entry is likely to be able to evaluate the part's ranges. Replicas rely on this, so it must not change. */
export const hasSmallRanges = ({ ranges = [] }: TxnPart): boolean =>
  ranges.length <= ENTRY.maxRanges && ranges.reduce((sum, range) => sum + keysToRead(range), 0) <= ENTRY.maxKeys;

/** Returns the rows that `loadedRangeVote` needs, for each range. */
export const rangesToLoad = (part: TxnPart): EngineRange[] =>
  part.ranges === undefined || !hasSmallRanges(part)
    ? []
    : part.ranges.map((range) => ({
        ...rowsOf(range),
        limit: keysToRead(range) + ENTRY.spareRows,
        maxBytes: ENTRY.maxBytes,
      }));

class Tallier {
  readonly #view: View;
  readonly #counters = new Map<number, TallyCounter>();
  #expiresMs = 0;
  /** The size of the records that were counted. */
  bytes = 0;

  constructor(view: View) {
    this.#view = view;
  }

  /** Counts further rows of the range with this number. Returns true if it has enough keys for its comparison. */
  add(number: number, range: RangeCompare, rows: readonly EngineRow[]): boolean {
    const counter = this.#counters.getOrInsertComputed(number, () => new TallyCounter());
    for (const row of rows) {
      const key = keyOfRecord(row.key);
      if (!isVisible(this.#view, key, row.value)) continue;
      counter.add(key, revisionOf(row.value));
      this.bytes += row.value.length;
      const timeMs = expiresOf(row.value);
      if (timeMs > this.#view.clockMs) this.#expiresMs = earlierExpiry(this.#expiresMs, timeMs);
      if (counter.count === keysToRead(range)) return true;
    }
    return false;
  }

  get vote(): RangeVote {
    const tallies = Array.from(this.#counters.values(), ({ tally }) => tally);
    return { tallies, slots: this.#view.served.ranges, expiresMs: this.#expiresMs };
  }
}

/**
 * Tallies the ranges from the rows that were loaded for this entry, or returns null if these are not enough. The shard
 * must serve all slots of the ranges, because its rows of other slots differ between replicas.
 */
export function loadedRangeVote(state: StoreState, part: TxnPart): RangeVote | null {
  if (!hasSmallRanges(part)) return null;
  const tallier = new Tallier(viewOf(state, EVERY_SLOT));
  for (const [i, loaded] of rangesToLoad(part).entries()) {
    const rows = state.loadedRanges[i];
    if (rows === undefined) throw new Error('invariant: a range was not loaded');
    if (!tallier.add(i, part.ranges![i]!, rows) && !isLastPage(rows, loaded)) return null;
  }
  return tallier.vote;
}

/**
 * Tallies the ranges in the served slots, all as they are now. Resolves to null once `isWanted` returns false. Rejects
 * with `CorruptStateError`.
 */
export function readRangeVote(
  state: StoreState,
  rows: ViewableRows,
  served: ServedSlots,
  ranges: readonly RangeCompare[],
  isWanted: () => boolean,
): Promise<RangeVote | Invalid | null> {
  const bounds = ranges.flatMap((range) => [rowsOf(range).gte, rowsOf(range).lt]).sort(Buffer.compare);
  const covered = { gte: bounds[0]!, lt: bounds.at(-1)! };
  return readNow(rows, tally(new Tallier(viewOf(state, served)), ranges, isWanted), covered);
}

function* tally(
  tallier: Tallier,
  ranges: readonly RangeCompare[],
  isWanted: () => boolean,
): RangeReads<RangeVote | Invalid | null> {
  for (const [i, range] of ranges.entries()) {
    let read = { ...rowsOf(range), ...READ, limit: Math.min(READ.limit, keysToRead(range) + ENTRY.spareRows) };
    for (let rows = yield read; !tallier.add(i, range, rows) && !isLastPage(rows, read); rows = yield read) {
      if (tallier.bytes > MAX_TXN_STORED_BYTES) return invalid('value_too_large', TOO_MUCH_STORED);
      if (!isWanted()) return null;
      read = { ...read, ...READ, gte: keyAfter(rows.at(-1)!.key) };
    }
  }
  return tallier.vote;
}
