/**
 * The votes in a `txn_commit`. Readers throw `DecodeError`.
 *
 *   votes       := list(vote) list(member:u16 length:u32 json) [evaluations]
 *   vote        := position clock_ms:f64 revision:f64 shift list(position) list(record)
 *   record      := key revision:f64 [version:f64 expires_ms:f64 lease:text type:text length:u32 value]    -- 0: missing
 *   text        := length:u16 bytes
 *   evaluations := (length:u32 json)+    -- one for each vote, as its shard has sent it. Needs feature level 6.
 */
import { type ByteReader, DecodeError } from '../../../../raft/byte-reader.ts';
import type { KvRecord } from '../../../api/data/keys.ts';
import type { ByteWriter } from '../../../api/format/byte-writer.ts';
import { memoize } from '../../../api/memoize.ts';
import { readList, readPosition, writeList, writePosition } from './command-fields.ts';
import { readResult, readShift, writeName, writeShift } from './txn-codec.ts';
import type { Committed, MemberVote, ShardVote, SharedVote, VotedRecord } from './txn-types.ts';

const NONE = Buffer.alloc(0);

/** What the other shards have responded to `txn_lock`. */
export interface Votes {
  readonly votes: readonly ShardVote[];
  /** The results of the members that another shard has refuted. They are only recorded for retries. */
  readonly refuted: readonly (readonly [member: number, result: Committed])[];
}

export function writeVotes(writer: ByteWriter, { votes, refuted }: Votes): void {
  writeList(writer, votes, (vote) => writeVote(writer, vote));
  writeList(writer, refuted, ([member, result]) => writer.u16(member).bytes32(Buffer.from(JSON.stringify(result))));
  if (votes.some(({ evaluations }) => evaluations))
    for (const { evaluations = NONE } of votes) writer.bytes32(evaluations);
}

export function readVotes(reader: ByteReader): Votes {
  const votes = readList(reader, () => readVote(reader));
  const refuted = readList(reader, () => [reader.u16('member'), readResult(reader.bytes32('result'))] as const);
  return { votes: reader.remaining === 0 ? votes : votes.map((vote) => withEvaluations(reader, vote)), refuted };
}

function withEvaluations(reader: ByteReader, vote: ShardVote): ShardVote {
  const evaluations = reader.bytes32('evaluations');
  const whole = evaluations.length === 0 ? vote : { ...vote, evaluations };
  // Invalid JSON must fail the decoding, because applying an entry may not throw.
  evaluationsOf(whole);
  return whole;
}

export function toRecord(record: VotedRecord): KvRecord | null {
  if (record.length === 1) return null;
  const [, revision, version, expiresMs, lease, contentType, base64] = record;
  return { value: Buffer.from(base64, 'base64'), contentType, revision, version, expiresMs, lease: lease || undefined };
}

function writeVote(writer: ByteWriter, { shard, index, clockMs, revision, shift, handoff, records }: ShardVote): void {
  writeShift(writePosition(writer, [shard, index]).f64(clockMs).f64(revision), shift);
  writeList(writer, handoff, (position) => writePosition(writer, position));
  writeList(writer, records, (voted) => {
    const record = toRecord(voted);
    writeName(writer, voted[0]).f64(record?.revision ?? 0);
    if (record === null) return;
    writeName(writer.f64(record.version).f64(record.expiresMs), record.lease ?? '');
    writer.bytes16(Buffer.from(record.contentType)).bytes32(record.value);
  });
}

const readVote = (reader: ByteReader): ShardVote => ({
  shard: reader.count('shard'),
  index: reader.count('index'),
  clockMs: reader.count('clock'),
  revision: reader.count('revision'),
  shift: readShift(reader),
  handoff: readList(reader, () => readPosition(reader)),
  records: readList(reader, () => readRecord(reader)),
});

function readRecord(reader: ByteReader): VotedRecord {
  const name = reader.latin1('key');
  const revision = reader.count('revision');
  if (revision === 0) return [name];
  const [version, expiresMs, lease] = [reader.count('version'), reader.count('expiry'), reader.latin1('lease')];
  const contentType = reader.bytes16('type').toString();
  return [name, revision, version, expiresMs, lease, contentType, reader.bytes32('value').toString('base64')];
}

/** By member. */
export const evaluationsOf: (vote: SharedVote) => readonly (MemberVote | null)[] = memoize(({ evaluations }) => {
  try {
    return evaluations === undefined ? [] : [...JSON.parse(evaluations.toString())];
  } catch {
    throw new DecodeError('has invalid evaluations');
  }
});
