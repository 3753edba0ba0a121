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

/** Writes backslashes, invalid UTF-8 and invisible characters, which could make keys look alike, as `\xNN`. */
export function keyText(key: Buffer): string {
  return (
    decodeUtf8(key)?.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\\]/gu, (character) => escaped(Buffer.from(character))) ??
    key.toString('latin1').replace(/[^ -~]|\\/g, (byte) => escaped(Buffer.from(byte, 'latin1')))
  );
}

/** The inverse of `keyText`. */
export const parseKey = (text: string): Buffer =>
  Buffer.concat(text.split(/\\x([0-9a-fA-F]{2})/).map((part, i) => Buffer.from(part, i % 2 === 0 ? 'utf8' : 'hex')));
