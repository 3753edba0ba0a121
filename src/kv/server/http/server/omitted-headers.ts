/** Implements `X-Quorate-Omit`, with which a client opts out of response headers that it does not use. */
import { fail, ok, type Result } from '../../../api/result.js';
import { headerText, type RequestHeaders } from './request-headers.js';

const GROUPS: Readonly<Record<string, readonly string[]>> = {
  browser: ['X-Content-Type-Options', 'Content-Security-Policy', 'Cross-Origin-Resource-Policy'],
  routing: ['X-Quorate-Epoch', 'X-Quorate-Shard', 'X-Quorate-Cluster'],
  session: ['X-Quorate-Session'],
};
const GROUP = `(${Object.keys(GROUPS).join('|')})`;
export const OMIT_PATTERN = new RegExp(`^${GROUP}( *, *${GROUP})*$`);

const NOTHING = ok(null);
/** Saves parsing: a client sends the same text with every request. */
let last: { readonly text: string; readonly result: Result<ReadonlySet<string>> } | undefined;

/** Returns the names of the headers to omit, or null if there are none. */
export function parseOmitted(headers: RequestHeaders): Result<ReadonlySet<string> | null> {
  const text = headerText(headers, 'x-quorate-omit');
  if (text === undefined) return NOTHING;
  if (text !== last?.text) {
    const result = OMIT_PATTERN.test(text)
      ? ok(new Set(text.split(',').flatMap((group) => GROUPS[group.trim()]!)))
      : fail('invalid_argument', `X-Quorate-Omit must list some of ${Object.keys(GROUPS).join(', ')}`);
    last = { text, result };
  }
  // A page's script can set the header, and the browser's cache would keep the unprotected response.
  const isBrowser = (headers['sec-fetch-site'] ?? headers['origin']) !== undefined;
  return last.result.ok && isBrowser ? NOTHING : last.result;
}

/** Removes headers from a list of alternating names and values. */
export function omitHeaders(headers: string[], names: ReadonlySet<string>): void {
  let kept = 0;
  for (let i = 0; i < headers.length; i += 2) {
    if (names.has(headers[i]!)) continue;
    headers[kept++] = headers[i]!;
    headers[kept++] = headers[i + 1]!;
  }
  headers.length = kept;
}
