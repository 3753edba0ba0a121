/** The flags that every command knows, and how flags are read beyond what yargs checks. */
import { UsageError } from '../common/errors.js';

const DURATION = /^([1-9][0-9]*)(ms|s|m|h|d)$/;
const UNIT_MS: Readonly<Record<string, number>> = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 };

/** Milliseconds of `50ms`, `8s`, `5m`, `2h`, `30d`. */
export function parseDuration(flag: string, text: string): number {
  const match = DURATION.exec(text);
  const unitMs = UNIT_MS[match?.[2] ?? ''];
  if (match === null || unitMs === undefined) {
    throw new UsageError(
      `${flag}: must be a whole number with ms, s, m, h or d (like 50ms), not ${JSON.stringify(text)}`,
    );
  }
  return Number(match[1]) * unitMs;
}

const SIZE = /^([1-9][0-9]{0,11})(B|KiB|MiB|GiB)$/;
const UNIT_BYTES: Readonly<Record<string, number>> = { B: 1, KiB: 1024, MiB: 1024 ** 2, GiB: 1024 ** 3 };

/** Bytes of `500KiB`, `10MiB`, `1GiB`. */
export function parseByteSize(flag: string, text: string): number {
  const match = SIZE.exec(text);
  const unitBytes = UNIT_BYTES[match?.[2] ?? ''];
  if (match === null || unitBytes === undefined) {
    throw new UsageError(
      `${flag}: must be a whole number with B, KiB, MiB or GiB (like 10MiB), not ${JSON.stringify(text)}`,
    );
  }
  return Number(match[1]) * unitBytes;
}

export function parseInteger(flag: string, text: string, min: number, max: number): number {
  const value = /^[0-9]{1,15}$/.test(text) ? Number(text) : Number.NaN;
  if (!(value >= min && value <= max)) {
    throw new UsageError(`${flag}: must be a whole number from ${min} to ${max}, not ${JSON.stringify(text)}`);
  }
  return value;
}

/** A bare `host:port` is taken for http. */
export function parseEndpoints(text: string): string[] {
  const endpoints = text
    .split(',')
    .map((item) => item.trim())
    .filter((item) => item !== '')
    .map((item) => (item.includes('://') ? item : `http://${item}`));
  if (endpoints.length === 0) throw new UsageError('--endpoints: names no node');
  for (const endpoint of endpoints) {
    if (!/^https?:\/\/[^/]/.test(endpoint) || !URL.canParse(endpoint)) {
      throw new UsageError(`--endpoints: ${JSON.stringify(endpoint)} must look like http://127.0.0.1:7001`);
    }
  }
  return endpoints;
}

/** Names separated by commas, by flag (without dashes); no name twice, whichever flag has it. */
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
        throw new UsageError(`--${flag}: must be names separated by commas, not ${JSON.stringify(text)}`);
      if (seen.has(name)) throw new UsageError(`--${flag}: names ${name} twice`);
      seen.add(name);
    }
    lists[flag] = names;
  }
  return lists;
}

/** Numbers above 0 by name: `s1=2,s2=0.5`. */
export function parseWeights(flag: string, text: string): Record<string, number> {
  const numbers: Record<string, number> = {};
  for (const pair of text.split(',')) {
    const match = /^\s*([^=\s]+)=([0-9]{1,9}(?:\.[0-9]{1,9})?)\s*$/.exec(pair);
    const [name = '', value = 0] = [match?.[1], Number(match?.[2] ?? 0)];
    if (match === null || value <= 0) {
      throw new UsageError(`${flag}: must be names with a number above 0, like s1=2, not ${JSON.stringify(pair)}`);
    }
    if (numbers[name] !== undefined) throw new UsageError(`${flag}: names ${name} twice`);
    numbers[name] = value;
  }
  return numbers;
}

/**
 * The bytes that an argument stands for. Node reads arguments as UTF-8 and puts U+FFFD for what is none, so that names that differ
 * in such bytes (`caf\xe8` and `caf\xe9`) would be one key. What was typed cannot be told any more: `instead` says how it can be given.
 */
export function parseText(name: string, text: string, alternative: string): Uint8Array {
  if (text.includes('\ufffd')) {
    throw new UsageError(`${name}: holds bytes that are no UTF-8, or U+FFFD, which stands for them: ${alternative}`);
  }
  return Buffer.from(text, 'utf8');
}

/** The bytes that a KEY or PREFIX on the command line stands for. */
export function parseKey(text: string, enc: string): Uint8Array {
  if (enc === 'utf8') return parseText('the key', text, 'write it as base64url, with --enc b64url');
  const bytes = Buffer.from(text, 'base64url');
  if (bytes.toString('base64url') !== text.replace(/=+$/, '')) {
    throw new UsageError(`--enc b64url: ${JSON.stringify(text)} is not base64url`);
  }
  return bytes;
}
