/** Lists keys like a directory, with `/` as the separator. */
import { boundBefore, prefixSuccessor } from '../../api/data/key-range.ts';
import { hasCode } from '../../client/errors.ts';
import type { CallOptions, ListedKey, ListedPage, QuorateClient } from '../../client/index.ts';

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
/** A node may return short pages. */
const MAX_REQUESTS = 4;

/** Returns the prefix up to and including its last `/`. */
export const folderOf = (path: Buffer): Buffer => Buffer.from(path.subarray(0, path.lastIndexOf('/') + 1));

type Range = { readonly prefix: Buffer; readonly start: Buffer | undefined; readonly reverse?: boolean } & CallOptions;
type Lister = Pick<QuorateClient, 'listPage'>;

/** Returns one page of the keys and folders under `prefix`, from `start` on. */
export async function listFolder(client: Lister, range: Range): Promise<Listing> {
  try {
    return await list(client, range, '/');
  } catch (error) {
    // Until the upgrade is finalized, the nodes cannot list folders. All keys are then shown in one flat list.
    if (!hasCode(error, 'upgrade_required')) throw error;
    return list(client, range, undefined);
  }
}

async function list(client: Lister, { start, ...range }: Range, delimiter: '/' | undefined): Promise<Listing> {
  const isFolder = (path: Buffer): boolean =>
    delimiter !== undefined && path.length > range.prefix.length && path.equals(folderOf(path));
  const endAfter = (path: Buffer): Buffer => (isFolder(path) ? prefixSuccessor(path)! : boundBefore(path, true));
  const bound = range.reverse ? { end: start && endAfter(start) } : { start };
  // The console polls, and looking at a busy prefix must not delay its writers.
  const options = { ...range, ...bound, delimiter, pageSize: MAX_ENTRIES + 1, keysOnly: true, atomic: false };
  const entries: Entry[] = [];
  let cursor: string | null = null;
  for (let requests = 1; ; requests++) {
    const page: ListedPage = await client.listPage({ ...options, cursor });
    entries.push(
      ...page.items.map((item) => ({ path: item.key, item })),
      ...(page.prefixes ?? []).map((path) => ({ path, item: null })),
    );
    entries.sort((a, b) => (range.reverse ? b.path.compare(a.path) : a.path.compare(b.path)));
    if (entries.length > MAX_ENTRIES)
      return { entries: entries.slice(0, MAX_ENTRIES), next: entries[MAX_ENTRIES]!.path };
    cursor = page.cursor;
    if (cursor === null) return { entries, next: null };
    if (requests >= MAX_REQUESTS && entries.length > 1)
      return { entries: entries.slice(0, -1), next: entries.at(-1)!.path };
  }
}
