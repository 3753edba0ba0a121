/**
 * Percent-decodes to bytes (RFC 3986 section 2.1). `decodeURIComponent` is unsuitable because keys need not be UTF-8.
 * Node.js delivers the request target as Latin-1, one character per byte.
 */
const PERCENT = 0x25;
const PLUS = 0x2b;
const HASH = 0x23;
const SPACE = 0x20;

function hexDigit(code: number): number {
  if (code >= 0x30 && code <= 0x39) return code - 0x30;
  const lower = code | 0x20;
  if (lower >= 0x61 && lower <= 0x66) return lower - 0x57;
  return -1;
}

/** Decodes `text[from, to)`. Returns null for a malformed escape, an unescaped `#` or a character above 0xff. */
export function decodePercent(text: string, from: number, to: number, plusIsSpace: boolean): Buffer | null {
  const out = Buffer.allocUnsafe(to - from);
  let length = 0;
  for (let i = from; i < to; i++) {
    let code = text.charCodeAt(i);
    if (code === PERCENT) {
      if (i + 2 >= to) return null;
      const high = hexDigit(text.charCodeAt(i + 1));
      const low = hexDigit(text.charCodeAt(i + 2));
      if (high < 0 || low < 0) return null;
      code = (high << 4) | low;
      i += 2;
    } else if (code === PLUS && plusIsSpace) {
      code = SPACE;
    } else if (code === HASH || code > 0xff) {
      return null;
    }
    out[length++] = code;
  }
  return length === out.length ? out : out.subarray(0, length);
}
