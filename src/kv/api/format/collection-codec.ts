/**
 * Encodes the collections of the Redis protocol, each of which is one value with its own content type. The value is a
 * sequence of netstrings (Bernstein, 1997): the members of a set or list, a hash's fields and values in turn, or a sorted
 * set's members and decimal scores in turn.
 *
 *   {name: Ada} := 4:name,3:Ada,
 *
 * All strings here hold one byte per character (Latin-1).
 */
export const COLLECTION_CONTENT_TYPES = {
  hash: 'application/vnd.quorate.hash',
  set: 'application/vnd.quorate.set',
  list: 'application/vnd.quorate.list',
  zset: 'application/vnd.quorate.zset',
} as const;
export type CollectionType = keyof typeof COLLECTION_CONTENT_TYPES;

const TYPES = new Map<string, string>(Object.entries(COLLECTION_CONTENT_TYPES).map(([type, name]) => [name, type]));

/** Returns null for the content type of any other value. */
export const collectionTypeOf = (contentType: string) => (TYPES.get(contentType) ?? null) as CollectionType | null;

/** True if each member is followed by its value or score. */
export const hasPairs = (type: string): boolean => type === 'hash' || type === 'zset';

export const encodedItemBytes = (item: string): number => String(item.length).length + item.length + 2;

/** Concatenating takes about half as long as joining an array. */
export const encodeItems = (items: readonly string[]): string =>
  items.reduce((value, item) => `${value}${item.length}:${item},`, '');

/**
 * Returns null if the value is malformed. Any HTTP client can store a value with these content types.
 * @param onItem may throw to stop the decoding
 */
export function decodeItems(value: string, type: CollectionType, onItem?: (item: string) => void): string[] | null {
  const items: string[] = [];
  for (let at = 0; at < value.length;) {
    const start = value.indexOf(':', at) + 1;
    const digits = value.slice(at, start - 1);
    const length = Number(digits) >>> 0;
    if (start === 0 || String(length) !== digits || value[start + length] !== ',') return null;
    const item = value.slice(start, start + length);
    onItem?.(item);
    items.push(item);
    at = start + length + 1;
  }
  return hasPairs(type) && items.length % 2 === 1 ? null : items;
}
