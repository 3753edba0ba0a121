/** Hashes, sets, lists and sorted sets in memory, and a cache that saves decoding a large one for each command. */

import { LRUCache } from 'lru-cache';
import { countWhile } from '../../../raft/sorted-rows.ts';
import { type CollectionType, decodeItems, encodedItemBytes, encodeItems } from '../../api/format/collection-codec.ts';
import { formatNumber, parseDouble } from '../protocol/double.ts';
import { type Bytes, CommandError, ELEMENT_BYTES } from '../protocol/reply.ts';
import { checkValueBytes } from './limits.ts';

/** A smaller collection is fetched and decoded about as fast as it is looked up in a cache. */
export const MIN_CACHED_BYTES = 4_096;
/** A decoded set takes at most this many times the memory of its value. */
export const DECODED_FACTOR = 14;
/** The default limit on one thread's decoded collections. It holds the largest set at the default value limit. */
const MIN_DECODED_BYTES = DECODED_FACTOR * 1_048_576;
/** A collection is huge if its items cost more. Building or encoding it takes about 200 ms, and cannot be interrupted. */
const HUGE_COST = 250_000 * ELEMENT_BYTES;
/** The memory of a decoded member besides its bytes. */
const MEMBER_BYTES = { list: 32, set: 72, hash: 96, zset: 144 } as const;
/** A change to more members than this rebuilds an array once, instead of shifting it for each. */
const MAX_SPLICES = 64;
/** The work of shifting one element of an array, in the unit of `Budget.charge`. */
const SHIFT_COST = 1 / 16;
/** V8 hashes a longer string by its length alone, so a map compares it with all other keys of that length. */
const MAX_HASHED_BYTES = 16_383;

/** Returns the work of looking up or sorting a member, in the unit of `Budget.charge`. */
export const memberCost = ({ length }: Bytes): number =>
  length > MAX_HASHED_BYTES ? 2 * length : Math.max(ELEMENT_BYTES, length / 4);

/** What limits a change. A method that takes it throws `CommandError`, and changes nothing, if a limit is exceeded. */
export interface Budget {
  readonly valueBytes: number;
  charge(bytes: number): void;
  progress(bytes: number): void;
}

const sumOf = <T>(items: readonly T[], bytesOf: (item: T) => number): number =>
  items.reduce((sum, item) => sum + bytesOf(item), 0);

export abstract class Collection {
  abstract readonly type: CollectionType;
  /** The number of members. */
  abstract readonly size: number;
  /** The size of the encoding. */
  bytes = 0;
  /** The value that has the same contents. Null after a change that needs a new encoding. */
  encoded: Bytes | null = null;
  /** The size of the value that it was decoded from, if any. Its members are slices that keep all of that in memory. */
  sourceBytes = 0;

  /** Returns the items of the encoding. */
  abstract flatten(): readonly Bytes[];
  /** Fills an empty collection with items in the form of `flatten`. */
  abstract load(items: readonly Bytes[]): void;

  /** Must precede every change. A collection may always shrink, even if the value limit has been lowered. */
  protected resize(budget: Budget, growthBytes: number, cost = 0): void {
    if (growthBytes > 0) checkValueBytes(this.bytes + growthBytes, budget.valueBytes, this.type);
    budget.charge(cost);
    this.encoded = null;
    this.bytes += growthBytes;
  }
}

/** A hash, or a set, which is a hash with empty values. Both keep the order of insertion. */
export class Hash extends Collection {
  readonly type: 'hash' | 'set';
  #items = new Map<Bytes, Bytes>();

  constructor(type: 'hash' | 'set') {
    super();
    this.type = type;
  }

  get items(): ReadonlyMap<Bytes, Bytes> {
    return this.#items;
  }

  get size(): number {
    return this.#items.size;
  }

  load(items: readonly Bytes[]): void {
    this.add(NO_LIMITS, items);
  }

