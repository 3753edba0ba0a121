/** Converts values to text for viewing and editing, without changing their bytes. */
import { type CollectionType, collectionTypeOf, decodeItems, hasPairs } from '../../api/format/collection-codec.ts';
import { decodeUtf8 } from '../lib/key-text.ts';

/** Returns null if the value is binary. */
export function textOf(value: Uint8Array): string | null {
  const text = decodeUtf8(value);
  return text === null || /[^\P{Cc}\t\n\r]/u.test(text) ? null : text;
}

/** What each type is called, what it consists of, and the columns of its table. */
export const COLLECTION_TEXTS = {
  hash: { name: 'Hash', unit: 'field', columns: ['Field', 'Value'] },
  set: { name: 'Set', unit: 'member', columns: ['Member', null] },
  list: { name: 'List', unit: 'element', columns: ['Index', 'Element'] },
  zset: { name: 'Sorted set', unit: 'member', columns: ['Member', 'Score'] },
} as const;

/** Strings have one byte per character, and the values of a set are empty. */
export interface CollectionRows {
  readonly type: CollectionType;
  readonly rows: readonly (readonly [name: string, value: string])[];
}

/** Returns null for any other content type, and for a malformed value. The last of repeated fields counts, as in a node. */
export function collectionOf(value: Buffer, contentType: string): CollectionRows | null {
  const type = collectionTypeOf(contentType);
  const items = type && decodeItems(value.toString('latin1'), type);
  if (type === null || items === null) return null;
  if (type === 'list') return { type, rows: items.map((element, index) => [String(index), element]) };
  const rows = new Map<string, string>();
  for (let i = 0; i < items.length; i++) rows.set(items[i]!, hasPairs(type) ? items[++i]! : '');
  return { type, rows: [...rows] };
}

/** Returns why `text` is not JSON, or null if it is. */
export function jsonError(text: string): string | null {
  try {
    JSON.parse(text);
    return null;
  } catch (error) {
    return (error as Error).message;
  }
}

interface JsonToken {
  readonly kind: 'name' | 'string' | 'literal' | 'punctuation';
  readonly text: string;
}

const JSON_TOKEN = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/g;
/** Keeps the output linear in the size of a deeply nested value. */
const MAX_INDENT = 32;

/** Indents valid JSON. It works on tokens, because parsing would round large numbers and reorder members. */
export function formatJson(json: string): JsonToken[] {
  let depth = 0;
  const newline = () => `\n${'  '.repeat(Math.min(depth, MAX_INDENT))}`;
  return (json.match(JSON_TOKEN) ?? []).map((text, i, tokens) => {
    if (text.startsWith('"')) return { kind: tokens[i + 1] === ':' ? 'name' : 'string', text };
    if (/^[\w-]/.test(text)) return { kind: 'literal', text };
    const opens = text === '{' || text === '[';
    const closes = text === '}' || text === ']';
    depth += Number(opens) - Number(closes);
    if (opens || text === ',') return { kind: 'punctuation', text: text + newline() };
    return { kind: 'punctuation', text: closes ? newline() + text : text.replace(':', ': ') };
  });
}

const hexPairs = (hex: string): string => hex.replace(/..(?!$)/g, '$& ');

/** Formats bytes like `hexdump -C`. */
export function hexDump(value: Buffer): string {
  const lines: string[] = [];
  for (let at = 0; at < value.length; at += 16) {
    const hex = hexPairs(value.toString('hex', at, at + 16));
    const ascii = value.toString('latin1', at, at + 16).replace(/[^ -~]/g, '.');
    lines.push(`${at.toString(16).padStart(8, '0')}  ${hex.padEnd(47)}  ${ascii}`);
  }
  return lines.join('\n');
}

/** A value as it appears in the editor. */
export interface Draft {
  readonly encoding: 'Text' | 'Hex';
  readonly text: string;
}

/** Falls back to hex for binary values, and for carriage returns, which a text area would drop. */
export function toDraft(value: Buffer, preferred: Draft['encoding']): Draft {
  const text = preferred === 'Text' ? textOf(value) : null;
  if (text === null || text.includes('\r')) return { encoding: 'Hex', text: hexPairs(value.toString('hex')) };
  return { encoding: 'Text', text };
}

/** @throws Error if the hex digits are malformed */
export function fromDraft({ encoding, text }: Draft): Buffer {
  if (encoding === 'Text') return Buffer.from(text);
  const digits = text.replace(/\s/g, '');
  if (digits.length % 2 === 1 || /[^0-9a-f]/i.test(digits)) throw new Error('The value must be pairs of hex digits.');
  return Buffer.from(digits, 'hex');
}
