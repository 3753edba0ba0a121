/**
 * Tracks the highest row key imported into each slot. A bulk copy arrives in that order, so a row above the mark cannot
 * exist yet and needs no lookup. Not persisted: after a restart every row is looked up, with the same result. The new
 * shard of a split has no marks either, and must not: it starts with the rows of a checkpoint.
 */
import { containsSlot, type SlotRanges } from '../../../../shardctrl/index.ts';

export class ImportHighWaterMarks {
  /** Latin-1 strings, which compare in byte order. Empty before the first key. */
  readonly #lastKeys = new Map<number, string>();

  /** Starts tracking an empty slot. Every key imported from now on must pass through `isNew`. */
  open(slot: number): void {
    this.#lastKeys.set(slot, '');
  }

  /** Returns a dry run of `isNew`, which leaves the real marks unchanged. It treats unowned slots as just opened. */
  rehearse(isUnowned: (slot: number) => boolean): (slot: number, key: Buffer) => boolean {
    const copy = new ImportHighWaterMarks();
    return (slot, key) => {
      const last = isUnowned(slot) ? '' : this.#lastKeys.get(slot);
      if (last !== undefined && !copy.#lastKeys.has(slot)) copy.#lastKeys.set(slot, last);
      return copy.isNew(slot, key);
    };
  }

  close(slots: SlotRanges): void {
    for (const slot of this.#lastKeys.keys()) if (containsSlot(slots, slot)) this.#lastKeys.delete(slot);
  }

  /** Returns true and advances the mark if the key is certainly absent. False means it may exist. */
  isNew(slot: number, key: Buffer): boolean {
    const last = this.#lastKeys.get(slot);
    if (last === undefined) return false;
    const text = key.toString('latin1');
    if (last >= text) return false;
    this.#lastKeys.set(slot, text);
    return true;
  }
}
