/**
 * Merges the pages of several shards into one list page. Each slot's keys come from exactly one shard that served the
 * slot when it was read, so a key appears exactly once even while its slot migrates.
 */

import { compareBytes } from '../../../raft/byte-reader.ts';
import { countWhile } from '../../../raft/sorted-rows.ts';
import {
  ALL_SLOTS,
  containsSlot,
  equalSlots,
  intersectSlots,
  type SlotRanges,
  slotOfKey,
  subtractSlots,
  unionSlots,
} from '../../../shardctrl/index.ts';
import { folderOf } from '../../api/data/folders.ts';
import { boundBefore, hasPrefix } from '../../api/data/key-range.ts';
import type { ListItem, ListPage } from '../../storage/store/index.ts';

/** The keys of `slots`, as far as one shard's page has them. */
export interface CoveredPart<Item, Source> {
  readonly source: Source;
  readonly slots: SlotRanges;
  items: readonly Item[];
  next: Buffer | null;
  /** The page ends at `next` only because the shard was asked for less than a whole page. It can be read further. */
  isCutShort: boolean;
}

export interface MergedPage<Item = ListItem> {
  /** In the order of the list. */
  readonly items: readonly Item[];
  /** Where the next page begins, as in `ListPage`. */
  readonly next: Buffer | null;
}

/** Returns the size of the items' keys and values. */
export const bytesOf = (items: readonly ListItem[]): number =>
  items.reduce((sum, { key, value }) => sum + key.length + value.length, 0);

/** Several shards can report one folder, and its keys are adjacent. */
const isFirstOfFolder = (item: ListItem, i: number, all: readonly ListItem[]): boolean =>
  item.folderBytes === undefined || i === 0 || !hasPrefix(all[i - 1]!.key, folderOf(item)!);

export class ListCoverage<Item extends ListItem = ListItem, Source = void> {
  readonly #reverse: boolean;
  #parts: CoveredPart<Item, Source>[] = [];
  #bytes = 0;
  #missing: SlotRanges;

  /** @param slots those that can have keys of the range */
  constructor(slots = ALL_SLOTS, reverse = false) {
    this.#missing = slots;
    this.#reverse = reverse;
  }

  /** Slots that no page has covered so far. */
  get missing(): SlotRanges {
    return this.#missing;
  }

  /** The size of the keys and values held. */
  get bytes(): number {
    return this.#bytes;
  }

  get complete(): boolean {
    return this.#missing.length === 0;
  }

  get parts(): readonly Readonly<CoveredPart<Item, Source>>[] {
    return this.#parts;
  }

  /** Uses the page for those of its slots that are still missing. All pages must be for the same key range. */
  add(page: Omit<ListPage, 'items'> & { readonly items: readonly Item[] }, source: Source, isCutShort = false): void {
    const slots = intersectSlots(page.served, this.#missing);
    if (slots.length === 0) return;
    this.#missing = subtractSlots(this.#missing, slots);
    const isWhole = equalSlots(slots, page.served);
    const items = isWhole ? page.items : page.items.filter(({ key }) => containsSlot(slots, slotOfKey(key)));
    this.#parts.push({ source, slots, items, next: page.next, isCutShort });
    this.#bytes += bytesOf(items);
  }

  /** Makes the slots of an outdated part missing again. */
  remove(part: CoveredPart<Item, Source>): void {
    this.#parts = this.#parts.filter((other) => other !== part);
    this.#missing = unionSlots(this.#missing, part.slots);
    this.#bytes -= bytesOf(part.items);
  }

  /** Removes items from a part. Returns true if there were any. */
  removeItems(part: CoveredPart<Item, Source>, test: (item: Item) => boolean): boolean {
    if (!part.items.some(test)) return false;
    const removed = part.items.filter(test);
    part.items = part.items.filter((item) => !test(item));
    this.#bytes -= bytesOf(removed);
    return true;
  }

  /** Drops the items that cannot be part of the result of `merge` with these arguments, whatever pages follow. */
  prune(limit: number, maxBytes: number): void {
    const next = this.furthestEnd(limit, maxBytes);
    for (const part of this.#parts) {
      if (!this.removeItems(part, ({ key }) => !this.isBefore(key, next))) continue;
      part.next = next;
      part.isCutShort = false;
    }
  }

  /** Returns where the result of `merge` ends at the latest, even if the parts that were cut short are read further. */
  furthestEnd(limit: number, maxBytes: number): Buffer | null {
    const finalParts = this.#parts.filter(({ isCutShort }) => !isCutShort);
    return this.#mergeUpTo(finalParts, limit, maxBytes).next;
  }

  /** True if the key belongs to a page that ends at `next`. */
  isBefore(key: Buffer, next: Buffer | null): boolean {
    return next === null || (this.#reverse ? compareBytes(key, next) >= 0 : compareBytes(key, next) < 0);
  }

  /**
   * Returns up to `limit` items and `maxBytes` of keys and values; the first item is exempt from `maxBytes`. Stops
   * where the earliest truncated page stops, because that shard may hold further keys.
   */
  merge(limit: number, maxBytes: number): MergedPage<Item> {
    return this.#mergeUpTo(this.#parts, limit, maxBytes);
  }

  /** Merges the items of all parts, up to the earliest end of the parts in `limiting`. */
  #mergeUpTo(limiting: readonly CoveredPart<Item, Source>[], limit: number, maxBytes: number): MergedPage<Item> {
    let bound: Buffer | null = null;
    for (const { next } of limiting) if (next !== null && this.isBefore(next, bound)) bound = next;
    const runs = this.#parts.map(({ items }) =>
      items.slice(
        0,
        countWhile(items, ({ key }) => this.isBefore(key, bound)),
      ),
    );
    const direction = this.#reverse ? -1 : 1;
    const order = (a: Item, b: Item): number => direction * compareBytes(a.key, b.key);
    const all =
      runs.length === 1
        ? runs[0]!
        : ([] as Item[])
            .concat(...runs)
            .sort(order)
            .filter(isFirstOfFolder);
    let bytes = 0;
    const count = all.findIndex(({ key, value }, i) => {
      bytes += key.length + value.length;
      return i === limit || (i > 0 && bytes > maxBytes);
    });
    return count < 0
      ? { items: all, next: bound }
      : { items: all.slice(0, count), next: boundBefore(all[count]!.key, this.#reverse) };
  }
}
