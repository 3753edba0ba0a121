/** Groups the users of a limited resource by client, so that the client with the most can be made to give way. */
export class FairSet<Item> {
  /** Each set is non-empty and in order of insertion. */
  readonly #byClient = new Map<string, Set<Item>>();
  readonly #clientOf = new Map<Item, string>();

  readonly #onCount: ((client: string, count: number) => void) | undefined;

  /** @param onCount called when the number of a client's items has changed */
  constructor(onCount?: (client: string, count: number) => void) {
    this.#onCount = onCount;
  }

  get size(): number {
    return this.#clientOf.size;
  }

  [Symbol.iterator](): Iterator<Item> {
    return this.#clientOf.keys();
  }

  clientOf(item: Item): string | undefined {
    return this.#clientOf.get(item);
  }

  countOf(client: string): number {
    return this.#byClient.get(client)?.size ?? 0;
  }

  /** An item that is already present moves to the end of the given client's items. */
  add(item: Item, client: string): void {
    this.delete(item);
    this.#clientOf.set(item, client);
    this.#byClient.set(client, (this.#byClient.get(client) ?? new Set<Item>()).add(item));
    this.#onCount?.(client, this.countOf(client));
  }

  delete(item: Item): void {
    const client = this.#clientOf.get(item);
    if (client === undefined) return;
    this.#clientOf.delete(item);
    const items = this.#byClient.get(client)!;
    items.delete(item);
    if (items.size === 0) this.#byClient.delete(client);
    this.#onCount?.(client, items.size);
  }

  /** Returns the items of the client that has the most, oldest first. */
  largest(): ReadonlySet<Item> {
    let largest = new Set<Item>();
    for (const items of this.#byClient.values()) if (items.size > largest.size) largest = items;
    return largest;
  }

  /** Returns the oldest item of the client that has the most, or undefined if the set is empty. */
  oldestOfLargest(): Item | undefined {
    return this.largest().values().next().value;
  }

  /** Returns an item that should give way to a new one of `client`, or undefined if that would not be fairer. */
  victimFor(client: string): Item | undefined {
    return this.largest().size > this.countOf(client) + 1 ? this.oldestOfLargest() : undefined;
  }
}
