/**
 * Encodes Raft messages of many groups into frames. Hand-written because it is the store's hottest codec. Integers are
 * little-endian; u53 is a u64 that holds a safe integer.
 *
 *   frame    = version:u8(1) message*
 *   message  = group:u32 type:u8 flags:u8 from:u53 to:u53 term:u53 a:u53 b:u53 c:u53 d:u53 e:u53 [entries]
 *   flags    = 1 if the type's flag is set, plus 4 if entries follow
 *   entries  = firstIndex:u53 count:u32 entry*              indexes are contiguous
 *   entry    = term:u53 kind:u8 length:u32 byte*length
 *
 * All types have the same layout, and send 0 in the places that they do not use:
 *
 *   type               flag            a            b         c       d               e
 *   (Pre)Vote          -               lastIndex    lastTerm  commit  commitTerm      isTransfer
 *   (Pre)VoteResponse  reject          -            -         commit  commitTerm      -
 *   Append             reachesLogEnd   prevIndex    prevTerm  commit  termStartIndex  prevChecksum
 *   AppendResponse     reject = 0      matchIndex   -         -       -               defersCommits
 *   AppendResponse     reject = 1      prevIndex    hintTerm  -       hintIndex       -
 *   Heartbeat          isCommitInTerm  commitBound  sentTick  commit  echoedNonce     readRound
 *   HeartbeatResponse  -               -            sentTick  -       nonce           readRound
 *   ReadIndex          -               -            -         -       -               requestId
 *   ReadIndexResponse  no readIndex    readIndex    -         -       -               requestId
 *   TimeoutNow         -               -            -         -       -               -
 *
 * Checksums are added by wire-frame.ts.
 */

import type { ByteReader } from '../byte-reader.ts';
import {
  type Entry,
  EntryKind,
  type GroupId,
  type Index,
  type Message,
  MessageType,
  NO_ENTRIES,
  type Term,
} from '../core/index.ts';
import { frameReader, MalformedFrame } from './malformed-frame.ts';

const MESSAGE_FORMAT_VERSION = 1;

/** Batches are split at this size, so that one frame cannot delay other groups for long. */
const MAX_BATCH_FRAME_BYTES = 1024 * 1024;

export interface GroupMessage {
  readonly group: GroupId;
  readonly message: Message;
}

const FLAG_OF_TYPE = 1;
const FLAG_ENTRIES = 4;

const MESSAGE_HEAD_BYTES = 4 + 1 + 1 + 8 * 8;
const ENTRIES_HEAD_BYTES = 8 + 4;
const ENTRY_HEAD_BYTES = 8 + 1 + 4;
const U32 = 0x1_0000_0000;
const MAX_KIND = EntryKind.Noop;

/** Encodes messages in order into new buffers. A frame exceeds `maxFrameBytes` only for a single large message. */
export function encodeMessages(
  batch: readonly GroupMessage[],
  maxFrameBytes: number = MAX_BATCH_FRAME_BYTES,
): Uint8Array[] {
  const frames: Uint8Array[] = [];
  let first = 0;
  let size = 1;
  for (let i = 0; i < batch.length; i++) {
    const bytes = messageSize(batch[i]!.message);
    if (i > first && size + bytes > maxFrameBytes) {
      frames.push(encodeFrame(batch, first, i, size));
      first = i;
      size = 1;
    }
    size += bytes;
  }
  if (first < batch.length) frames.push(encodeFrame(batch, first, batch.length, size));
  return frames;
}

const entriesOf = (message: Message): readonly Entry[] =>
  message.type === MessageType.Append ? message.entries : NO_ENTRIES;

/** Encoded size in bytes. */
export function messageSize(message: Message): number {
  let size = MESSAGE_HEAD_BYTES;
  const entries = entriesOf(message);
  if (entries.length > 0) {
    size += ENTRIES_HEAD_BYTES + ENTRY_HEAD_BYTES * entries.length;
    for (let i = 0; i < entries.length; i++) size += entries[i]!.data.length;
  }
  return size;
}

