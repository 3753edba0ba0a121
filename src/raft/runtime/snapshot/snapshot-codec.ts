/**
 * Wire format of snapshot streams. A stream is `begin`, any number of `rows`, then `end`, numbered from 0. The receiver
 * acknowledges cumulatively, after writing.
 *
 *   frame := version:u8(1) msgpack(SnapshotFrame)       property names are part of the format
 */
import { Packr } from 'msgpackr';
import type { ConfState, GroupId, Index, ReplicaId, Term } from '../../core/index.js';

const VERSION = 1;
/** Maximum number of unacknowledged frames. */
export const WINDOW_FRAMES = 4;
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

export function encodeSnapshotFrame(frame: SnapshotFrame): Buffer {
  const body = packr.pack(frame);
  const bytes = Buffer.allocUnsafe(1 + body.length);
  bytes[0] = VERSION;
  body.copy(bytes, 1);
  return bytes;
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
