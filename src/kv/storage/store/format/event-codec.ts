/**
 * Encodes the events of a shard's change history. They are stored and sent between nodes in the same form.
 *
 *   event          := kind:u8 index:f64 body
 *   put, large put := key length:u32 record    -- see record-codec.ts; a large put has an empty value
 *   touch, large touch: the same, for a put that has changed only the expiry
 *   delete, expire := key revision:f64
 *   arrived        := freeze:position
 *   departed       := slots install:position
 *   committed      := length:u32 id outcome manifest    -- see txn-codec.ts; not for watchers
 */

import { ByteReader, DecodeError } from '../../../../raft/byte-reader.ts';
import type { LogPosition, SlotRanges } from '../../../../shardctrl/index.ts';
import { hasPrefix } from '../../../api/data/key-range.ts';
import type { KvRecord } from '../../../api/data/keys.ts';
import { ByteWriter } from '../../../api/format/byte-writer.ts';
import { encodePageRecord, encodeRemoval, PageKind, type PageRecord } from '../../../api/format/page-codec.ts';
import { backupRowOf, decodeRecord, encodeRecord, slotOf } from '../../../api/format/record-codec.ts';
import { readKey, readPosition, readSlots, writePosition, writeSlots } from './command-fields.ts';
import { readCommit, readId, writeCommit, writeId } from './txn-codec.ts';
import type { CommittedTxn } from './txn-types.ts';

const Kind = {
  put: 1,
  largePut: 2,
  delete: 3,
  expire: 4,
  arrived: 5,
  departed: 6,
  committed: 7,
  touch: 8,
  largeTouch: 9,
} as const;
const MAX_VALUE_BYTES = 4_096;
const NO_VALUE = Buffer.alloc(0);

/** Links the histories of the two shards of a move. */
type Marker =
  /** Slots were installed here. Their earlier changes end at `freeze`. */
  | { readonly kind: 'arrived'; readonly freeze: LogPosition }
  /** The slots were given away. Their later changes follow `install`. */
  | { readonly kind: 'departed'; readonly slots: SlotRanges; readonly install: LogPosition };

interface Removal<Key> {
  readonly kind: 'delete' | 'expire';
  readonly key: Key;
  readonly revision: number;
}

/** An event as a command reports it. `row` is the encoded record. */
export type NewEvent =
  | { readonly kind: 'put'; readonly key: Uint8Array; readonly row: Buffer; readonly isTouch?: boolean }
  | { readonly kind: 'committed'; readonly txn: CommittedTxn }
  | Removal<Uint8Array>
  | Marker;

/** `index` is the log entry that caused the event. */
export type HistoryEvent = { readonly index: number } & (
  | {
      readonly kind: 'put';
      readonly key: Buffer;
      readonly record: KvRecord;
      readonly valueOmitted: boolean;
      readonly isTouch?: true;
    }
  | Removal<Buffer>
  | Marker
);

export function writeEvent(writer: ByteWriter, index: number, event: NewEvent): void {
  const stripped = event.kind === 'put' ? withoutLargeValue(event.key, event.row) : null;
  const [small, large] =
    event.kind === 'put' && event.isTouch ? [Kind.touch, Kind.largeTouch] : [Kind[event.kind], Kind.largePut];
  writer.u8(stripped === null ? small : large).f64(index);
  switch (event.kind) {
    case 'put':
      writer.bytes16(event.key).bytes32(stripped ?? event.row);
      break;
    case 'arrived':
      writePosition(writer, event.freeze);
      break;
    case 'departed':
      writeSlots(writer, event.slots);
      writePosition(writer, event.install);
      break;
    case 'committed':
      writer.bytes32(encodeCommit(event.txn));
      break;
    default:
      writer.bytes16(event.key).f64(event.revision);
  }
}

function encodeCommit(txn: CommittedTxn): Buffer {
  const writer = writeId(new ByteWriter(), txn.id);
  writeCommit(writer, txn);
  return writer.done();
}

