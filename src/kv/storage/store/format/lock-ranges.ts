/** The ranges that a transaction compares, in the form in which it locks them. */
import { ALL_SLOTS, intersectSlots, type SlotRanges } from '../../../../shardctrl/index.ts';
import { slotOfRange } from '../../../api/data/key-range.ts';
import type { KeyRange } from '../../../api/data/keys.ts';
import { RESERVED_START } from '../../../api/data/reserved-keys.ts';
import { lockName } from './txn-keys.ts';

/** A range in the form of `LockKey.name`. Such strings sort like the keys. */
export interface NameRange {
  readonly start: string;
  readonly end: string;
}

export interface LockRange extends NameRange {
  /** The slots that can have keys of the range. */
  readonly slots: SlotRanges;
}

export const nameRange = ({ start, end }: KeyRange): NameRange => ({
  start: lockName(start),
  end: lockName(end ?? RESERVED_START),
});

export const keyRangeOf = ({ start, end }: NameRange): KeyRange => ({
  start: Buffer.from(start, 'latin1'),
  end: Buffer.from(end, 'latin1'),
});

export function slotsOfRange(range: KeyRange): SlotRanges {
  const slot = slotOfRange(range);
  return slot === null ? ALL_SLOTS : [[slot, slot]];
}

export const lockRange = (range: KeyRange): LockRange => ({ ...nameRange(range), slots: slotsOfRange(range) });

export const isInRanges = (ranges: readonly NameRange[], name: string): boolean =>
  ranges.some(({ start, end }) => name >= start && name < end);

export function hasNameIn(ranges: readonly NameRange[], names: Iterable<string>): boolean {
  if (ranges.length > 0) for (const name of names) if (isInRanges(ranges, name)) return true;
  return false;
}

/** True if any of the ranges can have keys in the slots. */
export const reachSlots = (ranges: readonly LockRange[], slots: SlotRanges): boolean =>
  ranges.some((range) => intersectSlots(range.slots, slots).length > 0);
