/** Converts keys, which are bytes, to text that is safe to display and can be typed or linked, and back. */

const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** Returns null if the bytes are not valid UTF-8. */
export function decodeUtf8(bytes: Uint8Array): string | null {
  try {
    return decoder.decode(bytes);
  } catch {
    return null;
  }
}

const escaped = (bytes: Buffer): string => bytes.toString('hex').replace(/../g, '\\x$&');

/** Characters that are drawn as nothing or as a blank, except the plain space. U+2800 is the empty Braille pattern. */
const INVISIBLE = /(?! )[\p{Cc}\p{Cf}\p{Z}\p{Default_Ignorable_Code_Point}\u2800]|\\/gu;
/** A browser collapses repeated spaces, and a space at either end cannot be seen. */
const HIDDEN_SPACES = /^ +| {2,}| $/g;

/** Writes backslashes, invalid UTF-8, invisible characters and hidden spaces as `\xNN`, so that keys do not look alike. */
export function keyText(key: Buffer): string {
  const text =
    decodeUtf8(key)?.replace(INVISIBLE, (character) => escaped(Buffer.from(character))) ??
    key.toString('latin1').replace(/[^ -~]|\\/g, (byte) => escaped(Buffer.from(byte, 'latin1')));
  return text.replace(HIDDEN_SPACES, (spaces) => escaped(Buffer.from(spaces)));
}

/** Like `keyText`, for a name that a user has chosen freely, such as that of a token. */
export const nameText = (name: string): string => keyText(Buffer.from(name));

/** The inverse of `keyText`. */
export const parseKey = (text: string): Buffer =>
  Buffer.concat(text.split(/\\x([0-9a-fA-F]{2})/).map((part, i) => Buffer.from(part, i % 2 === 0 ? 'utf8' : 'hex')));
