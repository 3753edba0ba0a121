/**
 * Bounds the structure of a JSON text before it is parsed. The size alone does not bound the cost: 4 MiB can hold a
 * million objects or fields, which take seconds and many times that memory to parse and validate.
 */
import { MAX_CLUSTER_SHARDS } from './cluster-limits.ts';

/** Well above the deepest valid body. */
const MAX_DEPTH = 16;
/** Also keeps names below 16 KiB, beyond which V8 hashes only their length, so that they all collide. */
const MAX_NAME_BYTES = 1_024;
/** The widest valid object has a field for each shard. Every unknown field costs a validation error. */
const MAX_FIELDS = MAX_CLUSTER_SHARDS;
/** Below this distance, a loop finds the end of a string faster than a native search. */
const SHORT_BYTES = 64;

const QUOTE = 0x22;
const COMMA = 0x2c;
const COLON = 0x3a;
const BACKSLASH = 0x5c;
const OPEN_ARRAY = 0x5b;
const CLOSE_ARRAY = 0x5d;
const OPEN_OBJECT = 0x7b;
const CLOSE_OBJECT = 0x7d;

/**
 * Returns the limit that the text exceeds, or null. Takes linear time and does not check the syntax: a parser stops at
 * the first error, and up to there the counts are right.
 * @param valuesMax the limit on fields and array elements in total. An empty object or array counts as having one.
 */
export function exceededJsonLimit(text: Buffer, valuesMax: number): string | null {
  let values = 0;
  /** The number of fields so far in each open object or array. */
  const fields: number[] = [];
  let stringBytes = 0;
  for (let at = 0; at < text.length; at++) {
    const byte = text[at];
    if (byte === QUOTE) {
      const end = stringEnd(text, at + 1);
      stringBytes = end - at - 1;
      at = end;
    } else if (byte === COLON) {
      if (stringBytes > MAX_NAME_BYTES) return `has a field name of more than ${MAX_NAME_BYTES} bytes`;
      if (fields.length > 0 && ++fields[fields.length - 1]! > MAX_FIELDS)
        return `has an object with more than ${MAX_FIELDS} fields`;
    } else if (byte === CLOSE_ARRAY || byte === CLOSE_OBJECT) {
      fields.pop();
    } else if (byte === COMMA || byte === OPEN_ARRAY || byte === OPEN_OBJECT) {
      if (++values > valuesMax) return `has more than ${valuesMax} fields and array elements`;
      if (byte !== COMMA && fields.push(0) > MAX_DEPTH) return `is nested more than ${MAX_DEPTH} levels deep`;
    }
  }
  return null;
}

/** Returns the index of the closing quote, or the length of the text if there is none. */
function stringEnd(text: Buffer, start: number): number {
  for (let at = start; at < text.length;) {
    for (const limit = Math.min(text.length, at + SHORT_BYTES); at < limit; at += text[at] === BACKSLASH ? 2 : 1) {
      if (text[at] === QUOTE) return at;
    }
    const quote = text.indexOf(QUOTE, at);
    if (quote < 0) break;
    let escapes = quote;
    while (escapes > at && text[escapes - 1] === BACKSLASH) escapes--;
    if ((quote - escapes) % 2 === 0) return quote;
    at = quote + 1;
  }
  return text.length;
}
