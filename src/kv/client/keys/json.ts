/** Stores values as JSON. */
import { type KeyInput, keyBytes } from '../arguments.ts';
import type { ListedKey, ParseOptions, ValueOptions } from '../types.ts';

/** Makes JSON the default content type. */
export const asJson = <O extends ValueOptions>(options: O): O => ({
  ...options,
  contentType: options.contentType ?? 'application/json',
});

export function encodeJson(value: unknown): string {
  // A forgotten await would otherwise store `{}`.
  if (value instanceof Promise) throw new TypeError('value: a promise cannot be stored as JSON');
  const text: string | undefined = JSON.stringify(value);
  if (text === undefined) throw new TypeError(`value: ${typeof value} cannot be stored as JSON`);
  return text;
}

export function decodeJson<T>(key: KeyInput, value: Buffer, parse: ParseOptions<T>['parse']): T {
  let json: unknown;
  try {
    json = JSON.parse(value.toString());
  } catch {
    // The parser's error would quote a part of the value.
    throw new SyntaxError(`the value of ${keyBytes(key)} is not JSON`);
  }
  return parse === undefined ? (json as T) : parse(json);
}

/** Parses the value of a list item or a `put` event, which must have one. */
export const decodeItem = <Item extends ListedKey, T>(item: Item, { parse }: ParseOptions<T>) => ({
  ...(item as Omit<Item, 'value'>),
  value: decodeJson(item.key, item.value!, parse),
});

export async function* decodePages<T>(pages: AsyncIterable<readonly ListedKey[]>, options: ParseOptions<T>) {
  for await (const items of pages) yield items.map((item) => decodeItem(item, options));
}
