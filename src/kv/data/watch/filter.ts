/** Decides which events concern which watchers. */

import { containsSlot, slotOfKey } from '../../../shardctrl/index.js';
import type { WatchFilter } from '../../api/index.js';
import type { HistoryEvent } from '../../storage/store/index.js';

/** Prefix watches follow a move by its `arrived` marker, and key watches by `departed` (see change-merger.ts). */
export function matches({ kind, bytes }: WatchFilter, event: HistoryEvent): boolean {
  if (event.kind === 'arrived') return kind === 'prefix';
  if (event.kind === 'departed') return kind === 'key' && containsSlot(event.slots, slotOfKey(bytes));
  return bytes.equals(kind === 'key' ? event.key : event.key.subarray(0, bytes.length));
}

/** Finds the watchers of a key with one lookup per distinct filter length, however many watchers there are. */
export class FilterIndex<T extends { readonly filter: WatchFilter }> {
  readonly #byLength = new Map<number, Map<string, Set<T>>>();

  get isEmpty(): boolean {
    return this.#byLength.size === 0;
  }

  add(watcher: T): void {
    const text = watcher.filter.bytes.toString('latin1');
    const byText = this.#byLength.get(text.length) ?? new Map<string, Set<T>>();
    byText.set(text, (byText.get(text) ?? new Set<T>()).add(watcher));
    this.#byLength.set(text.length, byText);
  }

  delete(watcher: T): void {
    const text = watcher.filter.bytes.toString('latin1');
    const byText = this.#byLength.get(text.length);
    byText?.get(text)?.delete(watcher);
    if (byText?.get(text)?.size === 0) byText.delete(text);
    if (byText?.size === 0) this.#byLength.delete(text.length);
  }

  watchersOf(key: Buffer): T[] {
    const text = key.toString('latin1');
    const found: T[] = [];
    for (const [length, byText] of this.#byLength) {
      for (const watcher of byText.get(text.slice(0, length)) ?? []) {
        if (watcher.filter.kind === 'prefix' || length === text.length) found.push(watcher);
      }
    }
    return found;
  }
}
