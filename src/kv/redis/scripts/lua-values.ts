/** Converts between replies and Lua's values, as Valkey does. */

import type { ReplyValue } from 'lua-redis-wasm';
import { untilNul } from '../commands/arguments.ts';
import { formatNumber } from '../protocol/double.ts';
import { type Bytes, ELEMENT_BYTES, oneLine, type Protocol, type Reply, toBuffer } from '../protocol/reply.ts';

const RADIXES: Record<string, { radix: number; prefix: string }> = {
  o: { radix: 8, prefix: '0' },
  x: { radix: 16, prefix: '0x' },
};
const INTEGER_FORMAT = /^([-+ #0]{0,5})(\d{0,2})(\.\d{0,2})?([diuoxX]) (.{1,32})$/;
/** Just above the depth at which the runtime cuts a result off. */
const MAX_DEPTH = 512;

/** Parses what `%.17g` prints. */
export const parseNumber = (text: string): number => Number(text.replace('inf', 'Infinity'));

/** Truncates like a cast in C on x86. */
function toInteger(value: number): number | bigint {
  if (Math.abs(value) <= Number.MAX_SAFE_INTEGER) return Math.trunc(value) + 0;
  return Math.abs(value) < 2 ** 63 ? BigInt(value) : -(2n ** 63n);
}

/**
 * Formats an integer like `printf` with a 64-bit `long`. Returns null for a format that Lua rejects.
 * @param request the flags, width, precision and conversion, then a space and the number
 */
export function formatInteger(request: string): Bytes | null {
  const [, flags = '', width, precision, kind, number] = INTEGER_FORMAT.exec(request) ?? [];
  if (kind === undefined) return null;
  const [value, isSigned] = [parseNumber(number!), 'di'.includes(kind)];
  const cast = !isSigned && value >= 2 ** 63 && value < 2 ** 64 ? BigInt(value) : BigInt(toInteger(value));
  const magnitude = isSigned ? (cast < 0n ? -cast : cast) : BigInt.asUintN(64, cast);
  const sign = cast < 0n ? '-' : flags.includes('+') ? '+' : flags.includes(' ') ? ' ' : '';
  const { radix, prefix } = RADIXES[kind.toLowerCase()] ?? { radix: 10, prefix: '' };
  const lead = isSigned ? sign : flags.includes('#') ? prefix : '';
  const isZeroPadded = flags.includes('0') && !flags.includes('-') && precision === undefined;
  const digitsMin = isZeroPadded ? Number(width) - lead.length : Number(precision?.slice(1) ?? 0);
  const text = lead + magnitude.toString(radix).padStart(digitsMin, '0');
  const padded = flags.includes('-') ? text.padEnd(Number(width)) : text.padStart(Number(width));
  return kind === 'X' ? padded.toUpperCase() : padded;
}

/**
 * Decodes the text in which the runtime passes a script's result.
 * @param protocol as the script has set it
 * @throws Error if the text is malformed, or the result exceeds `maxBytes`
 */
export function decodeResult(encoded: Bytes, protocol: Protocol, maxBytes: number): Reply {
  let [at, depth, bytes] = [0, 0, 0];
  const elements = (): Reply[] => {
    const found: Reply[] = [];
    depth++;
    while (encoded[at] !== '.') found.push(next());
    depth--;
    at += 2;
    return found;
  };
  const text = (length: string): Bytes => {
    const found = encoded.slice(at, at + Number(length));
    at += found.length;
    bytes += found.length;
    return found;
  };
  const next = (): Reply => {
    const type = encoded[at];
    const end = encoded.indexOf(':', at + 1);
    bytes += ELEMENT_BYTES;
    if (end < 0 || depth > MAX_DEPTH || bytes > maxBytes) throw new Error('the result of a script is malformed');
    const number = encoded.slice(at + 1, end);
    at = end + 1;
    switch (type) {
      case '$':
        return text(number);
      case ':':
        return toInteger(parseNumber(number));
      case '*':
        return elements();
      case '%':
        return { map: elements() };
      case '~':
        return { set: elements() };
      case '+':
        return { status: untilNul(text(number)) };
      case '-':
        return { error: untilNul(text(number)) };
      case ',':
        return { double: formatNumber(parseNumber(number)) };
      case '(':
        return { bigNumber: oneLine(text(number)) };
      case '=': {
        const content = text(number);
        return { format: content.slice(0, 3), verbatim: content.slice(3) };
      }
      case '#':
        return protocol === 3 ? number === '1' : number === '1' ? 1 : null;
      default:
        return null;
    }
  };
  return next();
}

/** Converts the reply to a script's command. */
export function toLua(reply: Reply, protocol: Protocol): ReplyValue {
  if (typeof reply === 'string') return toBuffer(reply);
  if (typeof reply !== 'object' || reply === null) return reply;
  const list = (elements: readonly Reply[]): ReplyValue[] => elements.map((element) => toLua(element, protocol));
  if ('length' in reply) return list(reply);
  if ('status' in reply) return { ok: toBuffer(reply.status) };
  if ('error' in reply) return { err: toBuffer(reply.error) };
  if ('set' in reply) return protocol === 3 ? { set: list(reply.set) } : list(reply.set);
  if ('pairs' in reply) return list(protocol === 3 ? reply.pairs : reply.pairs.flat());
  if ('double' in reply) return protocol === 3 ? { double: parseNumber(reply.double) } : toBuffer(reply.double);
  if ('nullArray' in reply) return null;
  if (!('map' in reply)) throw new Error('invariant: commands in scripts have no other replies');
  const flat = list(reply.map);
  if (protocol === 2) return flat;
  return { map: Array.from({ length: flat.length / 2 }, (_, i) => [flat[2 * i]!, flat[2 * i + 1]!]) };
}