function encodeFrame(batch: readonly GroupMessage[], from: number, to: number, size: number): Uint8Array {
  const writer = new FrameWriter(size);
  writer.u8(MESSAGE_FORMAT_VERSION);
  for (let i = from; i < to; i++) writeMessage(writer, batch[i]!.group, batch[i]!.message);
  if (writer.at !== size) throw new Error(`invariant: frame of ${size} bytes was filled with ${writer.at}`);
  return writer.bytes;
}

function writeMessage(w: FrameWriter, group: GroupId, m: Message): void {
  w.u32(group);
  switch (m.type) {
    case MessageType.PreVote:
    case MessageType.Vote:
      return writeFields(w, m, false, m.lastIndex, m.lastTerm, m.commit, m.commitTerm, Number(m.isTransfer));
    case MessageType.PreVoteResponse:
    case MessageType.VoteResponse:
      return writeFields(w, m, m.reject, 0, 0, m.commit, m.commitTerm, 0);
    case MessageType.Append:
      return writeFields(w, m, m.reachesLogEnd, m.prevIndex, m.prevTerm, m.commit, m.termStartIndex, m.prevChecksum);
    case MessageType.AppendResponse:
      if (m.reject) return writeFields(w, m, true, m.prevIndex, m.hintTerm, 0, m.hintIndex, 0);
      return writeFields(w, m, false, m.matchIndex, 0, 0, 0, Number(m.defersCommits));
    case MessageType.Heartbeat:
      return writeFields(w, m, m.isCommitInTerm, m.commitBound, m.sentTick, m.commit, m.echoedNonce, m.readRound);
    case MessageType.HeartbeatResponse:
      return writeFields(w, m, false, 0, m.sentTick, 0, m.nonce, m.readRound);
    case MessageType.ReadIndex:
      return writeFields(w, m, false, 0, 0, 0, 0, m.requestId);
    case MessageType.ReadIndexResponse:
      return writeFields(w, m, m.readIndex === null, m.readIndex ?? 0, 0, 0, 0, m.requestId);
    case MessageType.TimeoutNow:
      return writeFields(w, m, false, 0, 0, 0, 0, 0);
    default:
      throw new Error(`invariant: message type ${m.type satisfies typeof MessageType.InstallSnapshot} is never sent`);
  }
}

/** `flag` and `a` to `e` are the columns of the table above. */
function writeFields(
  w: FrameWriter,
  m: Message,
  flag: boolean,
  a: number,
  b: number,
  c: number,
  d: number,
  e: number,
): void {
  const entries = entriesOf(m);
  w.u8(m.type);
  w.u8((flag ? FLAG_OF_TYPE : 0) | (entries.length > 0 ? FLAG_ENTRIES : 0));
  w.u53(m.from);
  w.u53(m.to);
  w.u53(m.term);
  w.u53(a);
  w.u53(b);
  w.u53(c);
  w.u53(d);
  w.u53(e);
  if (entries.length > 0) writeEntries(w, entries);
}

function writeEntries(w: FrameWriter, entries: readonly Entry[]): void {
  const first = entries[0]!.index;
  w.u53(first);
  w.u32(entries.length);
  for (let i = 0; i < entries.length; i++) {
    const entry = entries[i]!;
    if (entry.index !== first + i) throw new Error('invariant: entries of one message are contiguous');
    w.u53(entry.term);
    w.u8(entry.kind);
    w.u32(entry.data.length);
    w.raw(entry.data);
  }
}

/** Writes into a buffer of known size. Throws on out-of-range values. */
class FrameWriter {
  readonly bytes: Buffer;
  at = 0;

  constructor(size: number) {
    this.bytes = Buffer.allocUnsafe(size);
  }

  u8(value: number): void {
    this.bytes[this.at++] = value;
  }

  u32(value: number): void {
    if (value >>> 0 !== value) throw new Error(`invariant: ${value} does not fit in 32 bits`);
    // Most frames are so small that creating a DataView would cost more than it saves.
    const { bytes, at } = this;
    bytes[at] = value;
    bytes[at + 1] = value >>> 8;
    bytes[at + 2] = value >>> 16;
    bytes[at + 3] = value >>> 24;
    this.at = at + 4;
  }

  u53(value: number): void {
    if (!Number.isSafeInteger(value) || value < 0) throw new Error(`invariant: ${value} is not a whole number`);
    const low = value >>> 0;
    this.u32(low);
    this.u32((value - low) / U32);
  }

