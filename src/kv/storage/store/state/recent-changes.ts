/**
 * The keys that were written or locked and the slots that were given up since a snapshot read began. Local to this
 * process, and kept only while there are such reads. See docs/design/snapshot-reads.md.
 *
 * Expiry is not recorded. A key is gone as soon as the shard's clock passes its time, whenever its row is removed.
 */
import { intersectSlots, type SlotRanges } from '../../../../shardctrl/index.ts';
import { lockName } from '../format/txn-keys.ts';

/** The newest changes are kept up to at least this total size, and at most twice this size. */
const KEPT_BYTES = 1024 * 1024;
const CHANGE_BYTES = 64;

/** `index` is the log entry. `name` is a key in the form of `LockKey.name`. */
type Change = { readonly index: number } & (
  | { readonly kind: 'written' | 'locked'; readonly name: string }
  | { readonly kind: 'moved'; readonly slots: SlotRanges }
);

export class RecentChanges {
  /** All changes after this log index are known. Infinite while nothing is recorded. */
  #floor = Number.POSITIVE_INFINITY;
  #entryIndex = 0;
  #older: Change[] = [];
  #newer: Change[] = [];
  #newerBytes = 0;

  /** Call before each entry is applied. */
  beginEntry(index: number): void {
    this.#entryIndex = index;
  }

  /** Records changes from now on. Returns the log index of the current state, for `find`. */
  start(appliedIndex: number): number {
    const index = Math.max(appliedIndex, this.#entryIndex);
    this.#floor = Math.min(this.#floor, index);
    return index;
  }

  stop(): void {
    this.#floor = Number.POSITIVE_INFINITY;
    this.#older = [];
    this.#newer = [];
    this.#newerBytes = 0;
  }

  addKey(kind: 'written' | 'locked', key: Uint8Array): void {
    if (this.#floor <= this.#entryIndex) this.#add({ kind, index: this.#entryIndex, name: lockName(key) }, key.length);
  }

  addMovedSlots(slots: SlotRanges): void {
    if (this.#floor <= this.#entryIndex) this.#add({ kind: 'moved', index: this.#entryIndex, slots }, 0);
  }

  #add(change: Change, bytes: number): void {
    this.#newer.push(change);
    this.#newerBytes += CHANGE_BYTES + bytes;
    if (this.#newerBytes < KEPT_BYTES) return;
    this.#floor = Math.max(this.#floor, this.#older.at(-1)?.index ?? 0);
    this.#older = this.#newer;
    this.#newer = [];
    this.#newerBytes = 0;
  }

  /**
   * Looks for a change of this kind to a matching key, or for the loss of one of `slots`, after the log index `after`.
   * Returns `forgotten` if the record does not reach back that far.
   */
  find<Kind extends 'written' | 'locked'>(
    kind: Kind,
    after: number,
    matches: (name: string) => boolean,
    slots: SlotRanges,
  ): Kind | 'moved' | 'forgotten' | null {
    if (after < this.#floor) return 'forgotten';
    for (const changes of [this.#newer, this.#older]) {
      for (let i = changes.length - 1; i >= 0; i--) {
        const change = changes[i]!;
        if (change.index <= after) return null;
        if (change.kind === 'moved') {
          if (intersectSlots(change.slots, slots).length > 0) return 'moved';
        } else if (change.kind === kind && matches(change.name)) {
          return kind;
        }
      }
    }
    return null;
  }
}
