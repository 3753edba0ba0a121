/**
 * Estimates how many of a shard's keys have a prefix, in a time that does not grow with the data. A small range is
 * counted. For a large one, slots are drawn in proportion to their keys, and the matching share of each is read from the
 * slot index (Hansen and Hurwitz, 1943).
 */

import type { EngineSnapshot, ViewableRows } from '../../../../raft/index.ts';
import { isLastPage } from '../../../../raft/sorted-rows.ts';
import { countSlots, SLOT_COUNT } from '../../../../shardctrl/index.ts';
import { prefixSuccessor } from '../../../api/data/key-range.ts';
import type { KeyEstimate } from '../../../api/data/keys.ts';
import { expiresOf } from '../../../api/format/record-codec.ts';
import {
  keyAfter,
  keyOfSlotIndex,
  recordKey,
  slotIndexKey,
  slotOfRow,
  Table,
  tableStart,
} from '../format/key-layout.ts';
import { lockName } from '../format/txn-keys.ts';
import type { StoreState } from '../state/store-state.ts';
import { NO_VALUE, type ServedSlots } from './list.ts';

/** Shards divide `counted` and `draws` by their slots. Large ranges share `counted` and `records`. */
const SAMPLE = { counted: 4_096, draws: 384, indexRows: 16_384, records: 32, bytes: 1_048_576 } as const;
const MIN_SHARE = 1 / 32;
/** Drawing ends early once this many slots have given this many keys of each range. */
const ENOUGH = { draws: 32, matches: 400 } as const;
/** Its multiples modulo 1 are spread evenly, however early the sequence is cut off. */
const GOLDEN_RATIO = (Math.sqrt(5) - 1) / 2;

interface Range {
  readonly prefix: Buffer;
  keys: number;
  /** The expiry times of some of the keys. */
  expiries: number[];
}

const rowsWith = (first: Buffer, last = first) => ({ gte: first, lt: prefixSuccessor(last)!, maxBytes: SAMPLE.bytes });
const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0);

/** @param nowMs the cluster time, from which TTLs count */
export async function estimateKeys(
  { slots }: StoreState,
  rows: ViewableRows,
  served: ServedSlots,
  prefixes: readonly Buffer[],
  nowMs: number,
): Promise<KeyEstimate[]> {
  const share = Math.max(MIN_SHARE, countSlots(served.ranges) / SLOT_COUNT);
  const keysBySlot = Array.from(slots.keys, (keys, slot) => keys * served.has[slot]!);
  const snapshot = rows.snapshotRange({ gte: tableStart(Table.Record), lt: tableStart(Table.SlotIndex + 1) }, false);
  const [ranges, large]: [Range[], Range[]] = [[], []];
  try {
    for (const prefix of prefixes) {
      const page = { ...rowsWith(recordKey(prefix)), limit: Math.ceil((share * SAMPLE.counted) / (1 + large.length)) };
      const first = await snapshot.range(page);
      const expiries = first.filter(({ key }) => served.has[slotOfRow(key)!]).map(({ value }) => expiresOf(value));
      ranges.push({ prefix, keys: expiries.length, expiries });
      if (!isLastPage(first, page)) large.push(ranges.at(-1)!);
    }
    if (large.length > 0 && sum(keysBySlot) > 0) await draw(snapshot, keysBySlot, large, share * SAMPLE.draws);
  } finally {
    await snapshot.close();
  }
  return ranges.map(({ keys, expiries }) => {
    const ttlsMs = expiries.flatMap((expiresMs) => (expiresMs === 0 ? [] : Math.max(0, expiresMs - nowMs)));
    const scale = keys / Math.max(1, expiries.length);
    return { keys, expiring: scale * ttlsMs.length, ttlSumMs: scale * sum(ttlsMs) };
  });
}

/** Corrects the figures of `ranges`, which so far describe only their first keys, from up to `maxDraws` slots. */
async function draw(snapshot: EngineSnapshot, keysBySlot: readonly number[], ranges: Range[], maxDraws: number) {
  const total = sum(keysBySlot);
  const prefixes = ranges.map(({ prefix }) => prefix).sort(Buffer.compare);
  const samples = ranges.map((range) => ({ range, shares: 0, matches: 0, expiries: [] as number[] }));
  let [draws, indexRows] = [0, 0];
  const isEnough = (): boolean => draws >= ENOUGH.draws && samples.every(({ matches }) => matches >= ENOUGH.matches);
  while (draws < maxDraws && indexRows < SAMPLE.indexRows && !isEnough()) {
    const point = (++draws * GOLDEN_RATIO) % 1;
    let slot = 0;
    for (let left = point * total; left >= keysBySlot[slot]!; slot++) left -= keysBySlot[slot]!;
    // A hash tag can put more keys into a slot than are read. Taking the slot's total instead would reveal other keys.
    const page = rowsWith(slotIndexKey(slot, prefixes[0]), slotIndexKey(slot, prefixes.at(-1)));
    const rows = await snapshot.range({ ...page, limit: SAMPLE.indexRows, value: NO_VALUE });
    const names = rows.map(({ key }) => lockName(keyOfSlotIndex(key)));
    indexRows += rows.length;
    for (const sample of samples) {
      const prefix = lockName(sample.range.prefix);
      const found = names.filter((name) => name.startsWith(prefix));
      sample.matches += found.length;
      sample.shares += found.length / keysBySlot[slot]!;
      if (found.length === 0 || sample.expiries.length >= SAMPLE.records / samples.length) continue;
      const gte = recordKey(Buffer.from(found[Math.floor(point * found.length)]!, 'latin1'));
      for (const { value } of await snapshot.range({ gte, lt: keyAfter(gte) })) sample.expiries.push(expiresOf(value));
    }
  }
  for (const { range, shares, expiries } of samples) {
    range.keys = Math.max(range.keys, (total * shares) / draws);
    if (expiries.length > 0) range.expiries = expiries;
  }
}
