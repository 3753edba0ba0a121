/**
 * Encodes keys for URLs. Percent-encodes all but `/` and unreserved bytes (RFC 3986 section 2.3). A key uses base64url
 * instead if a URL parser or a proxy might reject its path, or turn it into the path of another key.
 */

const SLASH = 0x2f;
const DOT = 0x2e;
const DELIMITERS: ReadonlySet<number> = new Set(Array.from('%?#;\\', (character) => character.charCodeAt(0)));

const ESCAPED: readonly string[] = Array.from({ length: 256 }, (_, byte) => {
  const character = String.fromCharCode(byte);
  return /[A-Za-z0-9\-._~]/.test(character) ? character : `%${byte.toString(16).toUpperCase().padStart(2, '0')}`;
});

const NOT_IN_PATH = /[^A-Za-z0-9\-._~/]/g;

/** Percent-encodes bytes for a query string. */
export function encodeBytes(bytes: Uint8Array): string {
  let text = '';
  for (const byte of bytes) text += ESCAPED[byte];
  return text;
}

/**
 * Proxies decode a path to route the request. They reject some control characters then, as nginx does NUL, and some
 * forward the decoded path, in which the other characters here have a meaning of their own.
 */
const isUnsafeDecoded = (byte: number): boolean => byte <= 0x20 || byte === 0x7f || DELIMITERS.has(byte);

/**
 * True for a key with an empty, `.` or `..` segment. URL parsers and proxies collapse those even when they are
 * percent-encoded (WHATWG URL, "double-dot path segment").
 */
function collapses(bytes: Uint8Array): boolean {
  let dots = 0;
  let others = 0;
  for (let at = 0; at <= bytes.length; at++) {
    const byte = at === bytes.length ? SLASH : bytes[at];
    if (byte === SLASH) {
      if (others === 0 && dots <= 2) return true;
      dots = 0;
      others = 0;
    } else if (byte === DOT) dots++;
    else others++;
  }
  return false;
}

/** The `Buffer` of the browser build lacks this encoding. */
const base64url = (bytes: Uint8Array): string =>
  Buffer.from(bytes).toString('base64').replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');

/** Returns the path after `/v1/kv/`, and whether it needs `enc=b64url`. */
export function encodeKeyPath(key: Buffer): { readonly path: string; readonly base64url: boolean } {
  if (collapses(key) || key.some(isUnsafeDecoded)) return { path: base64url(key), base64url: true };
  const path = key.toString('latin1').replace(NOT_IN_PATH, (character) => ESCAPED[character.charCodeAt(0)]!);
  return { path, base64url: false };
}
