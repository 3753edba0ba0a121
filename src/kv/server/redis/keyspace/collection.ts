/** A hash or a set in memory. */
import {
  type CollectionType,
  decodeItems,
  encodedItemBytes,
  encodeItems,
} from '../../../api/format/collection-codec.js';
import { type Bytes, CommandError } from '../protocol/reply.js';

/** A set is a hash without values. Both keep the order of insertion. */
export class Collection {
  readonly type: CollectionType;
  readonly #items = new Map<Bytes, Bytes>();
  #bytes = 0;

  constructor(type: CollectionType) {
    this.type = type;
  }

  /** @throws CommandError if the value is malformed */
  static decode(value: Bytes, type: CollectionType): Collection {
    const items = decodeItems(value, type);
    if (items === null) throw new CommandError(`ERR the key has the content type of a ${type}, but not its format`);
    const collection = new Collection(type);
    for (let i = 0; i < items.length; i++) collection.set(items[i]!, type === 'hash' ? items[++i]! : '');
    return collection;
  }

  get items(): ReadonlyMap<Bytes, Bytes> {
    return this.#items;
  }

  /** The size of its encoding. */
  get bytes(): number {
    return this.#bytes;
  }

  /** Returns how much `set` would add to the size. */
  growth(field: Bytes, value: Bytes): number {
    return this.#bytesOf(field, value) - this.#bytesOf(field, this.#items.get(field));
  }

  set(field: Bytes, value: Bytes): void {
    this.#bytes += this.growth(field, value);
    this.#items.set(field, value);
  }

  delete(field: Bytes): boolean {
    this.#bytes -= this.#bytesOf(field, this.#items.get(field));
    return this.#items.delete(field);
  }

  /** Returns the members, or the fields and values in turn. */
  flatten(): Bytes[] {
    const flat: Bytes[] = [];
    for (const [field, value] of this.#items) {
      flat.push(field);
      if (this.type === 'hash') flat.push(value);
    }
    return flat;
  }

  encode(): Bytes {
    return encodeItems(this.flatten());
  }

  #bytesOf(field: Bytes, value: Bytes | undefined): number {
    if (value === undefined) return 0;
    return encodedItemBytes(field) + (this.type === 'hash' ? encodedItemBytes(value) : 0);
  }
}
