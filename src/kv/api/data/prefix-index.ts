/** Finds the prefixes of a key among a fixed set, by binary search and without allocating. */
import { compareBytes } from '../../../raft/byte-reader.ts';

interface Entry<T> {
  readonly prefix: Buffer;
  /** The entry of the longest other prefix of `prefix`. */
  readonly parent: Entry<T> | undefined;
  /** The items of this entry and its ancestors. */
  readonly items: readonly T[];
}

const NONE: readonly never[] = [];

/** Returns the entry or its nearest ancestor whose prefix the key has. */
function enclosing<T>(entry: Entry<T> | undefined, key: Uint8Array): Entry<T> | undefined {
  if (entry === undefined) return undefined;
  let shared = 0;
  while (shared < entry.prefix.length && entry.prefix[shared] === key[shared]) shared++;
  let found: Entry<T> | undefined = entry;
  while (found !== undefined && found.prefix.length > shared) found = found.parent;
  return found;
}

export class PrefixIndex<T> {
  /** In ascending order. */
  readonly #entries: Entry<T>[] = [];

  /** The prefixes must be distinct. */
  constructor(items: Iterable<readonly [prefix: Buffer, item: T]>) {
    for (const [prefix, item] of [...items].sort(([a], [b]) => a.compare(b))) {
      const parent = enclosing(this.#entries.at(-1), prefix);
      this.#entries.push({ prefix, parent, items: [...(parent?.items ?? []), item] });
    }
  }

  /** Returns the items whose prefix the key has, the shortest prefix first. */
  matching(key: Uint8Array): readonly T[] {
    const entries = this.#entries;
    let low = 0;
    for (let high = entries.length; low < high;) {
      const middle = (low + high) >> 1;
      if (compareBytes(entries[middle]!.prefix, key) <= 0) low = middle + 1;
      else high = middle;
    }
    // Every prefix of the key is also a prefix of the last entry that does not sort after the key.
    return low === 0 ? NONE : (enclosing(entries[low - 1], key)?.items ?? NONE);
  }
}
