/** Strict base64 decoding. Responses use the standard alphabet and URLs the other, so every input accepts both. */

const BASE64 = /^([\w+/-]*)(={0,2})$/;

/** Decodes base64 or base64url (RFC 4648) with optional padding. Returns null unless the text is canonical. */
export function decodeBase64(text: string): Buffer | null {
  const bytes = Buffer.from(text, 'base64');
  // The padded standard form is the most common, and the cheapest to check.
  if (bytes.toString('base64') === text) return bytes;
  const [, digits, padding] = BASE64.exec(text) ?? [];
  if (digits === undefined || (padding !== '' && text.length % 4 !== 0)) return null;
  // Only an incomplete last group can have surplus bits.
  const rest = digits.slice(digits.length - (digits.length % 4));
  return Buffer.from(rest, 'base64').toString('base64url') === rest.replaceAll('+', '-').replaceAll('/', '_')
    ? bytes
    : null;
}

/** Decodes a key or value given in JSON. Returns null where `Buffer.from` would silently drop or replace characters. */
export function decodeText(text: string, encoding: 'utf8' | 'base64' = 'utf8'): Buffer | null {
  if (encoding !== 'base64') return text.isWellFormed() ? Buffer.from(text) : null;
  return decodeBase64(text);
}
