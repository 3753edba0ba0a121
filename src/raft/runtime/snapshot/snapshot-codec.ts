/**
 * Wire format of snapshot streams. A stream is `begin`, any number of `rows`, then `end`, numbered from 0. The receiver
 * acknowledges cumulatively, after writing.
 *
 *   frame := version:u8(1) msgpack(SnapshotFrame)       property names are part of the format
 */
import { crc32c } from '@node-rs/crc32';
import { Packr } from 'msgpackr';
import type { ConfState, GroupId, Index, ReplicaId, Term } from '../../core/index.js';

const VERSION = 1;
/** Maximum number of unacknowledged frames. */
export const WINDOW_FRAMES = 4;
/** MessagePack type bytes. */
const Type = { Pair: 0x92, Bin8: 0xc4, Bin32: 0xc6, Array32: 0xdd } as const;
const packr = new Packr({ useRecords: false, moreTypes: false });

export interface FrameHeader {
  readonly group: GroupId;
  readonly from: ReplicaId;
  readonly to: ReplicaId;
  /** Identifies one attempt by one sender. */
  readonly stream: number;
  readonly seq: number;
}

export type SnapshotRow = readonly [key: Buffer, value: Buffer];

export type SnapshotFrame = FrameHeader &
  (
    | {
        readonly kind: 'begin';
        readonly index: Index;
        readonly term: Term;
        readonly conf: ConfState;
        readonly leaderTerm: Term;
      }
    | { readonly kind: 'rows'; readonly rows: readonly SnapshotRow[] }
    | { readonly kind: 'end'; readonly rowCount: number; readonly crc: number }
    /** `early` reports a gap: that frame arrived, but some before it did not. */
    | { readonly kind: 'ack'; readonly early?: number }
    | { readonly kind: 'refuse'; readonly reason: string }
  );

export const bytesOfRows = (rows: readonly SnapshotRow[]): number =>
  rows.reduce((sum, row) => sum + row[0].length + row[1].length, 0);

/** Continues `crc` over all keys and values. Joining them costs less than a native call for each. */
export function crcOfRows(rows: readonly SnapshotRow[], crc: number): number {
  const joined = Buffer.allocUnsafe(bytesOfRows(rows));
  let at = 0;
  for (const row of rows) at = append(joined, append(joined, at, row[0]), row[1]);
  return at === 0 ? crc : crc32c(joined, crc);
}

function append(target: Buffer, at: number, bytes: Buffer): number {
  target.set(bytes, at);
  return at + bytes.length;
}

function appendBin(target: Buffer, at: number, bytes: Buffer): number {
  const isShort = bytes.length <= 0xff;
  target[at] = isShort ? Type.Bin8 : Type.Bin32;
  return append(target, target.writeUIntBE(bytes.length, at + 1, isShort ? 1 : 4), bytes);
}

/** Several times faster than msgpackr, which searches its extension types for every buffer. */
function packRows(rows: readonly SnapshotRow[]): Buffer {
  const packed = Buffer.allocUnsafe(5 + 11 * rows.length + bytesOfRows(rows));
  packed[0] = Type.Array32;
  let at = packed.writeUInt32BE(rows.length, 1);
  for (const row of rows) {
    packed[at++] = Type.Pair;
    at = appendBin(packed, appendBin(packed, at, row[0]), row[1]);
  }
  return packed.subarray(0, at);
}

export function encodeSnapshotFrame(frame: SnapshotFrame): Buffer {
  if (frame.kind !== 'rows') return Buffer.concat([Buffer.of(VERSION), packr.pack(frame)]);
  const { rows, ...header } = frame;
  // The rows take the place of the null, which is the last byte.
  return Buffer.concat([Buffer.of(VERSION), packr.pack({ ...header, rows: null }).subarray(0, -1), packRows(rows)]);
}

/** Returns null for a malformed frame or an unknown version. */
export function decodeSnapshotFrame(bytes: Buffer): SnapshotFrame | null {
  if (bytes.length < 2 || bytes[0] !== VERSION) return null;
  let value: unknown;
  try {
    value = packr.unpack(bytes.subarray(1));
  } catch {
    return null;
  }
  return isFrame(value) ? value : null;
}

const isCount = (value: unknown): boolean => typeof value === 'number' && Number.isSafeInteger(value) && value >= 0;

function isFrame(value: unknown): value is SnapshotFrame {
  if (typeof value !== 'object' || value === null) return false;
  const f = value as Record<string, unknown>;
  if (![f['group'], f['from'], f['to'], f['stream'], f['seq']].every(isCount)) return false;
  switch (f['kind']) {
    case 'begin':
      return isCount(f['index']) && isCount(f['term']) && isCount(f['leaderTerm']) && isConf(f['conf']);
    case 'rows':
      return Array.isArray(f['rows']) && f['rows'].every(isRow);
    case 'end':
      return isCount(f['rowCount']) && isCount(f['crc']);
    case 'ack':
      return f['early'] === undefined || isCount(f['early']);
    case 'refuse':
      return typeof f['reason'] === 'string';
    default:
      return false;
  }
}

const isRow = (row: unknown): boolean =>
  Array.isArray(row) && row.length === 2 && Buffer.isBuffer(row[0]) && row[0].length > 0 && Buffer.isBuffer(row[1]);

function isConf(value: unknown): boolean {
  if (typeof value !== 'object' || value === null) return false;
  const conf = value as Record<string, unknown>;
  const lists = [conf['voters'], conf['outgoing'], conf['learners'], conf['learnersNext']];
  return typeof conf['autoLeave'] === 'boolean' && lists.every((list) => Array.isArray(list) && list.every(isMember));
}

function isMember(value: unknown): boolean {
  if (typeof value !== 'object' || value === null) return false;
  const member = value as Record<string, unknown>;
  return isCount(member['id']) && typeof member['node'] === 'string';
}
