/**
 * Encodes the results of forwarded requests. Frequent results have a binary layout; all others travel as JSON, so a new
 * command needs no change here. Numbers are little-endian, and `f64` is an integer stored as a double.
 *
 *   result := version:u8=1 kind:u8 body
 *   stored              := created:u8 revision:f64 version:f64
 *   deleted             := revision:f64
 *   precondition_failed := revision:f64                -- 0: there is no such key
 *   not_serving         := slot:u16 state:u8 move:f64
 *   found               := type:u8 revision:f64 version:f64 expires_ms:f64 lease [length:u16 utf8] value
 *   omitted             := value_length:u32 found      -- with an empty value
 *   lease               := length:u8 ascii             -- empty without one
 *   malformed           := utf8
 *   missing, conflict   :=
 *   evaluated           := length:u32 json evaluations    -- verdicts whose vote has evaluations, which stay bytes
 *   json                := JSON of any other result
 */

import { ByteReader, DecodeError } from '../../../raft/byte-reader.ts';
import { SlotState } from '../../../shardctrl/index.ts';
import { ByteWriter } from '../../api/format/byte-writer.ts';
import { contentTypeCode, contentTypeOfCode, EXPLICIT_TYPE } from '../../api/format/content-type.ts';
import type { LookupResult, NotServing } from './format/types.ts';
import { type KvResult, RESULT_KINDS } from './registry.ts';

const FORMAT = 1;
/** Tag 9 is retired. */
const Kind = {
  Stored: 1,
  Deleted: 2,
  Missing: 3,
  PreconditionFailed: 4,
  Conflict: 5,
  NotServing: 6,
  Malformed: 7,
  Found: 8,
  Json: 10,
  Omitted: 11,
  Evaluated: 12,
} as const;

const BINARY_KINDS: readonly unknown[] = [
  'stored',
  'deleted',
  'missing',
  'precondition_failed',
  'conflict',
  'not_serving',
];
const JSON_KINDS = new Set([...RESULT_KINDS].filter((kind) => !BINARY_KINDS.includes(kind)));

function allocate(bytes: number, kind: number): Buffer {
  const result = Buffer.allocUnsafe(2 + bytes);
  result[0] = FORMAT;
  result[1] = kind;
  return result;
}

function withText(kind: number, text: string): Buffer {
  const body = Buffer.from(text);
  const result = allocate(body.length, kind);
  result.set(body, 2);
  return result;
}

function withRevision(kind: number, revision: number): Buffer {
  const result = allocate(8, kind);
  result.writeDoubleLE(revision, 2);
  return result;
}

export function encodeResult(result: KvResult): Buffer {
  switch (result.kind) {
    case 'stored': {
      const bytes = allocate(17, Kind.Stored);
      bytes[2] = result.created ? 1 : 0;
      bytes.writeDoubleLE(result.revision, 3);
      bytes.writeDoubleLE(result.version, 11);
      return bytes;
    }
    case 'deleted':
      return withRevision(Kind.Deleted, result.revision);
    case 'missing':
      return allocate(0, Kind.Missing);
    case 'precondition_failed':
      return withRevision(Kind.PreconditionFailed, result.revision ?? 0);
    case 'conflict':
      return allocate(0, Kind.Conflict);
    case 'not_serving':
      return encodeNotServing(result);
    case 'malformed':
      return withText(Kind.Malformed, result.detail);
    default:
      return result.kind === 'verdicts' && result.vote?.evaluations
        ? encodeEvaluated({ ...result, vote: { ...result.vote, evaluations: undefined } }, result.vote.evaluations)
        : withText(Kind.Json, JSON.stringify(result));
  }
}

function encodeEvaluated(rest: KvResult, evaluations: Buffer): Buffer {
  const json = Buffer.from(JSON.stringify(rest));
  const writer = new ByteWriter(6 + json.length + evaluations.length);
  return writer.u8(FORMAT).u8(Kind.Evaluated).bytes32(json).raw(evaluations).done();
}

function readEvaluated(reader: ByteReader): KvResult {
  const rest = readJson(reader.bytes32('verdicts').toString());
  if (rest.kind !== 'verdicts' || !rest.vote) throw new DecodeError('has evaluations without a vote');
  return { ...rest, vote: { ...rest.vote, evaluations: reader.raw(reader.remaining, 'evaluations') } };
}

function encodeNotServing({ slot, state, move }: NotServing): Buffer {
  const bytes = allocate(11, Kind.NotServing);
  bytes.writeUInt16LE(slot, 2);
  bytes[4] = state;
  bytes.writeDoubleLE(move, 5);
  return bytes;
}

