/** The comparisons of a transaction: their JSON form, and its conversion to comparisons of keys and of ranges. */
import * as z from 'zod';
import { named } from '../../../api/admin/schemas.ts';
import { boundedRange } from '../../../api/data/key-range.ts';
import { keyFields, revisionInput, valueFields } from '../../../api/data/ops.ts';
import { keysInRanges } from '../../../api/data/range-tally.ts';
import type { Compare, RangeCompare } from '../../../api/index.ts';
import { MAX_TXN_RANGE_KEYS, MAX_TXN_RANGES } from '../../../api/limits/cluster-limits.ts';
import { fail, ok, type Result } from '../../../api/result.ts';
import { decodeText } from '../../../api/text/base64.ts';
import { parseKey, parseValue } from '../data/ops.ts';
import { MAX_BOUND_BYTES } from './key-text.ts';
import { decodeFingerprint } from './range-fingerprint.ts';

const bound = (description: string) => z.string().optional().describe(description);

const rangeSchema = z.strictObject({
  prefix: bound('At least one of prefix, start and end is required'),
  start: bound('Inclusive'),
  end: bound('Exclusive'),
  key_encoding: keyFields.key_encoding,
  exists: z.boolean().describe('Whether the range has any key'),
});

export const compareSchema = named(
  'Compare',
  z.union(
    [
      named(
        'CompareRevision',
        z.strictObject({ ...keyFields, revision: revisionInput.describe('A missing key has revision 0') }),
      ),
      named('CompareExists', z.strictObject({ ...keyFields, exists: z.boolean() })),
      named('CompareValue', z.strictObject({ ...keyFields, ...valueFields })),
      named('CompareRange', rangeSchema),
      named('CompareFingerprint', z.strictObject({ fingerprint: z.string().describe('Of a page or a count') })),
    ],
    'must have a key and exactly one of revision, exists and value; a range and exists; or only a fingerprint',
  ),
);

type CompareInput = z.output<typeof compareSchema>;

export function parseCompares(
  inputs: readonly CompareInput[],
  valueBytes: number,
): Result<{ compare: Compare[]; ranges: RangeCompare[] }> {
  const compare: Compare[] = [];
  const ranges: RangeCompare[] = [];
  for (const [i, input] of inputs.entries()) {
    const at = `compare[${i}]`;
    const parsed = 'key' in input ? parseKeyCompare(input, at, valueBytes) : parseRangeCompare(input, at);
    if (!parsed.ok) return parsed;
    if ('key' in parsed.value) compare.push(parsed.value);
    else ranges.push(parsed.value);
  }
  if (ranges.length > MAX_TXN_RANGES)
    return fail('invalid_body', `compare: has ${ranges.length} ranges; the limit is ${MAX_TXN_RANGES}`);
  const keys = keysInRanges(ranges);
  if (keys > MAX_TXN_RANGE_KEYS)
    return fail('invalid_body', `compare: the fingerprints cover ${keys} keys; the limit is ${MAX_TXN_RANGE_KEYS}`);
  return ok({ compare, ranges });
}

function parseKeyCompare(input: Extract<CompareInput, { key: string }>, at: string, maxBytes: number): Result<Compare> {
  const key = parseKey(input, at);
  if (!key.ok) return key;
  if ('exists' in input) return ok({ key: key.value, exists: input.exists });
  if ('revision' in input)
    return ok({ key: key.value, revision: Math.min(Number(input.revision), Number.MAX_SAFE_INTEGER) });
  const value = parseValue(input, at, maxBytes);
  return value.ok ? ok({ key: key.value, value: value.value }) : value;
}

function parseRangeCompare(input: Exclude<CompareInput, { key: string }>, at: string): Result<RangeCompare> {
  if ('fingerprint' in input) {
    const decoded = decodeFingerprint(input.fingerprint);
    return decoded === null ? fail('invalid_body', `${at}.fingerprint: is not that of a page or count`) : ok(decoded);
  }
  if ((input.prefix ?? input.start ?? input.end) === undefined)
    return fail('invalid_body', `${at}: must have a key, or a prefix, start or end`);
  const bounds: Partial<Record<'prefix' | 'start' | 'end', Buffer>> = {};
  for (const field of ['prefix', 'start', 'end'] as const) {
    // As in a list, an empty bound counts as absent.
    if (!input[field]) continue;
    const bytes = decodeText(input[field], input.key_encoding);
    if (bytes === null) return fail('invalid_key', `${at}.${field}: is not valid ${input.key_encoding ?? 'utf8'}`);
    if (bytes.length > MAX_BOUND_BYTES)
      return fail('key_too_large', `${at}.${field}: must be at most ${MAX_BOUND_BYTES} bytes`);
    bounds[field] = bytes;
  }
  const range = boundedRange(bounds);
  // Such a range never has a key, so a mistake in its bounds would silently turn the check off.
  if (range.end !== null && range.start.compare(range.end) > 0)
    return fail('invalid_body', `${at}: the range ends before it starts`);
  return ok({ ...range, exists: input.exists });
}
