/** Formats keys, sizes, durations and other values for display. Unknown (null) values show as `-`. */

import { isUtf8 } from 'node:buffer';
import { parseSlots, type SlotRanges } from '../../../shardctrl/model/slot-ranges.ts';
import type { ListedKey } from '../../client/index.ts';

/** Encodes bytes for JSON: as text if they are valid UTF-8, otherwise as base64. */
export function encodedBytes(bytes: Uint8Array): { readonly text: string; readonly encoding: 'utf8' | 'base64' } {
  const buffer = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  return isUtf8(buffer)
    ? { text: buffer.toString('utf8'), encoding: 'utf8' }
    : { text: buffer.toString('base64'), encoding: 'base64' };
}

/** Escapes control characters and invalid UTF-8, so that stored data cannot inject terminal escape sequences. */
export function printable(bytes: Uint8Array): string {
  const { text, encoding } = encodedBytes(bytes);
  if (encoding === 'utf8') {
    return text.replaceAll(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\\]/gu, (character) =>
      JSON.stringify(character)
        .slice(1, -1)
        .replace(/^[^\\].*$/su, (unescaped) => `\\u{${unescaped.codePointAt(0)?.toString(16)}}`),
    );
  }
  let escaped = '';
  for (const byte of bytes) {
    escaped +=
      byte >= 0x20 && byte < 0x7f && byte !== 0x5c
        ? String.fromCharCode(byte)
        : `\\x${byte.toString(16).padStart(2, '0')}`;
  }
  return escaped;
}

/** Names the keys with a prefix. An empty prefix, as from an unset variable, must stand out in a confirmation. */
export const scopeText = (prefix: Uint8Array): string =>
  prefix.length === 0 ? 'in the WHOLE cluster' : `with the prefix "${printable(prefix)}"`;

export const shorten = (text: string, length: number): string =>
  text.length <= length ? text : `${text.slice(0, length - 1)}…`;

/** Lists a sample of `count` keys in order, indented. `hint` follows the number of keys that are not shown. */
export const keyLines = (sample: readonly Buffer[], count: number, hint = ''): string[] => [
  ...sample.toSorted(Buffer.compare).map((key) => `  ${printable(key)}`),
  ...(count > sample.length ? [`  and ${count - sample.length} more${hint}`] : []),
];

const BYTE_UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB'] as const;

/** Formats a size as `1.5 MiB`. */
export function byteText(bytes: number | null): string {
  if (bytes === null) return '-';
  let value = bytes;
  let unit = 0;
  while (value >= 1024 && unit < BYTE_UNITS.length - 1) {
    value /= 1024;
    unit++;
  }
  return `${unit === 0 ? value : value.toFixed(1)} ${BYTE_UNITS[unit]}`;
}

export const countText = (count: number | null): string => (count === null ? '-' : String(count));

/** Formats a duration as `850ms`, `12.3s`, `4m10s` or `3h05m`. */
export function durationText(durationMs: number | null): string {
  if (durationMs === null) return '-';
  if (durationMs < 1_000) return `${Math.round(durationMs)}ms`;
  if (durationMs < 60_000) return `${(durationMs / 1_000).toFixed(1)}s`;
  const seconds = Math.round(durationMs / 1_000);
  if (seconds < 3_600) return `${Math.floor(seconds / 60)}m${String(seconds % 60).padStart(2, '0')}s`;
  return `${Math.floor(seconds / 3_600)}h${String(Math.floor((seconds % 3_600) / 60)).padStart(2, '0')}m`;
}

export function labelText(labels: Readonly<Record<string, string>>): string {
  const pairs = Object.entries(labels).map(([name, value]) => `${name}=${value}`);
  return pairs.length === 0 ? '-' : pairs.join(',');
}

/** True if any shard has a non-default weight. */
export const hasWeights = (shards: readonly { readonly weight?: number }[]): boolean =>
  shards.some(({ weight = 1 }) => weight !== 1);

export const plural = (count: number, one: string, many = `${one}s`): string => `${count} ${count === 1 ? one : many}`;

export const percentText = (share: number): string => `${(share * 100).toFixed(1)} %`;

/** Parses slots from a response (`0-99,200`) for display. Malformed text counts as no slots. */
export function slotRanges(text: string): SlotRanges {
  const parsed = parseSlots(text);
  return parsed.ok ? parsed.slots : [];
}

/** The `key` and `key_encoding` fields of JSON output. */
export function keyFields(key: Uint8Array) {
  const { text, encoding } = encodedBytes(key);
  return { key: text, key_encoding: encoding };
}

/** A list item with the field names of the HTTP API. JSON omits the undefined fields; spreading would slow an export down. */
export function itemFields(item: ListedKey) {
  const value = item.value === null ? null : encodedBytes(item.value);
  const key = encodedBytes(item.key);
  return {
    key: key.text,
    key_encoding: key.encoding,
    value: value?.text,
    encoding: value?.encoding,
    revision: item.revision,
    version: item.version,
    content_type: item.contentType,
    expires_in: item.expiresInMs ?? undefined,
    lease: item.lease,
  };
}
