/**
 * The log encoding shared by all writes to a key. It uses fixed offsets and a single buffer because every write passes
 * through it on every replica.
 *
 *   body  := flags:u8 type:u8 key_length:u16 ttl_ms:f64 revision:f64 key [limits] [lease] [text] [idempotency_key] payload
 *   flags := bits 0-1: the condition (none, exists, absent, revision); bit 2: an idempotency key follows;
 *            bit 3: `ttl_ms` is the time of expiry; bit 4: the key keeps its expiry; bit 5: a lease follows;
 *            bit 6: limits follow; bit 7: one of them requires the write to free space. Both need feature level 6.
 *   limits := count:u16 (prefix_bytes:u16 room_bytes:f64)*    -- `room_bytes` may be -1
 *   lease := length:u8 ascii
 *   text  := length:u16 utf8                  -- the content type, if `type` is 255 (see content-type.ts)
 *   idempotency_key := length:u8 ascii fingerprint:16
 *
 * Fields that a command does not use are zero.
 */

import { DecodeError, wholeNumber } from '../../../../raft/byte-reader.ts';
import { mustFree } from '../../../api/data/growth-limits.ts';
import type { Condition, Expiry, GrowthLimit, Idempotency, KeyWrite } from '../../../api/data/keys.ts';
import { isStoredKeyLength } from '../../../api/data/reserved-keys.ts';
import {
  contentTypeCode,
  contentTypeOfCode,
  EXPLICIT_TYPE,
  MAX_CONTENT_TYPE_BYTES,
} from '../../../api/format/content-type.ts';
import { FINGERPRINT_BYTES, isIdempotencyKey } from '../../../api/format/idempotency-codec.ts';
import { checkKeyLength } from '../../../api/format/page-codec.ts';
import { COMMAND_HEAD_BYTES, Trait } from './command-fields.ts';

const FLAGS_AT = COMMAND_HEAD_BYTES;
const TYPE_AT = 11;
const KEY_LENGTH_AT = 12;
const TTL_AT = 14;
const REVISION_AT = 22;
const KEY_AT = 30;
const HAS_IDEMPOTENCY_KEY = 4;
const HAS_EXPIRY_TIME = 8;
const KEEPS_EXPIRY = 16;
const HAS_LEASE = 32;
const HAS_LIMITS = 64;
const MUST_FREE = 128;
const LIMIT_BYTES = 10;

const CONDITIONS = ['none', 'exists', 'absent', 'revision'] as const;
const NONE: Condition = { kind: 'none' };
const EXISTS: Condition = { kind: 'exists' };
const ABSENT: Condition = { kind: 'absent' };
const EMPTY = Buffer.alloc(0);

export interface WriteFields extends KeyWrite, Partial<Expiry> {
  readonly contentType?: string;
  readonly lease?: string | undefined;
}

/** Maps one kind of write to the shared encoding. */
export interface WriteCodec<Command> {
  /** The command has the fields of `Expiry`. */
  readonly takesTtl?: boolean;
  /** The command has a `contentType` field. */
  readonly takesContentType?: boolean;
  /** Encodes the command's remaining fields, if it has any. */
  payload?(command: Command): Uint8Array;
  /** Builds the command from its decoded fields. Throws `DecodeError` if the payload is invalid. */
  build(
    key: Buffer,
    condition: Condition,
    idempotency: Idempotency | null,
    payload: Buffer,
    ttlMs: number,
    contentType: string,
    lease: string | undefined,
  ): Command;
}

/** Returns the `Trait` bits of the write that is encoded at `at`. */
export function traitsOfWrite(
  { addsData, takesTtl }: { readonly addsData?: boolean; readonly takesTtl?: boolean },
  bytes: Buffer,
  at: number,
): number {
  const traits = addsData ? Trait.AddsData : 0;
  if (bytes.length < at + KEY_AT) return traits;
  const flags = bytes[at + FLAGS_AT]!;
  return (
    (flags & MUST_FREE ? 0 : traits) |
    (flags & HAS_IDEMPOTENCY_KEY ? Trait.HasIdempotencyKey : 0) |
    (takesTtl && bytes.readDoubleLE(at + TTL_AT) > 0 ? Trait.HasTtl : 0) |
    (takesTtl && flags & HAS_EXPIRY_TIME ? Trait.HasExpiryTime : 0)
  );
}