  /** Takes members, or fields and values in turn. */
  add(budget: Budget, items: readonly Bytes[]): void {
    const added = new Map<Bytes, Bytes>();
    for (let i = 0; i < items.length; i++) {
      budget.progress(memberCost(items[i]!));
      added.set(items[i]!, this.type === 'hash' ? items[++i]! : '');
    }
    let growthBytes = 0;
    for (const [field, value] of added) growthBytes += this.#bytesOf(field, value) - this.#bytesOf(field);
    if (growthBytes === 0 && this.type === 'set') return;
    const { encoded, bytes, size } = this;
    this.resize(budget, growthBytes);
    if (size === 0) this.#items = added;
    else for (const [field, value] of added) this.#items.set(field, value);
    // New fields come last, so the other fields need not be encoded again. A value that an HTTP client has stored can
    // repeat a field. It is then longer than `bytes`, and extending it could exceed the value limit.
    if (encoded?.length === bytes && this.size === size + added.size)
      this.encoded = encoded + encodeItems(this.#flatten(added));
  }

  delete(budget: Budget, fields: readonly Bytes[]): void {
    for (const field of fields) {
      if (this.#items.has(field)) this.resize(budget, -this.#bytesOf(field));
      this.#items.delete(field);
    }
  }

  flatten(): Bytes[] {
    return this.#flatten(this.#items);
  }

  #flatten(items: ReadonlyMap<Bytes, Bytes>): Bytes[] {
    if (this.type === 'set') return [...items.keys()];
    const flat: Bytes[] = [];
    for (const [field, value] of items) flat.push(field, value);
    return flat;
  }

  #bytesOf(field: Bytes, value = this.#items.get(field)): number {
    if (value === undefined) return 0;
    return encodedItemBytes(field) + (this.type === 'hash' ? encodedItemBytes(value) : 0);
  }
}

export class List extends Collection {
  readonly type = 'list';
  #elements: Bytes[] = [];

  get size(): number {
    return this.#elements.length;
  }

  /** The result is valid until the next change. */
  flatten(): readonly Bytes[] {
    return this.#elements;
  }

  load(items: readonly Bytes[]): void {
    this.splice(NO_LIMITS, 0, 0, items);
  }

  /** Like `Array.splice`. `start` must not be negative. */
  splice(budget: Budget, start: number, count: number, added: readonly Bytes[] = []): Bytes[] {
    const old = this.#elements;
    const removed = old.slice(start, start + count);
    const growthBytes = sumOf(added, encodedItemBytes) - sumOf(removed, encodedItemBytes);
    this.resize(budget, growthBytes, SHIFT_COST * (old.length - start) + 4 * removed.length);
    if (added.length <= MAX_SPLICES) old.splice(start, count, ...added);
    else if (start === old.length) for (const element of added) old.push(element);
    else this.#elements = old.slice(0, start).concat(added, old.slice(start + count));
    return removed;
  }
}

export interface Scored {
  readonly member: Bytes;
  readonly score: number;
  /** The score as it is stored. */
  readonly text: Bytes;
}

/** Adding 0 turns -0 into 0, as Valkey does in a small sorted set. */
export const scored = (member: Bytes, score: number): Scored => ({
  member,
  score: score + 0,
  text: formatNumber(score),
});

export const byRank = (a: Scored, b: Scored): number =>
  a.score === b.score ? Number(a.member > b.member) - Number(a.member < b.member) : a.score - b.score;
const scoredBytes = ({ member, text }: Scored): number => encodedItemBytes(member) + encodedItemBytes(text);

export class SortedSet extends Collection {
  readonly type = 'zset';
  readonly #items = new Map<Bytes, Scored>();
  #ranked: Scored[] = [];
  /** The changes that `#ranked` lacks. They are merged when it is read, so a series of writes shifts it only once. */
  readonly #added = new Set<Scored>();
  readonly #removed = new Set<Scored>();
  #paidSplices = 0;

  get items(): ReadonlyMap<Bytes, Scored> {
    return this.#items;
  }

