/**
 * The `batch` command: independent writes in one log entry, each with its own result and revision.
 *
 *   body := (length:u32 write)+    -- each write is a complete command, whose timestamp is ignored
 */

import { DecodeError } from '../../../../raft/byte-reader.ts';
import type { RowPins } from '../../../../raft/index.ts';
import { LEVEL_6, slotOfKey } from '../../../../shardctrl/index.ts';
import type { WriteCommand } from '../../../api/data/keys.ts';
import { decodeParts, encodeParts } from '../../../api/format/parts.ts';
import { MAX_BATCH_OPS } from '../../../api/limits/cluster-limits.ts';
import { memoize } from '../../../api/memoize.ts';
import { COMMAND_HEAD_BYTES, COMMAND_VERSION, TAG_AT, TIMESTAMP_AT } from '../format/command-fields.ts';
import { packKey, recordKey, Table } from '../format/key-layout.ts';
import { traitsOfWrite } from '../format/write-codec.ts';
import { loadInSteps, stepsUpTo } from '../state/row-queries.ts';
import type { StoreState } from '../state/store-state.ts';
import { WRITES, WRITES_BY_TAG } from './apply-write.ts';
import { type CommandDefinition, requiredLevel } from './definition.ts';
import { recordExpiryMs } from './idempotency.ts';
import { rowsOfWrite, type WriteDefinition } from './write.ts';

/**
 * A batch ends once the records that it has replaced reach this size. A small request can name a thousand of the
 * largest values, and the node would do nothing else while it read and rewrote them.
 */
const MAX_STORED_BYTES = 8 * 1024 * 1024;
/** A pack costs a lookup and two rows. */
const MIN_PACKED_WRITES = 4;

export interface BatchCommand {
  readonly kind: 'batch';
  readonly writes: readonly WriteCommand[];
}

export interface Batched {
  readonly kind: 'batched';
  /** Shorter than the batch if it has ended early. The remaining writes had no effect. */
  readonly results: readonly ReturnType<WriteDefinition<WriteCommand>['apply']>[];
}

/** Calls `visit` with the position of each write in an encoded batch. */
function eachWrite(command: Buffer, visit: (at: number) => void): void {
  for (let at = COMMAND_HEAD_BYTES; at + 4 <= command.length; at += 4 + command.readUInt32LE(at)) visit(at + 4);
}

function countWrites(command: Buffer): number {
  let count = 0;
  eachWrite(command, () => count++);
  return count;
}

function traitsIn(command: Buffer): number {
  let traits = 0;
  eachWrite(command, (at) => {
    const definition = WRITES_BY_TAG.get(command[at + TAG_AT]!);
    if (definition !== undefined) traits |= traitsOfWrite(definition, command, at);
  });
  return traits;
}

function encodePart(write: WriteCommand): Buffer {
  const { encode, tag } = WRITES[write.kind];
  const bytes = encode(write);
  bytes[0] = COMMAND_VERSION;
  bytes[TAG_AT] = tag;
  bytes.writeDoubleLE(0, TIMESTAMP_AT);
  return bytes;
}

function decode(bytes: Buffer): BatchCommand {
  const parts = decodeParts(bytes.subarray(COMMAND_HEAD_BYTES));
  if (parts.length === 0 && bytes.length > COMMAND_HEAD_BYTES) throw new DecodeError('is truncated in a write');
  if (parts.length > MAX_BATCH_OPS) throw new DecodeError('has too many writes');
  const writes = parts.map((part) => {
    const definition = part[0] === COMMAND_VERSION ? WRITES_BY_TAG.get(part[TAG_AT]!) : undefined;
    if (definition === undefined) throw new DecodeError('has a part that is not a write');
    return definition.decode(part);
  });
  return { kind: 'batch', writes };
}

type Writes = Pick<BatchCommand, 'writes'>;

/** Returns the row key and the slot of each write's record. They are needed to prefetch, to load and to apply it. */
export const placesOf = memoize(({ writes }: Writes) => ({
  rowKeys: writes.map(({ key }) => recordKey(key)),
  slots: writes.map(({ key }) => slotOfKey(key)),
}));

/** Applies the writes in order, until the records that they have read exceed `maxStoredBytes`. */
export function applyWrites(state: StoreState, command: Writes, maxStoredBytes: number): Batched {
  const results: Batched['results'][number][] = [];
  const endBytes = state.bytesRead + maxStoredBytes;
  const { rowKeys, slots } = placesOf(command);
  for (const write of command.writes) {
    const definition = WRITES[write.kind];
    if (state.bytesRead > endBytes || requiredLevel(definition, write) > state.level) break;
    results.push(definition.applyAt(state, write, rowKeys[results.length]!, slots[results.length]!));
  }
  return { kind: 'batched', results };
}

/** Implements `reads`. Large records are left to `load`, which stops where the command ends. */
export function smallRecordsOf(state: StoreState, command: Writes): Buffer[] {
  const { rowKeys, slots } = placesOf(command);
  return rowKeys.filter((_, i) => !state.hasLargeRecords(slots[i]!));
}

/** Implements `load` for a command that calls `applyWrites`. */
export function loadWrites(state: StoreState, rows: readonly Buffer[], maxStoredBytes: number, pins: RowPins) {
  if (state.rows.loader!.pin(rows)) return null;
  return loadInSteps(pins, () => stepsUpTo(rows, maxStoredBytes, pins, state.mayBeLarge));
}

/** Returns the idempotency key whose records are packed: the first that two adjacent writes share. */
function packedKeyOf({ level }: StoreState, { writes }: Writes): string | undefined {
  if (level < LEVEL_6 || writes.length < MIN_PACKED_WRITES) return undefined;
  const shares = ({ idempotency }: WriteCommand, i: number): boolean =>
    idempotency !== null && idempotency.key === writes[i + 1]?.idempotency?.key;
  return writes.find(shares)?.idempotency?.key;
}

function rowsOf(state: StoreState, command: BatchCommand): Buffer[] {
  const { rowKeys } = placesOf(command);
  const rows: Buffer[] = [];
  command.writes.forEach((write, i) => void rowsOfWrite(state, write, rows, rowKeys[i]));
  const packed = packedKeyOf(state, command);
  if (packed === undefined) return rows;
  // In a retry, each write names the pack. It must count only once towards the size at which loading stops.
  const pack = packKey(packed);
  return [pack, ...rows.filter((row) => row[0] !== Table.Pack || !row.equals(pack))];
}

export const batch: CommandDefinition<BatchCommand, Batched> = {
  kind: 'batch',
  tag: 52,
  results: ['batched'],
  encode: ({ writes }) => encodeParts(writes.map(encodePart), COMMAND_HEAD_BYTES),
  decode,
  countWrites,
  traitsIn,
  reads(state, command) {
    if (!state.idempotencyFilter.isComplete) return rowsOf(state, command).filter((row) => !state.mayBeLarge(row));
    const packed = packedKeyOf(state, command);
    return smallRecordsOf(state, command).concat(packed === undefined ? [] : [packKey(packed)]);
  },
  load: (state, command, pins) => loadWrites(state, rowsOf(state, command), MAX_STORED_BYTES, pins),
  apply(state, command) {
    const packed = packedKeyOf(state, command);
    const apply = (): Batched => applyWrites(state, command, MAX_STORED_BYTES);
    return packed === undefined
      ? apply()
      : state.packs.fill(packed, recordExpiryMs(state), command.writes.length, apply);
  },
};
