/**
 * Leaves out the items that have expired since their export. Written with a time in the past, such an item would
 * delete a key of the same name that has been created meanwhile.
 */
import type { Item } from './items.ts';

export class ExpiredItems {
  count = 0;
  readonly #readNowMs: () => Promise<number>;
  #nowMs: number | undefined;

  /** @param readNowMs returns the destination's Unix time. It is called once, for the first item with a time of expiry. */
  constructor(readNowMs: () => Promise<number>) {
    this.#readNowMs = readNowMs;
  }

  async *omitFrom<T extends Item>(items: AsyncIterable<T>): AsyncGenerator<T> {
    for await (const item of items) {
      if (item.expiresAtMs !== undefined) this.#nowMs ??= await this.#readNowMs();
      if (item.expiresAtMs !== undefined && item.expiresAtMs <= this.#nowMs!) this.count++;
      else yield item;
    }
  }
}
