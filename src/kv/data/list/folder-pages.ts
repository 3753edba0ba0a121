/** What the folders of a merged page mean for its confirmation and its cursor. See api/data/folders.ts. */
import { folderOf, rangesBeside } from '../../api/data/folders.ts';
import { hasPrefix, isEmptyRange, prefixSuccessor, rangeUpTo } from '../../api/data/key-range.ts';
import type { ListRangeRequest } from '../../api/index.ts';
import { lockName, nameRange } from '../../storage/store/index.ts';
import type { Selection } from '../snapshot-reads/snapshot-methods.ts';
import type { MergedPage } from './list-coverage.ts';

/**
 * Returns the keys on which a page depends. Of a folder, that is only the key that represents it, so writes to busy
 * folders do not make the list repeat.
 */
export function selectionOf(request: ListRangeRequest, { items, next }: MergedPage): Selection {
  const range = rangeUpTo(request, next);
  if (request.folders === undefined) return nameRange(range);
  const folders = items.filter(({ folderBytes }) => folderBytes !== undefined);
  if (request.reverse) folders.reverse();
  const ranges = rangesBeside(
    range,
    folders.map((item) => folderOf(item)!),
  );
  return { names: folders.map(({ key }) => lockName(key)), ranges: ranges.map(nameRange) };
}

/** Returns where the next page begins. A page that ends within its last folder skips the rest, or would repeat it. */
export function boundAfterFolder(request: ListRangeRequest, { items, next }: MergedPage): Buffer | null {
  const folder = items.length === 0 ? null : folderOf(items.at(-1)!);
  if (next === null || folder === null || !hasPrefix(next, folder)) return next;
  const bound = request.reverse ? folder : prefixSuccessor(folder);
  if (bound === null) return null;
  return isEmptyRange({ ...request, [request.reverse ? 'end' : 'start']: bound }) ? null : bound;
}
