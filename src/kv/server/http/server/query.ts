/**
 * Parses query strings. Unknown and repeated parameters are rejected: ignoring a misspelled `tll=5s` would store a key
 * that never expires.
 */
import { REQUEST_TIMEOUT_MS } from '../../../api/limits/cluster-limits.ts';
import { fail } from '../../../api/result.ts';
import { DURATION_RULE, parseDuration } from '../../../api/text/duration.ts';
import { decodePercent } from './percent.ts';
import type { Rejection } from './response.ts';

const MAX_TIMEOUT_MS = 60_000;

export type Parsed<T> = { readonly ok: true; readonly value: T } | Rejection;

/** Percent-encoded values by name. The value is null for a name without `=`. */
export type Query = ReadonlyMap<string, string | null>;

const NO_QUERY: Query = new Map();
const EMPTY: Parsed<Query> = { ok: true, value: NO_QUERY };
const NOT_GIVEN: Parsed<null> = { ok: true, value: null };

/** Returns the index of the `?`, or the length of the target if it has no query. */
export function pathEnd(target: string): number {
  const mark = target.indexOf('?');
  return mark < 0 ? target.length : mark;
}

/**
 * @param from the result of `pathEnd`
 * @param known the accepted names, or null to accept all
 */
export function parseQuery(target: string, from: number, known: ReadonlySet<string> | null): Parsed<Query> {
  if (from + 1 >= target.length) return EMPTY;
  const values = new Map<string, string | null>();
  for (const pair of target.slice(from + 1).split('&')) {
    if (pair === '') continue;
    const equals = pair.indexOf('=');
    const name = decodeText(equals < 0 ? pair : pair.slice(0, equals));
    if (name === null) return fail('invalid_argument', 'a query parameter has a malformed name');
    if (known !== null && !known.has(name)) {
      const names = [...known].join(', ');
      return fail('invalid_argument', `unknown query parameter ${JSON.stringify(name)}; accepted: ${names || 'none'}`);
    }
    if (values.has(name)) return fail('invalid_argument', `query parameter ${JSON.stringify(name)} is given twice`);
    values.set(name, equals < 0 ? null : pair.slice(equals + 1));
  }
  return { ok: true, value: values };
}

function decodeText(raw: string): string | null {
  const bytes = decodePercent(raw, 0, raw.length, true);
  return bytes === null ? null : bytes.toString('utf8');
}

/** Decodes a parameter as UTF-8. The value is null if the parameter is absent. */
export function textParameter(query: Query, name: string): Parsed<string | null> {
  const raw = query.get(name);
  if (raw === undefined) return NOT_GIVEN;
  const text = decodeText(raw ?? '');
  if (text === null) return fail('invalid_argument', `${name} has a malformed percent-escape`);
  return { ok: true, value: text };
}

export function durationParameter(query: Query, name: string, maxMs: number, maxText: string): Parsed<number | null> {
  const text = textParameter(query, name);
  if (!text.ok) return text;
  if (text.value === null) return NOT_GIVEN;
  const durationMs = parseDuration(text.value);
  if (durationMs === null) {
    return fail('invalid_argument', `${name} ${DURATION_RULE}`);
  }
  if (durationMs > maxMs) return fail('invalid_argument', `${name} must be at most ${maxText}`);
  return { ok: true, value: durationMs };
}

export function timeoutParameter(query: Query): Parsed<number> {
  const timeout = durationParameter(query, 'timeout', MAX_TIMEOUT_MS, '60s');
  return timeout.ok ? { ok: true, value: timeout.value ?? REQUEST_TIMEOUT_MS } : timeout;
}

/** Parses a decimal integer without sign or leading zeros. Returns NaN for anything else. */
export const parseInteger = (text: string): number => (/^(0|[1-9][0-9]*)$/.test(text) ? Number(text) : Number.NaN);

/** Parses an integer within inclusive bounds. The value is null if the parameter is absent. */
export function integerParameter(query: Query, name: string, min: number, max: number): Parsed<number | null> {
  const text = textParameter(query, name);
  if (!text.ok) return text;
  if (text.value === null) return NOT_GIVEN;
  const number = parseInteger(text.value);
  if (!(number >= min && number <= max))
    return fail('invalid_argument', `${name} must be an integer from ${min} to ${max}`);
  return { ok: true, value: number };
}

/** Parses a boolean. A name without a value is true; an absent one is false. */
export function flagParameter(query: Query, name: string, byDefault = false): Parsed<boolean> {
  const text = textParameter(query, name);
  if (!text.ok) return text;
  switch (text.value) {
    case null:
      return { ok: true, value: byDefault };
    case 'false':
    case '0':
      return { ok: true, value: false };
    case '':
    case 'true':
    case '1':
      return { ok: true, value: true };
    default:
      return fail('invalid_argument', `${name} must be true or false`);
  }
}

/** Drops those of `names` that have an empty value (`name=`). */
export function withoutEmpty(query: Query, names: ReadonlySet<string>): Query {
  return new Map([...query].filter(([name, raw]) => raw !== '' || !names.has(name)));
}

/** The value is true if keys are base64url (`enc=b64url`). */
export function encodingParameter(query: Query): Parsed<boolean> {
  const raw = query.get('enc');
  if (raw === undefined) return { ok: true, value: false };
  if (raw === 'b64url') return { ok: true, value: true };
  return fail('invalid_argument', 'enc must be b64url');
}

/** Strips the scheme and authority from a target in absolute form (RFC 9112 section 3.2.2). */
export function originForm(target: string): string {
  if (target.charCodeAt(0) === 0x2f) return target;
  const match = /^https?:\/\/[^/?#]*/i.exec(target);
  if (match === null) return target;
  const rest = target.slice(match[0].length);
  return rest.startsWith('/') ? rest : `/${rest}`;
}
