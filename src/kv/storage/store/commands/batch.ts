/**
 * The `batch` command: independent writes in one log entry, each with its own result and revision.
 *
 *   body := (length:u32 write)+    -- each write is a complete command, whose timestamp is ignored
 */
import { DecodeError } from '../../../../raft/byte-reader.ts';
import type { WriteCommand } from '../../../api/data/keys.ts';
import { decodeParts, encodeParts } from '../../../api/format/parts.ts';
import { MAX_BATCH_OPS } from '../../../api/limits/cluster-limits.ts';
import { memoize } from '../../../api/memoize.ts';
import { COMMAND_HEAD_BYTES, COMMAND_VERSION, TAG_AT } from '../format/command-fields.ts';
import { recordKey } from '../format/key-layout.ts';
import { loadInSteps, stepsUpTo } from '../state/row-queries.ts';
import type { StoreState } from '../state/store-state.ts';
import { WRITES, WRITES_BY_TAG } from './apply-write.ts';
import { type CommandDefinition, requiredLevel } from './definition.ts';
import { rowsOfWrite, type WriteDefinition } from './write.ts';

const TAG = 52;
/**
 * A batch ends once the records that it has replaced reach this size. A small request can name a thousand of the
 * largest values, and the node would do nothing else while it read and rewrote them.
 */
export const MAX_BATCH_STORED_BYTES = 8 * 1024 * 1024;

export interface BatchCommand {
  readonly kind: 'batch';
  readonly writes: readonly WriteCommand[];
}

export interface Batched {
  readonly kind: 'batched';
  /** Shorter than the batch if it has ended early. The remaining writes had no effect. */
  readonly results: readonly ReturnType<WriteDefinition<WriteCommand>['apply']>[];
}

/** Returns the batch of up to `MAX_BATCH_OPS` encoded writes, with the timestamp unset. */
export function joinWrites(writes: readonly Buffer[]): Buffer {
  const bytes = encodeParts(writes, COMMAND_HEAD_BYTES);
  bytes[0] = COMMAND_VERSION;
  bytes[TAG_AT] = TAG;
  return bytes;
}

function countWrites(command: Buffer): number {
  let count = 0;
  for (let at = COMMAND_HEAD_BYTES; at + 4 <= command.length; at += 4 + command.readUInt32LE(at)) count++;
  return count;
}

function encodePart(write: WriteCommand): Buffer {
  const { encode, tag } = WRITES[write.kind];
  const bytes = encode(write).fill(0, 0, COMMAND_HEAD_BYTES);
  bytes[0] = COMMAND_VERSION;
  bytes[TAG_AT] = tag;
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

/** Returns the row key of each write's record. They are needed to prefetch, to load and to apply the batch. */
export const recordKeysOf = memoize(({ writes }: Pick<BatchCommand, 'writes'>): readonly Buffer[] =>
  writes.map(({ key }) => recordKey(key)),
);

/** Applies the writes in order, until the records that they have read exceed `maxStoredBytes`. */
export function applyWrites(state: StoreState, command: Pick<BatchCommand, 'writes'>, maxStoredBytes: number): Batched {
  const results: Batched['results'][number][] = [];
  const endBytes = state.bytesRead + maxStoredBytes;
  const keys = recordKeysOf(command);
  for (const write of command.writes) {
    const definition = WRITES[write.kind];
    if (state.bytesRead > endBytes || requiredLevel(definition, write) > state.level) break;
    results.push(definition.applyAt(state, write, keys[results.length]!));
  }
  return { kind: 'batched', results };
}

function rowsOf(state: StoreState, command: BatchCommand): Buffer[] {
  const [rows, keys] = [[] as Buffer[], recordKeysOf(command)];
  command.writes.forEach((write, i) => void rowsOfWrite(state, write, rows, keys[i]));
  return rows;
}

export const batch: CommandDefinition<BatchCommand, Batched> = {
  kind: 'batch',
  tag: TAG,
  results: ['batched'],
  encode: ({ writes }) => joinWrites(writes.map(encodePart)),
  decode,
  countWrites,
  reads: (state, command) => (state.idempotencyFilter.isComplete ? recordKeysOf(command) : rowsOf(state, command)),
  load(state, command, pins) {
    const rows = rowsOf(state, command);
    return state.rows.loader!.pin(rows) ? null : loadInSteps(pins, () => stepsUpTo(rows, MAX_BATCH_STORED_BYTES, pins));
  },
  apply: (state, command) => applyWrites(state, command, MAX_BATCH_STORED_BYTES),
};
