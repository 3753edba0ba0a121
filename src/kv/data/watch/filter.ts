/** Decides which events concern which watchers. */

import { containsSlot, slotOfKey } from '../../../shardctrl/index.ts';
import type { WatchFilter } from '../../api/index.ts';
import type { HistoryEvent } from '../../storage/store/index.ts';

type Marker = Exclude<HistoryEvent, { readonly key: Buffer }>;

/** Prefix watches follow a move by its `arrived` marker, and watches of one slot by `departed` (see change-merger.ts). */
function followsMarker({ kind, bytes }: WatchFilter, event: Marker): boolean {
  if (event.kind === 'arrived') return kind === 'prefix';
  return kind !== 'prefix' && containsSlot(event.slots, slotOfKey(bytes));
}

/** The watchers that have equal filters. */
interface FilterBucket<T> {
  readonly filter: WatchFilter;
  readonly watchers: Set<T>;
}

/** Matches events to watchers with one lookup per distinct filter length, however many watchers there are. */
export class FilterIndex<T extends { readonly filter: WatchFilter }> {
  /** By kind and bytes. */
  readonly #buckets = new Map<string, FilterBucket<T>>();
  /** The number of prefix and tag buckets of each length. */
  readonly #prefixLengths = new Map<number, number>();

  get isEmpty(): boolean {
    return this.#buckets.size === 0;
  }

  add(watcher: T): void {
    const { filter } = watcher;
    const name = nameOf(filter);
    const bucket = this.#buckets.getOrInsert(name, { filter, watchers: new Set() });
    if (bucket.watchers.size === 0) this.#count(filter, 1);
    bucket.watchers.add(watcher);
  }

  delete(watcher: T): void {
    const name = nameOf(watcher.filter);
    const watchers = this.#buckets.get(name)?.watchers;
    if (!watchers?.delete(watcher) || watchers.size > 0) return;
    this.#buckets.delete(name);
    this.#count(watcher.filter, -1);
  }

  /** Returns the items that concern each watcher, if any do. Watchers with equal filters share one array. */
  distribute<Item extends { readonly event: HistoryEvent }>(items: readonly Item[]): Map<T, readonly Item[]> {
    const byBucket = new Map<FilterBucket<T>, Item[]>();
    for (const item of items) {
      for (const bucket of this.#bucketsOf(item.event)) {
        const own = byBucket.get(bucket);
        if (own === undefined) byBucket.set(bucket, [item]);
        else own.push(item);
      }
    }
    const byWatcher = new Map<T, readonly Item[]>();
    for (const [{ watchers }, own] of byBucket) for (const watcher of watchers) byWatcher.set(watcher, own);
    return byWatcher;
  }

  #bucketsOf(event: HistoryEvent): FilterBucket<T>[] {
    if (!('key' in event)) return [...this.#buckets.values()].filter(({ filter }) => followsMarker(filter, event));
    const text = event.key.toString('latin1');
    const buckets = [this.#buckets.get(`key ${text}`)];
    for (const length of this.#prefixLengths.keys()) {
      if (length > text.length) continue;
      const prefix = text.slice(0, length);
      buckets.push(this.#buckets.get(`prefix ${prefix}`), this.#buckets.get(`tag ${prefix}`));
    }
    return buckets.filter((bucket) => bucket !== undefined);
  }

  #count({ kind, bytes }: WatchFilter, change: number): void {
    if (kind === 'key') return;
    const count = (this.#prefixLengths.get(bytes.length) ?? 0) + change;
    if (count === 0) this.#prefixLengths.delete(bytes.length);
    else this.#prefixLengths.set(bytes.length, count);
  }
}

const nameOf = ({ kind, bytes }: WatchFilter): string => `${kind} ${bytes.toString('latin1')}`;
