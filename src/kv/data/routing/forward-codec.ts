/**
 * Wire format of forwarded requests (RPC methods Write and Get).
 *
 *   write request := shard:u32le slot:u16le command            a store command, with the deadline as its timestamp
 *   get request   := shard:u32le flags:u8 staleness:u32le key  flags: 1 = stale read
 *                  | shard:u32le 2 index:f64le key             a session read
 *                  | shard:u32le 3 revision:f64le key          a linearizable read with a known revision
 *   reply         := 0 clock:f64le length:u16le vector result  the replica's position and the state machine's result
 *                  | 1 reason:u8 leader:utf8                   rejected, not applied; leader may be empty
 *                  | 2                                         outcome unknown
 *                  | 3 now:f64le                               past its deadline at this cluster time, not applied
 */
import type { GroupId, NodeId } from '../../../raft/index.ts';
import { SLOT_COUNT } from '../../../shardctrl/index.ts';
import type { Rejection } from '../../cluster/executor/proposer.ts';
import { COMMAND_HEAD_BYTES, TIMESTAMP_AT } from '../../storage/store/index.ts';

/**
 * A write's deadline travels in the command's timestamp, which every leader overwrites. A write without a deadline may
 * still have the timestamp of an earlier attempt. Adding this number tells the two apart.
 */
const DEADLINE_MARK = 2 ** 52;

/** Indexed by the reason code on the wire: append only. */
export const REJECTIONS: readonly Rejection[] = [
  'not_leader',
  'no_replica',
  'overloaded',
  'superseded',
  'transferring',
  'too_stale',
  'disk_full',
  'clock_unsynced',
  'locked',
];

export type ForwardReply =
  | { readonly kind: 'result'; readonly clockMs: number; readonly position: string; readonly body: Buffer }
  | { readonly kind: 'rejected'; readonly reason: Rejection; readonly leader: NodeId | null }
  | { readonly kind: 'late'; readonly nowMs: number }
  | { readonly kind: 'unknown' };

interface ForwardedWrite {
  readonly shard: GroupId;
  readonly slot: number;
  readonly command: Buffer;
  /** In the receiver's cluster time. Infinite if there is none. */
  readonly deadlineMs: number;
}

export function encodeWriteRequest(
  shard: GroupId,
  slot: number,
  command: Buffer,
  deadlineMs = Number.POSITIVE_INFINITY,
): Buffer {
  const bytes = Buffer.allocUnsafe(6 + command.length);
  bytes.writeUInt32LE(shard, 0);
  bytes.writeUInt16LE(slot, 4);
  command.copy(bytes, 6);
  if (deadlineMs < DEADLINE_MARK) bytes.writeDoubleLE(DEADLINE_MARK + deadlineMs, 6 + TIMESTAMP_AT);
  return bytes;
}

/** Returns null if malformed. The command only needs space for its timestamp; it is validated when applied. */
export function decodeWriteRequest(bytes: Buffer): ForwardedWrite | null {
  if (bytes.length < 6 + COMMAND_HEAD_BYTES) return null;
  const slot = bytes.readUInt16LE(4);
  const markedMs = bytes.readDoubleLE(6 + TIMESTAMP_AT);
  const deadlineMs = markedMs >= DEADLINE_MARK ? markedMs - DEADLINE_MARK : Number.POSITIVE_INFINITY;
  return slot < SLOT_COUNT ? { shard: bytes.readUInt32LE(0), slot, command: bytes.subarray(6), deadlineMs } : null;
}

interface ForwardedGet {
  readonly shard: GroupId;
  /** Both are null for a linearizable read. */
  readonly maxStalenessMs: number | null;
  readonly sessionIndex: number | null;
  readonly knownRevision?: number | undefined;
  readonly key: Buffer;
}

const ReadKind = { Linearizable: 0, Stale: 1, Session: 2, Known: 3 } as const;
const keyOffset = (kind = 0): number => (kind >= ReadKind.Session ? 13 : 9);

export function encodeGetRequest({ shard, maxStalenessMs, sessionIndex, knownRevision, key }: ForwardedGet): Buffer {
  const linearizable = knownRevision ? ReadKind.Known : ReadKind.Linearizable;
  const otherKind = maxStalenessMs === null ? linearizable : ReadKind.Stale;
  const kind = sessionIndex === null ? otherKind : ReadKind.Session;
  const bytes = Buffer.allocUnsafe(keyOffset(kind) + key.length);
  bytes.writeUInt32LE(shard, 0);
  bytes[4] = kind;
  if (kind < ReadKind.Session) bytes.writeUInt32LE(maxStalenessMs ?? 0, 5);
  else bytes.writeDoubleLE(sessionIndex ?? knownRevision!, 5);
  key.copy(bytes, keyOffset(kind));
  return bytes;
}

export function decodeGetRequest(bytes: Buffer): ForwardedGet | null {
  const kind = bytes[4];
  if (bytes.length <= keyOffset(kind)) return null;
  return {
    shard: bytes.readUInt32LE(0),
    maxStalenessMs: kind === ReadKind.Stale ? bytes.readUInt32LE(5) : null,
    sessionIndex: kind === ReadKind.Session ? bytes.readDoubleLE(5) : null,
    knownRevision: kind === ReadKind.Known ? bytes.readDoubleLE(5) : undefined,
    key: bytes.subarray(keyOffset(kind)),
  };
}

/** @param position the result of `positionOf` */
export function encodeResultReply(clockMs: number, result: Uint8Array, position: string): Buffer {
  const resultAt = 11 + position.length;
  const bytes = Buffer.allocUnsafe(resultAt + result.length);
  bytes[0] = 0;
  bytes.writeDoubleLE(clockMs, 1);
  bytes.write(position, bytes.writeUInt16LE(position.length, 9), 'latin1');
  bytes.set(result, resultAt);
  return bytes;
}

export function encodeRejection(reason: Rejection, leader: NodeId | null): Buffer {
  return Buffer.concat([Buffer.from([1, REJECTIONS.indexOf(reason)]), Buffer.from(leader ?? '')]);
}

export function encodeLateReply(nowMs: number): Buffer {
  const bytes = Buffer.alloc(9, 3);
  bytes.writeDoubleLE(nowMs, 1);
  return bytes;
}

export const UNKNOWN_REPLY: Buffer = Buffer.from([2]);

/** A malformed reply decodes as `unknown`, because the write may have been applied. */
export function decodeForwardReply(bytes: Buffer): ForwardReply {
  if (bytes[0] === 0 && bytes.length >= 11) {
    const resultAt = 11 + bytes.readUInt16LE(9);
    const position = bytes.toString('latin1', 11, resultAt);
    return { kind: 'result', clockMs: bytes.readDoubleLE(1), position, body: bytes.subarray(resultAt) };
  }
  if (bytes[0] === 3 && bytes.length === 9) return { kind: 'late', nowMs: bytes.readDoubleLE(1) };
  const reason = bytes[0] === 1 ? REJECTIONS[bytes[1] ?? 255] : undefined;
  if (reason === undefined) return { kind: 'unknown' };
  const leader = bytes.toString('utf8', 2);
  return { kind: 'rejected', reason, leader: leader === '' ? null : leader };
}
