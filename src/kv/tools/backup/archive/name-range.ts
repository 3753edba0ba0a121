/** Selects keys of a backup. A key's name is its bytes as a Latin-1 string, so names sort as keys do. */
import { rangeOf } from '../../../api/data/key-range.ts';
import { RESERVED_START } from '../../../api/data/reserved-keys.ts';
import type { WatchFilter } from '../../../api/watch/watch.ts';

/** One key, or all keys with a prefix. */
export type Selection = WatchFilter & { readonly kind: 'key' | 'prefix' };

/** Includes `start` and excludes `end`. */
export interface NameRange {
  readonly start: string;
  readonly end: string;
}

/** Includes the reserved keys. */
export const ALL_NAMES: NameRange = { start: '', end: '\u0100' };

/** The range never includes a reserved key. */
export function namesOf(selection: Selection): NameRange {
  const end = rangeOf(selection).end ?? RESERVED_START;
  return { start: selection.bytes.toString('latin1'), end: end.toString('latin1') };
}

export const isInRange = (name: string, { start, end }: NameRange): boolean => name >= start && name < end;

/** All keys except the reserved ones. */
export const USERS_KEYS = namesOf({ kind: 'prefix', bytes: Buffer.alloc(0) });