/** Returns null if the value is small enough to keep. */
function withoutLargeValue(key: Uint8Array, row: Buffer): Buffer | null {
  if (row.length <= MAX_VALUE_BYTES) return null;
  const { value, expiresMs, ...fields } = decodeRecord(row);
  if (value.length <= MAX_VALUE_BYTES) return null;
  return encodeRecord(key, { ...fields, expiresMs, slot: slotOf(row) }, NO_VALUE);
}

/** Decodes a sequence of events, whose keys and values are views into `bytes`. Throws `DecodeError`. */
export function decodeEvents(bytes: Uint8Array): HistoryEvent[] {
  const reader = new ByteReader(bytes);
  const events: HistoryEvent[] = [];
  while (reader.remaining > 0) {
    const event = readEvent(reader);
    if (event.kind !== 'committed') events.push(event.kind === 'put' ? decodePut(event) : event);
  }
  return events;
}

/** Returns the commits of cross-shard transactions, which `decodeEvents` skips. Throws `DecodeError`. */
export function decodeCommits(bytes: Uint8Array): CommittedTxn[] {
  const commits: CommittedTxn[] = [];
  for (const events = new ByteReader(bytes); events.remaining > 0;) {
    const event = readEvent(events);
    if (event.kind !== 'committed') continue;
    const reader = new ByteReader(event.body);
    commits.push({ id: readId(reader), ...readCommit(reader) });
  }
  return commits;
}

/**
 * Returns the last change of each key in the log entries `(after, through]`, as a backup stores it. The records in
 * `omitted` lack their values. Throws `DecodeError`.
 */
export function decodeChanges(bytes: Uint8Array, after: number, through: number, prefix: Buffer) {
  const last = new Map<string, EncodedPut | Removal<Buffer>>();
  for (const reader = new ByteReader(bytes); reader.remaining > 0;) {
    const event = readEvent(reader);
    if ('key' in event && event.index > after && event.index <= through && hasPrefix(event.key, prefix))
      last.set(event.key.toString('latin1'), event);
  }
  const [whole, omitted]: [PageRecord[], PageRecord[]] = [[], []];
  for (const event of last.values()) {
    if (event.kind !== 'put') whole.push(encodeRemoval(event.key, '', event.revision));
    else
      (event.valueOmitted ? omitted : whole).push(
        encodePageRecord(PageKind.Key, event.key, '', backupRowOf(event.key, event.row)),
      );
  }
  return { whole, omitted };
}

type Put = Extract<HistoryEvent, { readonly kind: 'put' }>;
type EncodedPut = Omit<Put, 'record' | 'isTouch'> & { readonly row: Buffer; readonly isTouch: boolean };

function decodePut({ kind, index, key, row, valueOmitted, isTouch }: EncodedPut): Put {
  const put = { kind, index, key, record: decodeRecord(row), valueOmitted };
  return isTouch ? { ...put, isTouch } : put;
}

function readEvent(
  reader: ByteReader,
): Exclude<HistoryEvent, Put> | EncodedPut | { readonly kind: 'committed'; readonly body: Buffer } {
  const code = reader.u8('kind');
  const index = reader.count('index');
  switch (code) {
    case Kind.put:
    case Kind.largePut:
    case Kind.touch:
    case Kind.largeTouch: {
      const valueOmitted = code === Kind.largePut || code === Kind.largeTouch;
      const isTouch = code === Kind.touch || code === Kind.largeTouch;
      return { kind: 'put', index, key: readKey(reader), row: reader.bytes32('record'), valueOmitted, isTouch };
    }
    case Kind.delete:
      return { kind: 'delete', index, key: readKey(reader), revision: reader.count('revision') };
    case Kind.expire:
      return { kind: 'expire', index, key: readKey(reader), revision: reader.count('revision') };
    case Kind.arrived:
      return { kind: 'arrived', index, freeze: readPosition(reader) };
    case Kind.departed:
      return { kind: 'departed', index, slots: readSlots(reader), install: readPosition(reader) };
    case Kind.committed:
      return { kind: 'committed', body: reader.bytes32('commit') };
    default:
      throw new DecodeError(`has unknown kind ${code}`);
  }
}