/** Encodes a write, leaving the command header unset. */
export function encodeWrite<Command extends WriteFields>(codec: WriteCodec<Command>, command: Command): Buffer {
  const { key, condition, idempotency, contentType = '', ttlMs = 0, expiresAtMs, keepsExpiry, lease, limits } = command;
  const type = codec.takesContentType ? contentTypeCode(contentType) : 0;
  const textLength = type === EXPLICIT_TYPE ? 2 + Buffer.byteLength(contentType) : 0;
  const payload = codec.payload?.(command) ?? EMPTY;
  checkWrite(command, textLength);
  const idempotencyLength = idempotency === null ? 0 : 1 + idempotency.key.length + FINGERPRINT_BYTES;
  const leaseLength = lease === undefined ? 0 : 1 + lease.length;
  const limitsLength = limits === undefined ? 0 : 2 + LIMIT_BYTES * limits.length;
  const bytes = Buffer.allocUnsafe(
    KEY_AT + key.length + limitsLength + leaseLength + textLength + idempotencyLength + payload.length,
  );
  bytes[FLAGS_AT] =
    CONDITIONS.indexOf(condition.kind) |
    (idempotency === null ? 0 : HAS_IDEMPOTENCY_KEY) |
    (expiresAtMs === undefined ? 0 : HAS_EXPIRY_TIME) |
    (keepsExpiry ? KEEPS_EXPIRY : 0) |
    (lease === undefined ? 0 : HAS_LEASE);
  bytes[TYPE_AT] = type;
  bytes.writeUInt16LE(key.length, KEY_LENGTH_AT);
  bytes.writeDoubleLE(codec.takesTtl ? (expiresAtMs ?? ttlMs) : 0, TTL_AT);
  bytes.writeDoubleLE(condition.kind === 'revision' ? condition.revision : 0, REVISION_AT);
  bytes.set(key, KEY_AT);
  let at = KEY_AT + key.length;
  if (limits !== undefined) at = writeLimits(bytes, at, limits);
  if (lease !== undefined) {
    bytes.write(lease, bytes.writeUInt8(lease.length, at), 'latin1');
    at += leaseLength;
  }
  if (textLength > 0) {
    bytes.writeUInt16LE(textLength - 2, at);
    bytes.write(contentType, at + 2);
    at += textLength;
  }
  if (idempotency !== null) {
    bytes[at] = idempotency.key.length;
    bytes.write(idempotency.key, at + 1, 'latin1');
    bytes.set(idempotency.fingerprint, at + 1 + idempotency.key.length);
    at += idempotencyLength;
  }
  bytes.set(payload, at);
  return bytes;
}

function writeLimits(bytes: Buffer, from: number, limits: readonly GrowthLimit[]): number {
  bytes[FLAGS_AT]! |= HAS_LIMITS | (mustFree(limits) ? MUST_FREE : 0);
  let at = bytes.writeUInt16LE(limits.length, from);
  for (const { prefixBytes, roomBytes } of limits)
    at = bytes.writeDoubleLE(roomBytes, bytes.writeUInt16LE(prefixBytes, at));
  return at;
}

function decodeLimits(bytes: Buffer, from: number): GrowthLimit[] {
  if (from + 2 > bytes.length || from + 2 + LIMIT_BYTES * bytes.readUInt16LE(from) > bytes.length)
    throw new DecodeError('is truncated in its limits');
  return Array.from({ length: bytes.readUInt16LE(from) }, (_, i) => {
    const at = from + 2 + LIMIT_BYTES * i;
    return { prefixBytes: bytes.readUInt16LE(at), roomBytes: wholeNumber(bytes.readDoubleLE(at + 2) + 1, 'room') - 1 };
  });
}

function checkWrite(command: KeyWrite, textLength: number): void {
  const { key, idempotency } = command;
  if (!isStoredKeyLength(key.length)) throw new Error(`invariant: a key of ${key.length} bytes`);
  if (textLength > MAX_CONTENT_TYPE_BYTES) throw new Error('invariant: an overlong content type');
  if (idempotency === null) return;
  if (!isIdempotencyKey(idempotency.key)) throw new Error('invariant: an invalid idempotency key');
  if (idempotency.fingerprint.length !== FINGERPRINT_BYTES)
    throw new Error('invariant: a fingerprint must have 16 bytes');
}

