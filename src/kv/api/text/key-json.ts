/** Represents a key in JSON: as text if it is valid UTF-8, otherwise as base64. */
import { isUtf8 } from 'node:buffer';

export function encodedKey(key: Buffer): { readonly key: string; readonly key_encoding: 'utf8' | 'base64' } {
  const encoding = isUtf8(key) ? 'utf8' : 'base64';
  return { key: key.toString(encoding), key_encoding: encoding };
}

/** Names a key in a message: `"users/42"`, or `"/w==" (base64)`. */
export function quotedKey(bytes: Buffer): string {
  const { key, key_encoding: encoding } = encodedKey(bytes);
  return JSON.stringify(key) + (encoding === 'utf8' ? '' : ' (base64)');
}