  /** By score, and then by member. Valid until the next change. */
  get ranked(): readonly Scored[] {
    if (this.#paidSplices === 0) return this.#ranked;
    const [added, removed] = [[...this.#added], new Set(this.#removed)];
    this.#paidSplices = 0;
    this.#added.clear();
    this.#removed.clear();
    if (added.length + removed.size > MAX_SPLICES) {
      this.#ranked = [...this.#ranked.filter((entry) => !removed.has(entry)), ...added].sort(byRank);
    } else {
      for (const entry of removed) this.#ranked.splice(this.rankOf(entry), 1);
      for (const entry of added) this.#ranked.splice(this.rankOf(entry), 0, entry);
    }
    return this.#ranked;
  }

  get size(): number {
    return this.#items.size;
  }

  /** Counts the leading members for which `isBefore` holds, by binary search. */
  countWhile(isBefore: (entry: Scored) => boolean): number {
    return countWhile(this.ranked, isBefore);
  }

  rankOf(entry: Scored): number {
    return this.countWhile((other) => byRank(other, entry) < 0);
  }

  load(items: readonly Bytes[]): void {
    for (let i = 0; i < items.length; i += 2) {
      const score = parseDouble(items[i + 1]!);
      if (score === null) throw malformed(this.type);
      this.#items.set(items[i]!, { member: items[i]!, score, text: items[i + 1]! });
    }
    this.#ranked = [...this.#items.values()].sort(byRank);
    this.bytes = sumOf(this.#ranked, scoredBytes);
  }

  /** Adds or replaces members, which must be distinct. */
  put(budget: Budget, entries: readonly Scored[]): void {
    const replaced = entries.flatMap(({ member }) => this.#items.get(member) ?? []);
    this.#replace(budget, replaced, entries);
  }

  delete(budget: Budget, members: readonly Bytes[]): void {
    const removed = [...new Set(members.flatMap((member) => this.#items.get(member) ?? []))];
    this.#replace(budget, removed, []);
  }

  #replace(budget: Budget, removed: readonly Scored[], added: readonly Scored[]): void {
    if (removed.length + added.length === 0) return;
    // The merge is paid for in advance. Beyond `MAX_SPLICES` changes, its work hardly grows.
    const splices = Math.min(removed.length + added.length, MAX_SPLICES - this.#paidSplices);
    // Members with equal scores are compared byte by byte, so a few long ones cost as much as many short ones.
    const cost = SHIFT_COST * Math.max(this.size, this.bytes / 64) * splices;
    this.resize(budget, sumOf(added, scoredBytes) - sumOf(removed, scoredBytes), cost);
    this.#paidSplices += splices;
    for (const entry of removed) {
      this.#items.delete(entry.member);
      if (!this.#added.delete(entry)) this.#removed.add(entry);
    }
    for (const entry of added) {
      this.#items.set(entry.member, entry);
      this.#added.add(entry);
    }
  }

  flatten(): Bytes[] {
    const flat: Bytes[] = [];
    for (const { member, text } of this.ranked) flat.push(member, text);
    return flat;
  }
}

export type CollectionOf<T extends CollectionType> = { hash: Hash; set: Hash; list: List; zset: SortedSet }[T];

export const emptyCollection = (type: CollectionType): Collection =>
  type === 'list' ? new List() : type === 'zset' ? new SortedSet() : new Hash(type);

const NO_LIMITS: Budget = { valueBytes: Number.POSITIVE_INFINITY, charge() {}, progress() {} };

const malformed = (type: CollectionType): CommandError =>
  new CommandError(`ERR the key has the content type of a ${type}, but not its format`);

const newCache = (maxBytes: number) =>
  new LRUCache<Bytes, Collection>({
    maxSize: Math.max(MIN_DECODED_BYTES, Math.floor(maxBytes)),
    sizeCalculation: ({ type, bytes, sourceBytes, size }) =>
      bytes + Math.max(bytes, sourceBytes) + MEMBER_BYTES[type] * size,
  });

/**
 * By key name. Commands change a cached collection in place, although their commit may fail. That is safe because an
 * entry is used only while its `encoded` equals the stored value, and a thread runs one workspace at a time.
 */
let decoded = newCache(0);

/** Replaces the thread's cache. Must be called after an interruption, which may have left the cache half updated. */
export function resetCollectionCache(maxBytes = 0): void {
  decoded = newCache(maxBytes);
}

/**
 * @param onHuge is called before the work on a huge collection, and must throw
 * @throws CommandError if the value is malformed
 */
export function decodeCollection(name: Bytes, value: Bytes, type: CollectionType, onHuge?: () => never): Collection {
  const cached = decoded.get(name);
  if (cached?.type === type && cached.encoded === value) {
    // A cached collection can become huge by growing.
    if (ELEMENT_BYTES * cached.size > HUGE_COST) onHuge?.();
    // With the same string instead of an equal one, the next comparison takes constant time.
    cached.encoded = value;
    return cached;
  }
  let cost = 0;
  const items = decodeItems(value, type, (item) => {
    cost += memberCost(item);
    if (cost > HUGE_COST) onHuge?.();
  });
  if (items === null) throw malformed(type);
  const collection = emptyCollection(type);
  collection.load(items);
  collection.encoded = value;
  collection.sourceBytes = value.length;
  if (value.length >= MIN_CACHED_BYTES) decoded.set(name, collection);
  return collection;
}

/** Returns the value to store, and keeps the collection for the commands that will read that value. */
export function encodeCollection(name: Bytes, collection: Collection): Bytes {
  collection.encoded ??= encodeItems(collection.flatten());
  // A new collection may consist of slices of other values, whose size is unknown here.
  if (collection.sourceBytes >= MIN_CACHED_BYTES) decoded.set(name, collection);
  return collection.encoded;
}

/**
 * Call when a value changes or is renamed. The cache must not have a collection at an old size, or under two names. It
 * keeps any other collection of that name: a command's first run lacks the stored value, and changes an empty one.
 */
export function forgetCollection(name: Bytes, value: Collection | Bytes | null): void {
  if (decoded.peek(name) === value) decoded.delete(name);
}