/** Decodes a write. Its byte fields are views into `bytes`. Throws `DecodeError`. */
export function decodeWrite<Command>(codec: WriteCodec<Command>, bytes: Buffer): Command {
  if (bytes.length < KEY_AT) throw new DecodeError('is truncated in its header');
  const flags = bytes[FLAGS_AT]!;
  if ((flags & (HAS_LIMITS | MUST_FREE)) === MUST_FREE) throw new DecodeError(`has unknown flags ${flags}`);
  const keyLength = bytes.readUInt16LE(KEY_LENGTH_AT);
  checkKeyLength(keyLength);
  const keyEnd = KEY_AT + keyLength;
  if (keyEnd > bytes.length) throw new DecodeError('is truncated in its key');
  const condition = decodeCondition(flags & 3, bytes);
  const limits = (flags & HAS_LIMITS) === 0 ? undefined : decodeLimits(bytes, keyEnd);
  const leaseAt = limits === undefined ? keyEnd : keyEnd + 2 + LIMIT_BYTES * limits.length;
  const leaseEnd = (flags & HAS_LEASE) === 0 ? leaseAt : leaseAt + 1 + (bytes[leaseAt] ?? 0);
  if (leaseEnd > bytes.length) throw new DecodeError('is truncated in its lease');
  const lease = leaseEnd === leaseAt ? undefined : bytes.toString('latin1', leaseAt + 1, leaseEnd);
  const typeEnd = codec.takesContentType && bytes[TYPE_AT] === EXPLICIT_TYPE ? textEnd(bytes, leaseEnd) : leaseEnd;
  const idempotency = (flags & HAS_IDEMPOTENCY_KEY) === 0 ? null : decodeIdempotencyKey(bytes, typeEnd);
  const end = idempotency === null ? typeEnd : typeEnd + 1 + idempotency.key.length + FINGERPRINT_BYTES;
  const payload = end === bytes.length ? EMPTY : bytes.subarray(end);
  if (codec.payload === undefined && payload.length > 0) throw new DecodeError(`has ${payload.length} trailing bytes`);
  const contentType = codec.takesContentType ? decodeType(bytes, leaseEnd, typeEnd) : '';
  const ttlMs = codec.takesTtl ? wholeNumber(bytes.readDoubleLE(TTL_AT), 'ttl') : 0;
  const key = bytes.subarray(KEY_AT, keyEnd);
  const built = codec.build(key, condition, idempotency, payload, ttlMs, contentType, lease);
  const command = limits === undefined ? built : { ...built, limits };
  return (flags & (HAS_EXPIRY_TIME | KEEPS_EXPIRY)) === 0 ? command : { ...command, ...decodeExpiry(flags, ttlMs) };
}

function decodeExpiry(flags: number, ms: number): Expiry {
  const keepsExpiry = (flags & KEEPS_EXPIRY) !== 0;
  if ((flags & HAS_EXPIRY_TIME) === 0) return keepsExpiry ? { ttlMs: ms, keepsExpiry } : { ttlMs: ms };
  if (keepsExpiry || ms === 0) throw new DecodeError('has an invalid expiry');
  return { ttlMs: 0, expiresAtMs: ms };
}

function decodeCondition(code: number, bytes: Buffer): Condition {
  if (code === 0) return NONE;
  if (code === 1) return EXISTS;
  if (code === 2) return ABSENT;
  return { kind: 'revision', revision: wholeNumber(bytes.readDoubleLE(REVISION_AT), 'revision') };
}

function textEnd(bytes: Buffer, at: number): number {
  if (at + 2 > bytes.length) throw new DecodeError('is truncated in its content type');
  const length = bytes.readUInt16LE(at);
  if (length > MAX_CONTENT_TYPE_BYTES) throw new DecodeError(`has a content type of ${length} bytes`);
  if (at + 2 + length > bytes.length) throw new DecodeError('is truncated in its content type');
  return at + 2 + length;
}

function decodeType(bytes: Buffer, from: number, to: number): string {
  const code = bytes[TYPE_AT]!;
  if (code === EXPLICIT_TYPE) return bytes.toString('utf8', from + 2, to);
  const type = contentTypeOfCode(code);
  if (type === undefined) throw new DecodeError(`has unknown content type ${code}`);
  return type;
}

/** The writes of a batch usually have the same idempotency key, and comparing it is cheaper than decoding it. */
let lastIdempotencyKey = '';

function isLastIdempotencyKey(bytes: Buffer, at: number, length: number): boolean {
  const last = lastIdempotencyKey;
  if (length !== last.length) return false;
  for (let i = length - 1; i >= 0; i--) if (bytes[at + i] !== last.charCodeAt(i)) return false;
  return length > 0;
}

function decodeIdempotencyKey(bytes: Buffer, at: number): Idempotency {
  const length = bytes[at];
  if (length === undefined || at + 1 + length + FINGERPRINT_BYTES > bytes.length) {
    throw new DecodeError('is truncated in its idempotency key');
  }
  if (!isLastIdempotencyKey(bytes, at + 1, length)) {
    const key = bytes.toString('latin1', at + 1, at + 1 + length);
    if (!isIdempotencyKey(key)) throw new DecodeError('has an invalid idempotency key');
    lastIdempotencyKey = key;
  }
  return { key: lastIdempotencyKey, fingerprint: bytes.subarray(at + 1 + length, at + 1 + length + FINGERPRINT_BYTES) };
}
