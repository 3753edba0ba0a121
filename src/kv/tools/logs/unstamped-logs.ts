/**
 * Keeps the counter and the entries in agreement for logs without stamps, which no shard may be protecting. If an entry
 * lay beyond the counter, every append would fail with `conflict`. Such a log is recognized by its name, its value and its
 * entries.
 */
import { hasPrefix } from '../../api/data/key-range.ts';
import { entryKey, logOf, positionOf } from '../../api/data/log-keys.ts';
import { hasCode } from '../../client/errors.ts';
import type { ListedKey, QuorateClient } from '../../client/index.ts';
import { counterOf, readCounters } from './counters.ts';

interface Pair {
  readonly key: Buffer;
  readonly value: Buffer | null;
}

/** Returns the writes that would set the counter of a log back, below an entry that the cluster has. */
export async function rewindingWrites<T extends Pair>(client: QuorateClient, writes: readonly T[]): Promise<Set<T>> {
  const candidates = writes.filter((write) => counterOf(write) !== null);
  const found = new Set<T>();
  const counters = await readCounters(
    client,
    candidates.map(({ key }) => key),
  );
  for (const [i, write] of candidates.entries()) {
    const [saved, live] = [counterOf(write)!, counters[i]!.last];
    if (live !== null && live > saved && (await hasEntry(client, write.key, saved + 1n, live))) found.add(write);
  }
  return found;
}

async function hasEntry(client: QuorateClient, log: Buffer, first: bigint, last: bigint): Promise<boolean> {
  const range = { start: entryKey(log, first), end: entryKey(log, last + 1n) };
  try {
    for await (const { key } of client.list({ ...range, keysOnly: true, pageSize: 10, atomic: false }))
      if (positionOf(log, key) !== null) return true;
  } catch (error) {
    if (!hasCode(error, 'permission_denied')) throw error;
  }
  return false;
}

interface ListedCounter {
  readonly key: Buffer;
  /** The value and the revision that were listed, or 0 if the key did not exist. */
  readonly position: bigint;
  readonly revision: bigint;
  /** The value at the latest read, or null once the key has turned out not to count the keys below it. */
  latest: bigint | null;
}

/**
 * Finds the entries that were appended while a list was running. A counter sorts before its entries, so it is listed
 * first, and does not include the entries that are appended before the list reaches them. An entry with a
 * stamp is never late, because its copy raises the counter.
 */
export class LateEntries {
  readonly #client: QuorateClient;
  readonly #prefix: Buffer;
  /** The counters whose names are prefixes of the latest key, shortest first. */
  readonly #counters: ListedCounter[] = [];

  /** @param prefix the prefix of the list */
  constructor(client: QuorateClient, prefix: Buffer) {
    this.#client = client;
    this.#prefix = prefix;
  }

  /** Returns the page without its late entries. Must get every page, in order. */
  async omitFrom(page: readonly ListedKey[]): Promise<ListedKey[]> {
    const kept: ListedKey[] = [];
    for (const item of page) {
      const counter = item.logStamp === undefined ? this.#counterBelow(item) : null;
      if (counter === null || !(await this.#isCounted(counter, item))) kept.push(item);
      const position = counterOf(item);
      if (position !== null)
        this.#counters.push({ key: item.key, position, revision: BigInt(item.revision), latest: position });
    }
    return kept;
  }

  /** If the item looks like an entry that is newer than its listed counter, returns that counter. */
  #counterBelow({ key, revision }: ListedKey): ListedCounter | null {
    const counters = this.#counters;
    while (counters.length > 0 && !hasPrefix(key, counters.at(-1)!.key)) counters.pop();
    const log = logOf(key);
    if (log === null || !hasPrefix(log, this.#prefix)) return null;
    const position = positionOf(log, key)!;
    let counter = counters.find((each) => each.key.equals(log));
    // The log may have been created after the list had passed its name.
    if (counter === undefined && position === 1n) {
      counter = { key: log, position: 0n, revision: 0n, latest: 0n };
      counters.push(counter);
    }
    return counter !== undefined && position > counter.position && BigInt(revision) > counter.revision ? counter : null;
  }

  /** True if the counter has reached the entry by now. Otherwise the key only resembles an entry, and must be kept. */
  async #isCounted(counter: ListedCounter, { key }: ListedKey): Promise<boolean> {
    const position = positionOf(counter.key, key)!;
    if (counter.latest !== null && position > counter.latest) {
      const stored = await this.#client.get(counter.key);
      const latest = counterOf({ key: counter.key, value: stored?.value ?? null });
      counter.latest = latest !== null && latest >= position ? latest : null;
    }
    return counter.latest !== null && position <= counter.latest;
  }
}
