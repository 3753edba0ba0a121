/**
 * Merges the pages of several shards into one list page. Each slot's keys come from exactly one shard that served the
 * slot when it was read, so a key appears exactly once even while its slot migrates.
 */
import {
  ALL_SLOTS,
  containsSlot,
  equalSlots,
  intersectSlots,
  type SlotRanges,
  slotOfKey,
  subtractSlots,
} from '../../../shardctrl/index.js';
import type { ListItem, ListPage } from '../../storage/store/index.js';

type Page<Item> = Omit<ListPage, 'items'> & { readonly items: readonly Item[] };

interface ShardPage<Item> {
  readonly page: Page<Item>;
  /** The slots to take from the page; null for all that it covers. */
  readonly slots: SlotRanges | null;
}

export interface MergedPage<Item = ListItem> {
  /** In byte order of the key. */
  readonly items: readonly Item[];
  /** First key of the next page, or null at the end. */
  readonly next: Buffer | null;
}

const bytesOf = (items: readonly ListItem[]): number =>
  items.reduce((sum, { key, value }) => sum + key.length + value.length, 0);

export class ListCoverage<Item extends ListItem = ListItem> {
  #pages: ShardPage<Item>[] = [];
  #bytes = 0;
  #missing: SlotRanges = ALL_SLOTS;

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

  /** Uses the page for those of its slots that are still missing. All pages must be for the same key range. */
  add(page: Page<Item>): void {
    const slots = intersectSlots(page.served, this.#missing);
    if (slots.length === 0) return;
    this.#missing = subtractSlots(this.#missing, slots);
    this.#pages.push({ page, slots: equalSlots(slots, page.served) ? null : slots });
    this.#bytes += bytesOf(page.items);
  }

  /** Drops the items that cannot be part of the result of `merge` with these arguments, whatever pages follow. */
  prune(limit: number, maxBytes: number): void {
    const merged = this.merge(limit, maxBytes);
    this.#pages = [{ page: { ...merged, served: [] }, slots: null }];
    this.#bytes = bytesOf(merged.items);
  }

  /**
   * Returns up to `limit` items and `maxBytes` of keys and values; the first item is exempt from `maxBytes`. Stops
   * where the earliest truncated page stops, because that shard may hold further keys.
   */
  merge(limit: number, maxBytes: number): MergedPage<Item> {
    let bound: Buffer | null = null;
    for (const { page } of this.#pages) {
      if (page.next !== null && (bound === null || page.next.compare(bound) < 0)) bound = page.next;
    }
    const all = this.#pages.flatMap(({ page, slots }) =>
      page.items.filter(
        ({ key }) =>
          (bound === null || key.compare(bound) < 0) && (slots === null || containsSlot(slots, slotOfKey(key))),
      ),
    );
    all.sort((a, b) => a.key.compare(b.key));
    const items: Item[] = [];
    let bytes = 0;
    for (const item of all) {
      bytes += item.key.length + item.value.length;
      if (items.length === limit || (items.length > 0 && bytes > maxBytes)) return { items, next: item.key };
      items.push(item);
    }
    return { items, next: bound };
  }
}
