/**
 * Encodes Raft messages of many groups into frames. Hand-written because it is the store's hottest codec. Integers are
 * little-endian; u53 is a u64 that holds a safe integer.
 *
 *   frame    = version:u8(1) message*
 *   message  = group:u32 type:u8 flags:u8 from:u53 to:u53 term:u53 index:u53 logTerm:u53 commit:u53 hint:u53
 *              context:u53 [entries] [snapshot]             flags: 1 reject, 2 has snapshot, 4 has entries
 *   entries  = firstIndex:u53 count:u32 entry*              indexes are contiguous
 *   entry    = term:u53 kind:u8 length:u32 byte*length
 *   snapshot = index:u53 term:u53 autoLeave:u8 members{4}   voters, outgoing, learners, learnersNext
 *   members  = count:u16 (id:u53 length:u16 utf8*length)*
 *
 * Checksums are added by wire-frame.ts.
 */

import type { ByteReader } from '../byte-reader.js';
import {
  type ConfState,
  type Entry,
  EntryKind,
  type GroupId,
  type Index,
  type Member,
  type Message,
  MessageType,
  NO_ENTRIES,
  type SnapshotMeta,
  type Term,
} from '../core/index.js';
import { frameReader, MalformedFrame } from './malformed-frame.js';

const MESSAGE_FORMAT_VERSION = 1;

/** Batches are split at this size, so that one frame cannot delay other groups for long. */
const MAX_BATCH_FRAME_BYTES = 1024 * 1024;

export interface GroupMessage {
  readonly group: GroupId;
  readonly message: Message;
}

const FLAG_REJECT = 1;
const FLAG_SNAPSHOT = 2;
const FLAG_ENTRIES = 4;

const MESSAGE_HEAD_BYTES = 4 + 1 + 1 + 8 * 8;
const ENTRIES_HEAD_BYTES = 8 + 4;
const ENTRY_HEAD_BYTES = 8 + 1 + 4;
const SNAPSHOT_HEAD_BYTES = 8 + 8 + 1;
const MEMBER_HEAD_BYTES = 8 + 2;
const U32 = 0x1_0000_0000;
const MAX_TYPE = MessageType.TimeoutNow;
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

/** Encoded size in bytes. */
export function messageSize(message: Message): number {
  let size = MESSAGE_HEAD_BYTES;
  const entries = message.entries;
  if (entries.length > 0) {
    size += ENTRIES_HEAD_BYTES + ENTRY_HEAD_BYTES * entries.length;
    for (let i = 0; i < entries.length; i++) size += entries[i]!.data.length;
  }
  if (message.snapshot !== null) size += snapshotSize(message.snapshot);
  return size;
}

function snapshotSize(meta: SnapshotMeta): number {
  const { voters, outgoing, learners, learnersNext } = meta.conf;
  return (
    SNAPSHOT_HEAD_BYTES +
    membersSize(voters) +
    membersSize(outgoing) +
    membersSize(learners) +
    membersSize(learnersNext)
  );
}

function membersSize(members: readonly Member[]): number {
  let size = 2;
  for (const member of members) size += MEMBER_HEAD_BYTES + Buffer.byteLength(member.node);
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
  w.u8(m.type);
  w.u8(
    (m.reject ? FLAG_REJECT : 0) |
      (m.snapshot !== null ? FLAG_SNAPSHOT : 0) |
      (m.entries.length > 0 ? FLAG_ENTRIES : 0),
  );
  w.u53(m.from);
  w.u53(m.to);
  w.u53(m.term);
  w.u53(m.index);
  w.u53(m.logTerm);
  w.u53(m.commit);
  w.u53(m.hint);
  w.u53(m.context);
  if (m.entries.length > 0) writeEntries(w, m.entries);
  if (m.snapshot !== null) writeSnapshot(w, m.snapshot);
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

function writeSnapshot(w: FrameWriter, meta: SnapshotMeta): void {
  w.u53(meta.index);
  w.u53(meta.term);
  w.u8(meta.conf.autoLeave ? 1 : 0);
  writeMembers(w, meta.conf.voters);
  writeMembers(w, meta.conf.outgoing);
  writeMembers(w, meta.conf.learners);
  writeMembers(w, meta.conf.learnersNext);
}

function writeMembers(w: FrameWriter, members: readonly Member[]): void {
  w.u16(members.length);
  for (const member of members) {
    const name = Buffer.from(member.node);
    w.u53(member.id);
    w.u16(name.length);
    w.raw(name);
  }
}

/** Writes into a buffer of known size. Throws on out-of-range values. */
class FrameWriter {
  readonly bytes: Buffer;
  readonly #view: DataView;
  at = 0;

  constructor(size: number) {
    this.bytes = Buffer.allocUnsafe(size);
    this.#view = new DataView(this.bytes.buffer, this.bytes.byteOffset, size);
  }

  u8(value: number): void {
    this.bytes[this.at++] = value;
  }

  u16(value: number): void {
    if (value > 0xffff) throw new Error(`invariant: ${value} does not fit in 16 bits`);
    this.#view.setUint16(this.at, value, true);
    this.at += 2;
  }

  u32(value: number): void {
    if (value >>> 0 !== value) throw new Error(`invariant: ${value} does not fit in 32 bits`);
    this.#view.setUint32(this.at, value, true);
    this.at += 4;
  }

  u53(value: number): void {
    if (!Number.isSafeInteger(value) || value < 0) throw new Error(`invariant: ${value} is not a whole number`);
    const low = value >>> 0;
    this.#view.setUint32(this.at, low, true);
    this.#view.setUint32(this.at + 4, (value - low) / U32, true);
    this.at += 8;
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
  if (type < 1 || type > MAX_TYPE) throw new MalformedFrame(`unknown message type ${type}`);
  const flags = r.u8('flags');
  if (flags > 7) throw new MalformedFrame(`unknown message flags ${flags}`);
  return {
    type: type as MessageType,
    from: r.u53('from'),
    to: r.u53('to'),
    term: r.u53('term') as Term,
    index: r.u53('index') as Index,
    logTerm: r.u53('logTerm') as Term,
    commit: r.u53('commit') as Index,
    hint: r.u53('hint') as Index,
    context: r.u53('context'),
    reject: (flags & FLAG_REJECT) !== 0,
    entries: (flags & FLAG_ENTRIES) !== 0 ? readEntries(r) : NO_ENTRIES,
    snapshot: (flags & FLAG_SNAPSHOT) !== 0 ? readSnapshot(r) : null,
  };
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

function readSnapshot(r: ByteReader): SnapshotMeta {
  const index = r.u53('index') as Index;
  const term = r.u53('term') as Term;
  const autoLeave = r.u8('autoLeave');
  if (autoLeave > 1) throw new MalformedFrame(`invalid autoLeave flag ${autoLeave}`);
  const conf: ConfState = {
    voters: readMembers(r),
    outgoing: readMembers(r),
    learners: readMembers(r),
    learnersNext: readMembers(r),
    autoLeave: autoLeave === 1,
  };
  return { index, term, conf };
}

function readMembers(r: ByteReader): readonly Member[] {
  const count = r.u16('count');
  r.need(count * MEMBER_HEAD_BYTES, 'members');
  const members: Member[] = [];
  for (let i = 0; i < count; i++) {
    const id = r.u53('id');
    members.push({ id, node: r.bytes16('node').toString('utf8') });
  }
  return members;
}