export function encodeLookup(result: LookupResult): Buffer {
  switch (result.kind) {
    case 'missing':
      return allocate(0, Kind.Missing);
    case 'not_serving':
      return encodeNotServing(result);
    case 'found': {
      const { contentType, revision, version, expiresMs, value, lease = '', omittedBytes } = result.record;
      const type = contentTypeCode(contentType);
      const text = type === EXPLICIT_TYPE ? Buffer.from(contentType) : null;
      const textAt = 28 + lease.length;
      const bytes = allocate(textAt - 2 + (text === null ? 0 : 2 + text.length) + value.length, Kind.Found);
      bytes[2] = type;
      bytes.writeDoubleLE(revision, 3);
      bytes.writeDoubleLE(version, 11);
      bytes.writeDoubleLE(expiresMs, 19);
      bytes[27] = lease === '' ? 0 : bytes.write(lease, 28, 'latin1');
      if (text !== null) bytes.set(text, bytes.writeUInt16LE(text.length, textAt));
      bytes.set(value, bytes.length - value.length);
      if (omittedBytes === undefined) return bytes;
      const head = allocate(4, Kind.Omitted);
      head.writeUInt32LE(omittedBytes, 2);
      return Buffer.concat([head, bytes.subarray(2)]);
    }
  }
}

export type Undecodable = { readonly kind: 'undecodable'; readonly detail: string };

/** Decodes a command's result without throwing. */
export function decodeResult(bytes: Uint8Array): KvResult | Undecodable {
  return tryDecode(bytes, (kind, reader) => {
    switch (kind) {
      case Kind.Stored: {
        const created = reader.u8('result') === 1;
        return { kind: 'stored', created, revision: reader.count('revision'), version: reader.count('version') };
      }
      case Kind.Deleted:
        return { kind: 'deleted', revision: reader.count('revision') };
      case Kind.Missing:
        return { kind: 'missing' };
      case Kind.PreconditionFailed: {
        const revision = reader.count('revision');
        return { kind: 'precondition_failed', revision: revision === 0 ? null : revision };
      }
      case Kind.Conflict:
        return { kind: 'conflict' };
      case Kind.NotServing:
        return readNotServing(reader);
      case Kind.Malformed:
        return { kind: 'malformed', detail: readText(reader) };
      case Kind.Evaluated:
        return readEvaluated(reader);
      case Kind.Json:
        return readJson(readText(reader));
      default:
        throw new DecodeError(`has unknown kind ${kind}`);
    }
  });
}

/** Decodes a read's result without throwing. The value is a view into `bytes`. */
export function decodeLookup(bytes: Uint8Array): LookupResult | Undecodable {
  return tryDecode(bytes, (kind, reader) => {
    switch (kind) {
      case Kind.Missing:
        return { kind: 'missing' };
      case Kind.NotServing:
        return readNotServing(reader);
      case Kind.Found:
        return readFound(reader);
      case Kind.Omitted:
        return readFound(reader, reader.u32('value length'));
      default:
        throw new DecodeError(`has unknown kind ${kind}`);
    }
  });
}

function tryDecode<T>(bytes: Uint8Array, read: (kind: number, reader: ByteReader) => T): T | Undecodable {
  try {
    const reader = new ByteReader(bytes);
    const format = reader.u8('head');
    if (format !== FORMAT) throw new DecodeError(`has format ${format}, expected ${FORMAT}`);
    const result = read(reader.u8('head'), reader);
    reader.end();
    return result;
  } catch (error) {
    if (error instanceof DecodeError) return { kind: 'undecodable', detail: `result ${error.message}` };
    throw error;
  }
}

function readNotServing(reader: ByteReader): NotServing {
  const slot = reader.u16('slot');
  const state = reader.u8('state');
  if (state > SlotState.Importing) throw new DecodeError(`has unknown slot state ${state}`);
  return { kind: 'not_serving', slot, state: state as SlotState, move: reader.count('move') };
}

function readFound(reader: ByteReader, omittedBytes?: number): LookupResult {
  const type = reader.u8('content type');
  const revision = reader.count('revision');
  const version = reader.count('version');
  const expiresMs = reader.count('expiry');
  const leaseBytes = reader.u8('lease');
  const lease = leaseBytes === 0 ? undefined : reader.raw(leaseBytes, 'lease').toString('latin1');
  const contentType =
    type === EXPLICIT_TYPE ? reader.bytes16('content type').toString('utf8') : contentTypeOfCode(type);
  if (contentType === undefined) throw new DecodeError(`has unknown content type ${type}`);
  const value = reader.raw(reader.remaining, 'value');
  return { kind: 'found', record: { value, contentType, revision, version, expiresMs, lease, omittedBytes } };
}

const readText = (reader: ByteReader): string => reader.raw(reader.remaining, 'text').toString('utf8');

function readJson(text: string): KvResult {
  let result: unknown;
  try {
    result = JSON.parse(text);
  } catch {
    throw new DecodeError('is not valid JSON');
  }
  if (typeof result !== 'object' || result === null || !('kind' in result) || !JSON_KINDS.has(result.kind)) {
    throw new DecodeError('has an unknown JSON kind');
  }
  return result as KvResult;
}
