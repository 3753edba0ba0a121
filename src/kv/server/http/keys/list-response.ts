/** Renders a list page as JSON. A page ends early at 4 MiB, so only a missing `cursor` marks the end of the list. */

import { isUtf8 } from 'node:buffer';
import { folderOf } from '../../../api/data/folders.ts';
import { boundBefore, rangeUpTo } from '../../../api/data/key-range.ts';
import { ByteWriter } from '../../../api/format/byte-writer.ts';
import { formatStamp } from '../../../api/format/log-stamp.ts';
import type { ListedItem, ListOutcome } from '../../../api/index.ts';
import { type HttpResponse, jsonResponse, problemResponse } from '../server/response.ts';
import { expiryMember, keyMembers, recordMembers } from './key-text.ts';
import { cursorIn, encodeCursor } from './list-cursor.ts';
import type { ListHead } from './list-request.ts';
import { encodeFingerprint } from './range-fingerprint.ts';

const MAX_PAGE_BYTES = 4 * 1_048_576;
/** The usual size of an item, apart from its key and value. */
const ITEM_BYTES = 160;
/** Longer text is handled faster by native code. */
const MAX_PLAIN_BYTES = 1_024;
const PLAIN = new Uint8Array(256).map((_, byte) =>
  Number(byte >= 0x20 && byte < 0x7f && byte !== 0x22 && byte !== 0x5c),
);
const AFTER_KEY = Buffer.from('","key_encoding":"utf8",');
const AFTER_VALUE = Buffer.from('","encoding":"utf8","');

/** A list whose snapshot, if any, has been opened. */
type OpenedHead = Omit<ListHead, 'snapshot'> & { readonly snapshot?: string | undefined };

export function renderListOutcome(head: OpenedHead, outcome: ListOutcome, epoch: number): HttpResponse {
  if (outcome.kind === 'failed') return problemResponse(outcome.error, epoch);
  const { keysOnly = false, reverse = false } = head.request ?? {};
  let next = outcome.next;
  if (head.countOnly) {
    const count = outcome.items.length + (outcome.counted ?? 0);
    return jsonResponse(200, `{"count":${count}${endMembers(head, outcome.items, next)}}`, epoch);
  }
  let count = 0;
  let keys = 0;
  let bytes = 0;
  const expectedBytes = outcome.items.reduce((sum, { key, value }) => sum + ITEM_BYTES + key.length + value.length, 0);
  const out = new ByteWriter(ITEM_BYTES + Math.min(expectedBytes, MAX_PAGE_BYTES)).latin1('{"items":[');
  for (const item of outcome.items) {
    bytes += item.key.length + (keysOnly ? 0 : item.value.length);
    // Always include the first item, so that paging makes progress.
    if (bytes > MAX_PAGE_BYTES && count > 0) {
      next = boundBefore(item.key, reverse);
      break;
    }
    count++;
    if (item.folderBytes !== undefined) continue;
    if (keys++ > 0) out.latin1(',');
    writeItem(out, item, !keysOnly);
  }
  const items = outcome.items.slice(0, count);
  out.latin1(']');
  if (head.hasFolders) out.raw(Buffer.from(folderMembers(items)));
  return jsonResponse(200, out.latin1(`${endMembers(head, items, next)}}`).done(), epoch);
}

function folderMembers(items: readonly ListedItem[]): string {
  const folders = items.flatMap((item) => folderOf(item) ?? []);
  const encoding = folders.every((folder) => isUtf8(folder)) ? 'utf8' : 'base64';
  const prefixes = JSON.stringify(folders.map((folder) => folder.toString(encoding)));
  return `,"prefixes":${prefixes},"prefix_encoding":"${encoding}"`;
}

/** Returns the cursor, the snapshot and the fingerprint of a page with these items, each if it has one. */
function endMembers(
  { bounds, request, hasFingerprint, snapshot }: OpenedHead,
  items: readonly ListedItem[],
  end: Buffer | null,
): string {
  const reverse = request?.reverse ?? false;
  // A full page ends right after its last key. Otherwise a key that it would not have listed could falsify its fingerprint.
  const isCut = hasFingerprint && end !== null && items.length === request?.limit;
  const next = isCut ? boundBefore(items.at(-1)!.key, !reverse) : end;
  const cursor = next === null ? '' : `,"cursor":"${cursorIn(snapshot, encodeCursor(bounds, next, reverse))}"`;
  const members = snapshot === undefined ? cursor : `${cursor},"snapshot":"${snapshot}"`;
  if (!hasFingerprint) return members;
  const covered = request === null ? { start: bounds.start, end: bounds.start } : rangeUpTo(request, next);
  return `${members},"fingerprint":"${encodeFingerprint(covered, items)}"`;
}

/** True for short ASCII text that needs no escaping in JSON. */
function isPlain(bytes: Buffer): boolean {
  if (bytes.length > MAX_PLAIN_BYTES) return false;
  for (let i = 0; i < bytes.length; i++) if (PLAIN[bytes[i]!] === 0) return false;
  return true;
}

/** Plain keys and values are copied as they are. Making strings of them would cost more than the rest of the list. */
function writeItem(out: ByteWriter, item: ListedItem, withValue: boolean): void {
  const { key } = item;
  if (isPlain(key)) out.latin1('{"key":"').raw(key).raw(AFTER_KEY);
  else out.raw(Buffer.from(`{${keyMembers(key)},`));
  writeRecord(out, item, withValue).latin1(stampMember(item)).latin1('}');
}

/** Writes what `recordMembers` returns. */
export function writeRecord(out: ByteWriter, item: ListedItem, withValue: boolean): ByteWriter {
  const { value, contentType } = item;
  if ((withValue && !isPlain(value)) || item.lease !== undefined)
    return out.raw(Buffer.from(recordMembers(item, withValue)));
  if (withValue) out.latin1('"value":"').raw(value).raw(AFTER_VALUE);
  else out.latin1('"');
  out.latin1('revision":"').latin1(String(item.revision)).latin1('","version":').latin1(String(item.version));
  return out.raw(typeMemberOf(contentType)).latin1(expiryMember(item));
}

const stampMember = ({ stamp }: ListedItem): string =>
  stamp === undefined ? '' : `,"log_stamp":"${formatStamp(stamp)}"`;

/** Caches the last content type's encoding, because most keys of a page have the same type. */
let lastType: string | undefined;
let typeMember = Buffer.alloc(0);

function typeMemberOf(contentType: string): Buffer {
  if (contentType !== lastType) typeMember = Buffer.from(`,"content_type":${JSON.stringify(contentType)}`);
  lastType = contentType;
  return typeMember;
}
