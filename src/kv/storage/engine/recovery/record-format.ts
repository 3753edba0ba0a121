/**
 * LevelDB's record format, used by its logs and by its MANIFEST (db/log_format.h in LevelDB).
 *
 *   file     := block*                      blocks of 32 KiB, the last one may be shorter
 *   block    := record* trailer?            trailer: fewer than 7 bytes at the end of a block, zeros
 *   record   := crc    u32le                CRC-32C of type and data, masked: rotate right by 15, add 0xa282ead8
 *               length u16le                of data
 *               type   u8                   1 FULL, 2 FIRST, 3 MIDDLE, 4 LAST; 0 is preallocated space
 *               data
 *
 * A logical record is one FULL, or FIRST MIDDLE* LAST over several blocks.
 */
import { crc32c } from 'node:zlib';

export const BLOCK_BYTES = 32 * 1024;
const HEADER_BYTES = 7;
const CRC_MASK_DELTA = 0xa282ead8;

const FULL = 1;
const FIRST = 2;
const MIDDLE = 3;
const LAST = 4;

/** LevelDB masks stored CRCs, because a CRC over data that embeds CRCs is weak. */
export function maskedCrc(bytes: Uint8Array): number {
  const crc = crc32c(bytes);
  return (((crc >>> 15) | (crc << 17)) + CRC_MASK_DELTA) >>> 0;
}

type Fragment =
  | { readonly kind: 'fragment'; readonly type: number; readonly data: Buffer; readonly end: number }
  | { readonly kind: 'end' }
  | { readonly kind: 'broken'; readonly reason: string };

export const blockStart = (offset: number): number => offset - (offset % BLOCK_BYTES);

/** Returns the offset of the next header, skipping a block trailer. */
function headerAt(offset: number): number {
  const left = BLOCK_BYTES - (offset % BLOCK_BYTES);
  return left < HEADER_BYTES ? offset + left : offset;
}

function readFragment(file: Buffer, from: number): Fragment {
  const at = headerAt(from);
  if (at >= file.length) return { kind: 'end' };
  if (file.length - at < HEADER_BYTES) return { kind: 'broken', reason: 'the file ends within a record header' };
  const crc = file.readUInt32LE(at);
  const length = file.readUInt16LE(at + 4);
  const type = file[at + 6]!;
  const end = at + HEADER_BYTES + length;
  if (type < FULL || type > LAST) return { kind: 'broken', reason: `unknown record type ${type}` };
  if ((at % BLOCK_BYTES) + HEADER_BYTES + length > BLOCK_BYTES) {
    return { kind: 'broken', reason: 'a record runs over the end of its block' };
  }
  if (end > file.length) return { kind: 'broken', reason: 'the file ends within a record' };
  // The CRC covers the type byte and the data that follows it.
  if (maskedCrc(file.subarray(at + 6, end)) !== crc) return { kind: 'broken', reason: 'a record fails its CRC' };
  return { kind: 'fragment', type, data: file.subarray(at + HEADER_BYTES, end), end };
}

interface RecordWalk {
  /** Offset after the last whole logical record that `visit` accepted. */
  readonly end: number;
  /** Why the walk stopped before the end of the file, or null. */
  readonly broken: string | null;
}

/**
 * Passes each logical record to `visit`, stopping at the first that is broken or for which `visit` returns a reason.
 * All chunks except the last must consist of whole blocks. Records may be views into the chunks.
 */
export class RecordWalker {
  readonly #visit: (record: Buffer) => string | null;
  #end: number;
  #broken: string | null = null;
  /** The offset of the next chunk. */
  #before: number;
  #parts: Buffer[] | null = null;

  /** @param from the end of a record, after which the walk begins. The first chunk starts at `blockStart(from)`. */
  constructor(visit: (record: Buffer) => string | null, from = 0) {
    this.#end = from;
    this.#before = blockStart(from);
    this.#visit = visit;
  }

  /** Returns false once the walk has stopped. */
  push(chunk: Buffer): boolean {
    for (let at = Math.max(0, this.#end - this.#before); this.#broken === null;) {
      const next = readFragment(chunk, at);
      if (next.kind === 'end') break;
      if (next.kind === 'fragment') at = next.end;
      this.#broken = next.kind === 'broken' ? next.reason : this.#take(next.type, next.data, this.#before + at);
    }
    this.#before += chunk.length;
    return this.#broken === null;
  }

  /** Call once, after the last chunk. */
  finish(): RecordWalk {
    if (this.#parts !== null) this.#broken ??= 'the file ends between parts of a record';
    return { end: this.#end, broken: this.#broken };
  }

  #take(type: number, data: Buffer, end: number): string | null {
    const starts = type === FULL || type === FIRST;
    if (starts === (this.#parts !== null)) return 'parts of a record are missing';
    const parts = [...(this.#parts ?? []), data];
    const whole = type === FULL || type === LAST;
    this.#parts = whole ? null : parts;
    if (!whole) return null;
    const rejection = this.#visit(type === FULL ? data : Buffer.concat(parts));
    if (rejection === null) this.#end = end;
    return rejection;
  }
}

export function walkRecords(file: Buffer, visit: (record: Buffer) => string | null): RecordWalk {
  const walker = new RecordWalker(visit);
  walker.push(file);
  return walker.finish();
}

/** Encodes one logical record for the start of a file. */
export function encodeRecord(record: Buffer): Buffer {
  const capacity = BLOCK_BYTES - HEADER_BYTES;
  const fragments: Buffer[] = [];
  for (let at = 0; at === 0 || at < record.length; at += capacity) {
    const data = record.subarray(at, at + capacity);
    const last = at + capacity >= record.length;
    const fragment = Buffer.alloc(HEADER_BYTES + data.length);
    fragment.writeUInt16LE(data.length, 4);
    fragment[6] = at === 0 ? (last ? FULL : FIRST) : last ? LAST : MIDDLE;
    data.copy(fragment, HEADER_BYTES);
    fragment.writeUInt32LE(maskedCrc(fragment.subarray(6)), 0);
    fragments.push(fragment);
  }
  return Buffer.concat(fragments);
}

/** True if a valid record starts after `brokenAt`, which rules out a torn tail. */
export function hasRecordAfter(file: Buffer, brokenAt: number): boolean {
  for (let at = headerAt(brokenAt) + 1; at + HEADER_BYTES <= file.length; at++) {
    const fragment = readFragment(file, at);
    if (fragment.kind === 'fragment' && (fragment.type === FULL || fragment.type === FIRST)) return true;
  }
  return false;
}
