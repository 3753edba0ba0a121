/**
 * The fields that transaction commands and rows share. Readers throw `DecodeError`.
 *
 *   id       := home:u32 index:f64 [serial:u32]    -- the top bit of `home` is set if there is a serial
 *   outcome  := (0 | 1 | 2 list(branch:u8)) revision:f64    -- 0: failure, 1: success, 2: shared commit, or no effect
 *   decision := outcome list(position) manifest
 *   manifest := list(position list(key) [member:u16]) [started_ms:f64]    -- the time is absent if the list is empty
 *   shift    := unix_offset_ms:f64 ttl_margin_ms:f64    -- the offset may be negative
 *
 * Only a shared commit has a serial, a list of branches and members. It needs feature level 3.
 */
import { type ByteReader, DecodeError } from '../../../../raft/byte-reader.ts';
import { shardName } from '../../../../shardctrl/index.ts';
import { ByteWriter } from '../../../api/format/byte-writer.ts';
import { attachment, memoize } from '../../../api/memoize.ts';
import { readList, readPosition, writeList, writePosition } from './command-fields.ts';
import type { Committed, Decision, Manifest, TimeShift, TxnId } from './txn-types.ts';

type Outcome = Omit<Decision, 'participants'>;

const HAS_SERIAL = 2 ** 31;
const SHARED = 2;
const BRANCHES = [false, true, null];

/** Returns a unique name, such as `s1/380` or `s1/380.7`. */
export const txnName = ({ home, index, serial }: TxnId): string =>
  `${shardName(home)}/${index}${serial === undefined ? '' : `.${serial}`}`;

export const writeId = (writer: ByteWriter, { home, index, serial }: TxnId): ByteWriter =>
  serial === undefined
    ? writer.u32(home).f64(index)
    : writer
        .u32(home + HAS_SERIAL)
        .f64(index)
        .u32(serial);

export function readHome(reader: ByteReader): number {
  const home = reader.u32('home');
  if (home >= HAS_SERIAL) throw new DecodeError('has an invalid home');
  return home;
}

/** @param kind the kind of commit that the id must belong to. It determines the format of a prepared part. */
export function readId(reader: ByteReader, kind?: 'solo' | 'shared'): TxnId {
  const home = reader.u32('home');
  const index = reader.count('index');
  if (kind === (home < HAS_SERIAL ? 'shared' : 'solo')) throw new DecodeError(`lacks the id of a ${kind} commit`);
  return home < HAS_SERIAL ? { home, index } : { home: home % HAS_SERIAL, index, serial: reader.u32('serial') };
}

/** Writes a `LockKey.name` like the key itself. */
export const writeName = (writer: ByteWriter, name: string): ByteWriter => writer.u16(name.length).latin1(name);

function writeOutcome(writer: ByteWriter, { succeeded, revision }: Outcome): ByteWriter {
  if (typeof succeeded === 'boolean') writer.u8(Number(succeeded));
  else writeList(writer.u8(SHARED), succeeded, (branch) => writer.u8(BRANCHES.indexOf(branch)));
  return writer.f64(revision);
}

function readOutcome(reader: ByteReader): Outcome {
  const code = reader.u8('branch');
  const succeeded = code === SHARED ? readList(reader, () => BRANCHES[reader.u8('branch')] ?? null) : code === 1;
  return { succeeded, revision: reader.count('revision') };
}

export function writeDecision(writer: ByteWriter, decision: Decision): void {
  writeList(writeOutcome(writer, decision), decision.participants, (position) => writePosition(writer, position));
  writeManifest(writer, decision);
}

export const readDecision = (reader: ByteReader): Decision =>
  withManifest(reader, { ...readOutcome(reader), participants: readList(reader, () => readPosition(reader)) });

/** Writes a decision without its participants. */
export const writeCommit = (writer: ByteWriter, commit: Outcome): void =>
  writeManifest(writeOutcome(writer, commit), commit);

export const readCommit = (reader: ByteReader): Outcome => withManifest(reader, readOutcome(reader));

/** A manifest goes into a row, into histories and to each participant, but is encoded only once. */
const manifestBytes = attachment<Manifest, Buffer>();

const encodeManifest = memoize(({ parts, startedMs }: Manifest, isShared: boolean): Buffer => {
  const writer = new ByteWriter();
  writeList(writer, parts, ({ shard, index, keys, member = 0 }) => {
    writeList(writer.f64(shard).f64(index), keys, (name) => writeName(writer, name));
    if (isShared) writer.u16(member);
  });
  return writer.f64(startedMs).done();
}, manifestBytes);

function writeManifest(writer: ByteWriter, { succeeded, manifest }: Outcome): void {
  if (manifest === undefined) writer.u32(0);
  else writer.raw(encodeManifest(manifest, typeof succeeded !== 'boolean'));
}

function withManifest<T extends Outcome>(reader: ByteReader, outcome: T): T {
  const { offset } = reader;
  const parts = readList(reader, () => {
    const [shard, index] = readPosition(reader);
    const keys = readList(reader, () => reader.latin1('key'));
    return typeof outcome.succeeded === 'boolean'
      ? { shard, index, keys }
      : { shard, index, keys, member: reader.u16('member') };
  });
  if (parts.length === 0) return outcome;
  const manifest = { parts, startedMs: reader.count('start time') };
  manifestBytes.set(manifest, reader.since(offset));
  return { ...outcome, manifest };
}

export const writeShift = (writer: ByteWriter, { unixOffsetMs, ttlMarginMs }: TimeShift): ByteWriter =>
  writer.f64(unixOffsetMs).f64(ttlMarginMs);

export function readShift(reader: ByteReader): TimeShift {
  const unixOffsetMs = reader.raw(8, 'clock offset').readDoubleLE();
  if (!Number.isSafeInteger(unixOffsetMs)) throw new DecodeError('has an invalid clock offset');
  return { unixOffsetMs, ttlMarginMs: reader.count('TTL margin') };
}

export function readResult(json: Buffer): Committed {
  try {
    return { ...JSON.parse(json.toString()), kind: 'committed' };
  } catch {
    throw new DecodeError('has an invalid result');
  }
}
