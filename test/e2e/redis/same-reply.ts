/** Decides whether a reply of Quorate matches Valkey's. They must be identical, except where this module says otherwise. */
import { isDeepStrictEqual } from 'node:util';
import { MAX_EXPIRES_AT_MS } from '../../../src/kv/api/limits/cluster-limits.ts';
import type { Resp } from '../../../src/kv/chaos/support/resp-client.ts';
import { ABSOLUTE_FROM_MS, type Args, TTL_STEP_MS } from './random-commands.ts';

export type Matcher = (ours: Resp, valkeys: Resp) => boolean;

const isInteger = (reply: Resp): reply is number | bigint => typeof reply === 'number' || typeof reply === 'bigint';

/** Replaces the elements of an array, set or map. */
function withElements(reply: Resp, change: (elements: Resp[]) => Resp[]): Resp {
  if (Array.isArray(reply)) return change(reply);
  if (typeof reply !== 'object' || reply === null) return reply;
  const [type, content] = Object.entries(reply)[0]!;
  return Array.isArray(content) ? { [type]: change(content) } : reply;
}

const sorted = (reply: Resp): Resp => withElements(reply, (elements) => [...elements].sort());
const after =
  (normalize: (reply: Resp) => Resp): Matcher =>
  (ours, valkeys) =>
    isDeepStrictEqual(normalize(ours), normalize(valkeys));

/** The servers run a command at different times, so only an expiry that was given as a Unix time is exactly equal. */
const sameExpiry =
  (unitMs: number, isRelative: boolean): Matcher =>
  (ours, valkeys) => {
    if (!isInteger(ours) || !isInteger(valkeys) || valkeys < 0) return isDeepStrictEqual(ours, valkeys);
    const atMs = (reply: number | bigint): number =>
      Math.min(MAX_EXPIRES_AT_MS, Number(reply) * unitMs + (isRelative ? Date.now() : 0));
    const isExact = !isRelative && atMs(valkeys) >= ABSOLUTE_FROM_MS;
    return Math.abs(atMs(ours) - atMs(valkeys)) <= (isExact ? 0 : TTL_STEP_MS / 10);
  };

const sameShape = after((reply) => JSON.stringify(reply).replace(/\d+/g, '0'));
const sameExceptSignOfZero = after((reply) => JSON.stringify(reply).replaceAll('"-0"', '"0"'));
const samePage = after((reply) => withElements(reply, (parts) => parts.map(sorted)));

/** Keeps the structure of a random pick, and errors. */
function withoutStrings(reply: Resp): Resp {
  if (typeof reply === 'string') return '';
  if (typeof reply === 'object' && reply !== null && ',' in reply) return { ',': '' };
  return withElements(reply, (elements) => elements.map(withoutStrings));
}

const MATCHERS: Readonly<Record<string, Matcher>> = {
  ttl: sameExpiry(1_000, true),
  pttl: sameExpiry(1, true),
  expiretime: sameExpiry(1_000, false),
  pexpiretime: sameExpiry(1, false),
  time: sameShape,
  'client|id': sameShape,
  'memory|usage': sameShape,
  zunion: sameExceptSignOfZero,
  zinter: sameExceptSignOfZero,
  srandmember: after(withoutStrings),
  hrandfield: after(withoutStrings),
  zrandmember: after(withoutStrings),
  // The order of these is unspecified.
  smembers: after(sorted),
  spop: after(sorted),
  sunion: after(sorted),
  sinter: after(sorted),
  sdiff: after(sorted),
  'pubsub|channels': after(sorted),
  sscan: samePage,
  scan: samePage,
  keys: after(sorted),
  'config|get': after(sorted),
};

export const matcherOf = ([name = '', subcommand = '']: Args): Matcher =>
  MATCHERS[name.toLowerCase()] ?? MATCHERS[`${name}|${subcommand}`.toLowerCase()] ?? isDeepStrictEqual;

const samePairs = after((reply) =>
  withElements(reply, (items) => items.flatMap((item, i) => (i % 2 === 0 ? [[item, items[i + 1]!]] : [])).sort()),
);

/** In a script, a map becomes a Lua table, which has no order. */
export const scriptMatcherOf = (args: Args): Matcher =>
  args[0]!.toLowerCase() === 'hgetall' ? samePairs : matcherOf(args);

/** Matches the reply to EXEC. */
export const allOf =
  (matchers: readonly Matcher[]): Matcher =>
  (ours, valkeys) =>
    Array.isArray(ours) && Array.isArray(valkeys) && ours.length === valkeys.length
      ? ours.every((reply, i) => matchers[i]!(reply, valkeys[i]!))
      : isDeepStrictEqual(ours, valkeys);
