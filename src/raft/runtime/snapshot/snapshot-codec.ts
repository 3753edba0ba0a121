/**
 * Wire format of snapshot streams. A stream is `begin`, any number of `rows`, then `end`, numbered from 0. The receiver
 * acknowledges cumulatively, after writing.
 *
 *   frame := version:u8(1) msgpack(SnapshotFrame)       property names are part of the format
 *   rows  := (key_length:u32 value_length:u32 key value)*
 *
 * A page is one buffer, so that its checksum takes one call and MessagePack does not handle each row.
 *
 * If `begin` has `fileBytes`, each `rows` frame holds a chunk of a `FileExport` instead. In both encodings, an
 * empty frame only keeps the stream alive.
 */
import { Packr } from 'msgpackr';
import type { ConfState, GroupId, Index, ReplicaId, Term } from '../../core/index.ts';
import type { EngineRow, TransferError } from '../../ports.ts';

const VERSION = 1;
/** Maximum number of unacknowledged frames. */
export const WINDOW_FRAMES = 4;
/**
 * How long a sender waits for a silent receiver. Until then, a stream continues where a broken connection has stopped
 * it. Files get longer because they are large.
 */
export const IDLE_TIMEOUT_MS = { rows: 15_000, files: 60_000 };
/** The MessagePack type of a buffer with a 32-bit length. */
const BIN32 = 0xc6;
const ROW_HEADER_BYTES = 8;
const packr = new Packr({ useRecords: false, moreTypes: false });

export interface FrameHeader {
  readonly group: GroupId;
  readonly from: ReplicaId;
  readonly to: ReplicaId;
  /** Identifies one attempt by one sender. */
  readonly stream: number;
  readonly seq: number;
}

export interface StreamFailure {
  readonly reason: string;
  /** Set if files could not be read or stored, so that rows might succeed. */
  readonly filesFailed?: true;
  /** The file that is corrupt or unreadable, on either node. */
  readonly file?: string;
}

/** Describes an error of a `FileExport` or a `FileImport`. */
export const filesFailure = ({ message, file }: TransferError): StreamFailure => ({
  reason: `cannot transfer the files: ${message}`,
  filesFailed: true,
  ...(file !== undefined && { file }),
});

export type SnapshotFrame = FrameHeader &
  (
    | {
        readonly kind: 'begin';
        readonly index: Index;
        readonly term: Term;
        readonly conf: ConfState;
        readonly leaderTerm: Term;
        /** The total size of the files. Absent if the stream has rows. */
        readonly fileBytes?: number;
      }
    | { readonly kind: 'rows'; readonly rows: Buffer }
    | { readonly kind: 'end'; readonly rowCount: number; readonly crc: number }
    /** `early` reports a gap: that frame arrived, but some before it did not. */
    | { readonly kind: 'ack'; readonly early?: number }
    | ({ readonly kind: 'refuse' } & StreamFailure)
  );

export const bytesOfRows = (rows: readonly EngineRow[]): number =>
  rows.reduce((sum, { key, value }) => sum + key.length + value.length, 0);

export function packRows(rows: readonly EngineRow[]): Buffer {
  const packed = Buffer.allocUnsafe(ROW_HEADER_BYTES * rows.length + bytesOfRows(rows));
  let at = 0;
  for (const { key, value } of rows) {
    at = packed.writeUInt32BE(value.length, packed.writeUInt32BE(key.length, at));
    packed.set(key, at);
    packed.set(value, at + key.length);
    at += key.length + value.length;
  }
  return packed;
}

/** Returns views into `packed`, or null if it is malformed. */
export function unpackRows(packed: Buffer): EngineRow[] | null {
  const rows: EngineRow[] = [];
  for (let at = 0; at < packed.length;) {
    const keyAt = at + ROW_HEADER_BYTES;
    if (keyAt > packed.length) return null;
    const valueAt = keyAt + packed.readUInt32BE(at);
    at = valueAt + packed.readUInt32BE(at + 4);
    if (valueAt === keyAt || at > packed.length) return null;
    rows.push({ key: packed.subarray(keyAt, valueAt), value: packed.subarray(valueAt, at) });
  }
  return rows;
}

export function encodeSnapshotFrame(frame: SnapshotFrame): Buffer {
  if (frame.kind !== 'rows') return Buffer.concat([Buffer.of(VERSION), packr.pack(frame)]);
  const { rows, ...header } = frame;
  const length = Buffer.alloc(5, BIN32);
  length.writeUInt32BE(rows.length, 1);
  // The rows take the place of the null, which is the last byte. That saves a copy through the packer's buffer.
  return Buffer.concat([Buffer.of(VERSION), packr.pack({ ...header, rows: null }).subarray(0, -1), length, rows]);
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
      return [f['index'], f['term'], f['leaderTerm'], f['fileBytes'] ?? 0].every(isCount) && isConf(f['conf']);
    case 'rows':
      return Buffer.isBuffer(f['rows']);
    case 'end':
      return isCount(f['rowCount']) && isCount(f['crc']);
    case 'ack':
      return f['early'] === undefined || isCount(f['early']);
    case 'refuse':
      return typeof f['reason'] === 'string' && typeof (f['file'] ?? '') === 'string';
    default:
      return false;
  }
}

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
