/** Finds the locks that are held. A lock is a key with a lease, and there is no index of them, so this scans keys. */
import { boundBefore } from '../../api/data/key-range.ts';
import type { CallOptions, LockInfo, QuorateClient } from '../../client/index.ts';

export interface FoundLock extends LockInfo {
  readonly name: Buffer;
}

/** One search reads this many pages of keys, and inspects this many keys that may be locks. */
const MAX_PAGES = 10;
const MAX_CANDIDATES = 50;
/** The console polls, and looking at a busy prefix must not delay its writers. */
const PAGE = { pageSize: 1_000, keysOnly: true, atomic: false } as const;

/**
 * Returns the locks whose names follow `after`. `last` is the last key that was searched, or null if no keys remain.
 * @param prefixes in order, and without overlaps
 */
export async function findLocks(
  client: QuorateClient,
  prefixes: readonly Buffer[],
  after: Buffer | null,
  options: CallOptions,
): Promise<{ locks: FoundLock[]; last: Buffer | null }> {
  const names: Buffer[] = [];
  const left = [...prefixes];
  let last = after;
  for (let pages = 0; left.length > 0 && pages < MAX_PAGES && names.length < MAX_CANDIDATES;) {
    const start = last === null ? undefined : boundBefore(last, true);
    const { items, cursor } = await client.listPage({ prefix: left[0]!, start, ...PAGE, ...options });
    for (const { key, lease, contentType } of items) {
      last = key;
      if (lease !== undefined && contentType === 'application/json' && names.push(key) === MAX_CANDIDATES) break;
    }
    if (cursor !== null) pages++;
    else if (names.length < MAX_CANDIDATES) left.shift();
  }
  const states = await Promise.all(names.map((name) => client.inspectLock(name, options)));
  const locks = states.flatMap((state, i) =>
    state === null || state.holder === null ? [] : { ...state, name: names[i]! },
  );
  return { locks, last: left.length > 0 ? last : null };
}
