/**
 * Encodes the hashes and sets of the Redis protocol, each of which is one value with its own content type. The value is
 * a sequence of netstrings (Bernstein, 1997): a set's members, or a hash's fields and values in turn.
 *
 *   {name: Ada} := 4:name,3:Ada,
 *
 * All strings here hold one byte per character (Latin-1).
 */
export const COLLECTION_CONTENT_TYPES = {
  hash: 'application/vnd.quorate.hash',
  set: 'application/vnd.quorate.set',
} as const;
export type CollectionType = keyof typeof COLLECTION_CONTENT_TYPES;

/** Returns null for the content type of any other value. */
export function collectionTypeOf(contentType: string): CollectionType | null {
  if (contentType === COLLECTION_CONTENT_TYPES.hash) return 'hash';
  return contentType === COLLECTION_CONTENT_TYPES.set ? 'set' : null;
}

export const encodedItemBytes = (item: string): number => String(item.length).length + item.length + 2;

export const encodeItems = (items: readonly string[]): string =>
  items.map((item) => `${item.length}:${item},`).join('');

/** Returns null if the value is malformed. Any HTTP client can store a value with these content types. */
export function decodeItems(value: string, type: CollectionType): string[] | null {
  const items: string[] = [];
  const header = /(0|[1-9]\d{0,8}):/y;
  while (header.lastIndex < value.length) {
    const length = header.exec(value)?.[1];
    if (length === undefined) return null;
    const end = header.lastIndex + Number(length);
    if (value[end] !== ',') return null;
    items.push(value.slice(header.lastIndex, end));
    header.lastIndex = end + 1;
  }
  return type === 'hash' && items.length % 2 === 1 ? null : items;
}
