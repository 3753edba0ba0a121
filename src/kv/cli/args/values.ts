/** Parsers for option values and positionals. Each throws a `UsageError` that names the argument. */
import { decodeBase64 } from '../../api/text/base64.ts';
import { bytesOfSize } from '../../api/text/byte-size.ts';
import { DURATION_PATTERN, UNIT_MS } from '../../api/text/duration.ts';
import { withoutLogin } from '../../api/text/url.ts';
import { UsageError } from '../common/errors.ts';

/** Parses `50ms`, `8s`, `5m`, `2h` or `30d` into milliseconds. */
export function parseDuration(flag: string, text: string): number {
  const match = DURATION_PATTERN.exec(text);
  const unitMs = UNIT_MS[match?.[2] ?? ''];
  if (match === null || unitMs === undefined) {
    const hint = /^[1-9][0-9]*$/.test(text)
      ? `; add a unit: ${text}s for seconds, or ${text}ms for milliseconds`
      : ' (examples: 50ms, 8s, 5m, 2h, 30d)';
    throw new UsageError(`${flag}: invalid duration ${JSON.stringify(text)}${hint}`);
  }
  return Number(match[1]) * unitMs;
}

const RFC_3339 = /^(\d{4}-\d\d-\d\d)[T ]\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)$/i;

/** Parses an RFC 3339 time, or a duration before now, into a Unix time in milliseconds. */
export function parseTime(flag: string, text: string): number {
  if (/^0(ms|s|m|h|d)$/.test(text)) return Date.now();
  if (DURATION_PATTERN.test(text)) return Math.max(0, Date.now() - parseDuration(flag, text));
  const day = RFC_3339.exec(text)?.[1];
  const unixMs = Date.parse(text.toUpperCase().replace(' ', 'T'));
  // `Date.parse` takes February 30 for a day in March.
  if (day !== undefined && !Number.isNaN(unixMs) && new Date(day).toISOString().startsWith(day)) return unixMs;
  const examples = '2027-01-31T14:05:00Z, 2027-01-31T15:05:00+01:00, 15m';
  throw new UsageError(`${flag}: invalid time ${JSON.stringify(text)} (examples: ${examples})`);
}

/** Parses `500KiB`, `10MiB` or `1GiB` into bytes. */
export function parseByteSize(flag: string, text: string): number {
  const bytes = bytesOfSize(text);
  if (bytes === null) {
    const problem = bytesOfSize(`${text}B`) === null ? 'invalid size' : 'missing unit in size';
    throw new UsageError(`${flag}: ${problem} ${JSON.stringify(text)} (examples: 4096B, 500KiB, 10MiB, 1GiB)`);
  }
  return bytes;
}

export function parseInteger(flag: string, text: string, min: number, max: number): number {
  const value = /^[0-9]{1,15}$/.test(text) ? Number(text) : Number.NaN;
  if (!(value >= min && value <= max)) {
    throw new UsageError(`${flag}: must be an integer from ${min} to ${max}, not ${JSON.stringify(text)}`);
  }
  return value;
}

/** Parses comma-separated URLs. A bare `host:port` gets `scheme`. */
export function parseEndpoints(text: string, scheme: 'http' | 'https'): string[] {
  const endpoints = text
    .split(',')
    .map((item) => item.trim())
    .filter((item) => item !== '')
    .map((item) => (item.includes('://') ? item : `${scheme}://${item}`));
  if (endpoints.length === 0) throw new UsageError('--endpoints: must not be empty');
  for (const endpoint of endpoints) {
    if (!/^https?:\/\/[^/]/.test(endpoint) || !URL.canParse(endpoint)) {
      // A comma in a password splits its URL, and the first part then has no `@` by which to recognize the password.
      const shown = text.includes('@') ? withoutLogin(text) : endpoint;
      throw new UsageError(`--endpoints: invalid URL ${JSON.stringify(shown)} (example: http://127.0.0.1:7001)`);
    }
  }
  return endpoints;
}

/** Parses one comma-separated list per flag. A name may appear only once across all lists. */
export function parseNameLists<F extends string>(
  flags: Readonly<Record<F, string | undefined>>,
): Partial<Record<F, string[]>> {
  const seen = new Set<string>();
  const lists: Partial<Record<F, string[]>> = {};
  for (const flag of Object.keys(flags) as F[]) {
    const text = flags[flag];
    if (text === undefined) continue;
    const names = text.split(',').map((name) => name.trim());
    for (const name of names) {
      if (name === '')
        throw new UsageError(`--${flag}: must be a comma-separated list of names, not ${JSON.stringify(text)}`);
      if (seen.has(name)) throw new UsageError(`--${flag}: ${name} is listed twice`);
      seen.add(name);
    }
    lists[flag] = names;
  }
  return lists;
}

/** Parses `s1=2,s2=0.5`. */
export function parseWeights(flag: string, text: string): Record<string, number> {
  const numbers: Record<string, number> = {};
  for (const pair of text.split(',')) {
    const match = /^\s*([^=\s]+)=([0-9]{1,9}(?:\.[0-9]{1,9})?)\s*$/.exec(pair);
    const [name = '', value = 0] = [match?.[1], Number(match?.[2] ?? 0)];
    if (match === null || value <= 0) {
      throw new UsageError(`${flag}: must be SHARD=WEIGHT with a positive weight, not ${JSON.stringify(pair)}`);
    }
    if (numbers[name] !== undefined) throw new UsageError(`${flag}: ${name} is listed twice`);
    numbers[name] = value;
  }
  return numbers;
}

/** Decodes a key or prefix according to `--enc`. */
export function parseKey(text: string, enc: string): Uint8Array {
  if (enc === 'utf8') return Buffer.from(text);
  const bytes = decodeBase64(text);
  if (bytes === null) {
    throw new UsageError(`--enc b64url: ${JSON.stringify(text)} is not base64url`);
  }
  return bytes;
}

/** Accepts a revision with or without the quotes of an ETag. */
export const parseRevision = (text: string | undefined) => text?.replace(/^(?:W\/)?"(.*)"$/, '$1');
