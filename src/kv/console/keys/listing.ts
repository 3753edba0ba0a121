/** Lists keys like a directory, with `/` as the separator. */
import { boundBefore, prefixSuccessor } from '../../api/data/key-range.ts';
import type { CallOptions, ListedKey, QuorateClient } from '../../client/index.ts';

export interface Entry {
  /** A key, or the prefix of a folder including its last `/`. */
  readonly path: Buffer;
  /** Null for a folder. */
  readonly item: ListedKey | null;
}

interface Listing {
  readonly entries: readonly Entry[];
  /** Where the next page starts, or null on the last page. */
  readonly next: Buffer | null;
}

const MAX_ENTRIES = 100;
/** Each large folder takes one request, which reads every shard. */
const MAX_REQUESTS = 16;

/** Returns the prefix up to and including its last `/`. */
export const folderOf = (path: Buffer): Buffer => Buffer.from(path.subarray(0, path.lastIndexOf('/') + 1));

/** Returns one page of the keys and folders under `prefix`, from `start` on. Skips over the contents of folders. */
export async function listFolder(
  client: Pick<QuorateClient, 'listPage'>,
  {
    start,
    ...range
  }: { readonly prefix: Buffer; readonly start: Buffer | undefined; readonly reverse?: boolean } & CallOptions,
): Promise<Listing> {
  const entries: Entry[] = [];
  const isFolder = (path: Buffer): boolean => path.length > range.prefix.length && path.equals(folderOf(path));
  const endAfter = (path: Buffer): Buffer => (isFolder(path) ? prefixSuccessor(path)! : boundBefore(path, true));
  let bound = range.reverse ? { end: start && endAfter(start) } : { start };
  for (let requests = 1; ; requests++) {
    // The console polls, and looking at a busy prefix must not delay its writers.
    const { items, cursor } = await client.listPage({
      ...range,
      ...bound,
      pageSize: MAX_ENTRIES + 1,
      keysOnly: true,
      atomic: false,
    });
    for (const item of items) {
      const end = item.key.indexOf('/', range.prefix.length) + 1;
      const entry = end === 0 ? { path: item.key, item } : { path: Buffer.from(item.key.subarray(0, end)), item: null };
      if (entries.at(-1)?.path.equals(entry.path)) continue;
      if (entries.length === MAX_ENTRIES) return { entries, next: entry.path };
      entries.push(entry);
    }
    const last = entries.at(-1);
    if (cursor === null || last === undefined) return { entries, next: null };
    if (requests === MAX_REQUESTS) return { entries: entries.slice(0, -1), next: last.path };
    bound = range.reverse
      ? { end: last.path }
      : { start: last.item === null ? prefixSuccessor(last.path)! : last.path };
  }
}
