/** Tracks which slots have changed since their rows were last written. */
import { SLOT_COUNT } from '../../../../shardctrl/index.ts';

/** A set of changed slots in insertion order. Cheaper than `Set` to fill and clear in every apply round. */
export class DirtySlots {
  readonly #marks = new Uint8Array(SLOT_COUNT);
  readonly list: number[] = [];

  add(slot: number): void {
    if (this.#marks[slot] === 1) return;
    this.#marks[slot] = 1;
    this.list.push(slot);
  }

  clear(): void {
    for (const slot of this.list) this.#marks[slot] = 0;
    this.list.length = 0;
  }
}