  raw(value: Uint8Array): void {
    this.bytes.set(value, this.at);
    this.at += value.length;
  }
}

/**
 * Calls `deliver` for each message in order. Entry payloads are views of `frame`.
 *
 * Throws `MalformedFrame` on invalid input, after delivering the preceding messages. Allocation is bounded by the
 * frame's length, whatever counts it contains.
 */
export function decodeMessages(frame: Buffer, deliver: (group: GroupId, message: Message) => void): void {
  const reader = frameReader(frame);
  const version = reader.u8('version');
  if (version !== MESSAGE_FORMAT_VERSION) throw new MalformedFrame(`unknown message format version ${version}`);
  while (reader.remaining > 0) {
    const group = reader.u32('group');
    deliver(group, readMessage(reader));
  }
}

function readMessage(r: ByteReader): Message {
  const type = r.u8('type');
  const flags = r.u8('flags');
  const knownFlags = type === MessageType.Append ? FLAG_OF_TYPE | FLAG_ENTRIES : FLAG_OF_TYPE;
  if ((flags & ~knownFlags) !== 0) throw new MalformedFrame(`unknown message flags ${flags}`);
  const flag = (flags & FLAG_OF_TYPE) !== 0;
  const from = r.u53('from');
  const to = r.u53('to');
  const term = r.u53('term') as Term;
  const a = r.u53('fields') as Index;
  const b = r.u53('fields') as Term;
  const c = r.u53('fields') as Index;
  const d = r.u53('fields');
  const e = r.u53('fields');
  switch (type) {
    case MessageType.PreVote:
    case MessageType.Vote:
      return { type, from, to, term, lastIndex: a, lastTerm: b, commit: c, commitTerm: d as Term, isTransfer: e === 1 };
    case MessageType.PreVoteResponse:
    case MessageType.VoteResponse:
      return { type, from, to, term, reject: flag, commit: c, commitTerm: d as Term };
    case MessageType.Append:
      return {
        type,
        from,
        to,
        term,
        prevIndex: a,
        prevTerm: b,
        prevChecksum: e,
        entries: (flags & FLAG_ENTRIES) !== 0 ? readEntries(r) : NO_ENTRIES,
        commit: c,
        termStartIndex: d as Index,
        reachesLogEnd: flag,
      };
    case MessageType.AppendResponse:
      if (flag) return { type, from, to, term, reject: true, prevIndex: a, hintIndex: d as Index, hintTerm: b };
      return { type, from, to, term, reject: false, matchIndex: a, defersCommits: e === 1 };
    case MessageType.Heartbeat:
      return {
        type,
        from,
        to,
        term,
        commit: c,
        isCommitInTerm: flag,
        commitBound: a,
        sentTick: b,
        readRound: e,
        echoedNonce: d,
      };
    case MessageType.HeartbeatResponse:
      return { type, from, to, term, sentTick: b, readRound: e, nonce: d };
    case MessageType.ReadIndex:
      return { type, from, to, term, requestId: e };
    case MessageType.ReadIndexResponse:
      return { type, from, to, term, requestId: e, readIndex: flag ? null : a };
    case MessageType.TimeoutNow:
      return { type, from, to, term };
    default:
      throw new MalformedFrame(`unknown message type ${type}`);
  }
}

function readEntries(r: ByteReader): readonly Entry[] {
  const first = r.u53('first');
  const count = r.u32('count');
  if (count === 0) throw new MalformedFrame('empty entry list');
  r.need(count * ENTRY_HEAD_BYTES, 'entries');
  if (first + count > Number.MAX_SAFE_INTEGER) throw new MalformedFrame('entry index exceeds 2^53');
  const entries = new Array<Entry>(count);
  for (let i = 0; i < count; i++) {
    const term = r.u53('term') as Term;
    const kind = r.u8('kind');
    if (kind > MAX_KIND) throw new MalformedFrame(`unknown entry kind ${kind}`);
    entries[i] = { term, index: (first + i) as Index, kind: kind as EntryKind, data: r.bytes32('data') };
  }
  return entries;
}
