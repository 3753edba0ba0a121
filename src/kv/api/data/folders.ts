/**
 * A list with a delimiter returns a *folder* in place of the keys that have the delimiter after the list's prefix. The
 * folder is such a key up to and including the delimiter. Between shards, one of those keys represents it.
 */
import { prefixSuccessor } from './key-range.ts';
import type { Folders, KeyRange, ListItem } from './keys.ts';

/** Returns the length of the key's folder, or 0 if it has none. */
export function folderBytesOf(key: Buffer, { prefixBytes, delimiter }: Folders): number {
  const at = key.indexOf(delimiter, prefixBytes);
  return at < 0 ? 0 : at + delimiter.length;
}

/** Returns the folder that an item represents, or null if the item is a key. */
export const folderOf = ({ key, folderBytes }: Pick<ListItem, 'key' | 'folderBytes'>): Buffer | null =>
  folderBytes === undefined ? null : key.subarray(0, folderBytes);

/** Returns the parts of a range that lie outside the folders, which must be in ascending order. */
export function rangesBeside(range: KeyRange, folders: readonly Buffer[]): KeyRange[] {
  const starts = [range.start, ...folders.map(prefixSuccessor)];
  return starts.flatMap((start, i) => (start === null ? [] : { start, end: folders[i] ?? range.end }));
}
