/** Encodes, decodes and inspects log commands through their definitions in the registry. */

import { asBuffer, DecodeError, wholeNumber } from '../../../raft/byte-reader.ts';
import { FIRST_LEVEL, LEVEL_5, LEVEL_6 } from '../../../shardctrl/index.ts';
import type { TxnOp, WriteCommand } from '../../api/data/keys.ts';
import { WRITES } from './commands/apply-write.ts';
import { requiredLevel } from './commands/definition.ts';
import {
  COMMAND_HEAD_BYTES,
  COMMAND_VERSION,
  malformed,
  TAG_AT,
  TIMESTAMP_AT,
  Trait,
} from './format/command-fields.ts';
import type { Malformed } from './format/types.ts';
import { type AnyDefinition, definitionOf, definitionOfTag, isWrite, type KvCommand } from './registry.ts';
import { shiftOp, shiftPart } from './txn/members.ts';
import { txn } from './txn/txn-command.ts';

interface TimestampedCommand {
  /** The leader's Unix time when it proposed the command. */
  readonly timestampMs: number;
  readonly command: KvCommand;
}

/** Encodes a command. Throws on input that the API layer must reject, such as an oversized key. */
export function encodeCommand(command: KvCommand, timestampMs: number): Buffer {
  const definition = definitionOf(command);
  const bytes = definition.encode(command);
  bytes[0] = COMMAND_VERSION;
  bytes[TAG_AT] = definition.tag;
  setTimestamp(bytes, timestampMs);
  return bytes;
}

/** Overwrites the timestamp of an encoded command. */
export function setTimestamp(command: Buffer, timestampMs: number): void {
  command.writeDoubleLE(timestampMs, TIMESTAMP_AT);
}

export const timestampOf = (command: Buffer): number => wholeNumber(command.readDoubleLE(TIMESTAMP_AT), 'timestamp');

/** Validates the header of an encoded command and returns its definition. Throws `DecodeError`. */
export function decodeHeader(bytes: Buffer): AnyDefinition {
  if (bytes.length < COMMAND_HEAD_BYTES) throw new DecodeError('is truncated in its header');
  if (bytes[0] !== COMMAND_VERSION) throw new DecodeError(`has format ${bytes[0]}, expected ${COMMAND_VERSION}`);
  timestampOf(bytes);
  const definition = definitionIn(bytes);
  if (definition === undefined) throw new DecodeError(`has unknown kind ${bytes[TAG_AT]}`);
  return definition;
}

/** Decodes arbitrary bytes without throwing. The command's byte fields are views into `data`. */
export function decodeCommand(data: Uint8Array): TimestampedCommand | Malformed {
  const bytes = asBuffer(data);
  try {
    const command = decodeHeader(bytes).decode(bytes);
    return { timestampMs: timestampOf(bytes), command };
  } catch (error) {
    return malformed(error);
  }
}

const definitionIn = (command: Uint8Array): AnyDefinition | undefined => definitionOfTag(command[TAG_AT] ?? 0);

/** The feature level that a command needs. A transaction needs that of every write in both of its branches. */
export function levelOfCommand(command: KvCommand): number {
  let level = requiredLevel(definitionOf(command), command);
  if (!('part' in command || 'parts' in command)) return level;
  if ('part' in command && command.part.ranges !== undefined) level = LEVEL_5;
  const parts = 'part' in command ? [command.part] : command.parts;
  if (parts.some((part) => part?.mirroredPrefix !== undefined)) level = LEVEL_6;
  for (const part of parts)
    for (const branch of part === null ? [] : [part.success, part.failure])
      for (const op of branch) if (op.kind !== 'get') level = Math.max(level, levelOfCommand(op));
  return level;
}

const ALL_WRITES = Object.values(WRITES);

const hasInactiveExtension = (definition: AnyDefinition | undefined, activeLevel: number): boolean =>
  (definition?.extension?.level ?? FIRST_LEVEL) > activeLevel;

/** Returns the feature level that an encoded command needs, or `activeLevel` if that is enough. */
export function levelOf(command: Uint8Array, activeLevel: number = FIRST_LEVEL): number {
  const definition = definitionIn(command);
  // Decoding is costly, and only needed while an upgrade that adds or extends a write has not been finalized.
  const needsDecoding = definition?.hasTraits
    ? (activeLevel < LEVEL_6 && hasTrait(command, Trait.IsOfMirror)) ||
      ALL_WRITES.some((write) => write.level! > activeLevel || hasInactiveExtension(write, activeLevel))
    : hasInactiveExtension(definition, activeLevel);
  const decoded = needsDecoding ? decodeCommand(command) : null;
  const level = decoded !== null && 'command' in decoded ? levelOfCommand(decoded.command) : definition?.level;
  return Math.max(activeLevel, level ?? FIRST_LEVEL);
}

function hasTrait(command: Uint8Array, trait: number): boolean {
  const definition = definitionIn(command);
  const traits = definition?.hasTraits ? command[COMMAND_HEAD_BYTES] : definition?.traitsIn?.(asBuffer(command));
  return ((traits ?? 0) & trait) !== 0;
}

/** Returns a transaction that consists of its traits, for a check that needs nothing else. It cannot be proposed. */
export const commandWithTraits = (traits: number): Buffer =>
  Buffer.from([COMMAND_VERSION, txn.tag, 0, 0, 0, 0, 0, 0, 0, 0, traits]);

/** Returns the number of writes in a batch or a `delete_keys`, or 1 for any other command. */
export const countWrites = (command: Buffer): number => definitionIn(command)?.countWrites?.(command) ?? 1;

export const isTxn = (command: Uint8Array): boolean => definitionIn(command)?.kind === 'txn';

export const isBatch = (command: Uint8Array): boolean => definitionIn(command)?.kind === 'batch';

/** True for a client's write to one key. */
export const isKeyWrite = (command: Uint8Array): boolean => definitionIn(command)?.isWrite === true;

/** True if the command can grow the shard. */
export function addsData(command: Uint8Array): boolean {
  const definition = definitionIn(command);
  return (definition?.addsData === true && !definition.isWrite) || hasTrait(command, Trait.AddsData);
}

/** True if a write of this kind can grow the shard. */
export const mayGrow = (op: TxnOp): boolean => op.kind !== 'get' && WRITES[op.kind].addsData === true;

/** True for a write that sets an expiry, whose effect depends on an accurate timestamp. */
export const hasTtl = (command: Buffer): boolean => hasTrait(command, Trait.HasTtl);

/** True if the command must pass `toClusterTime` before it is proposed. */
export const hasExpiryTime = (command: Buffer): boolean => hasTrait(command, Trait.HasExpiryTime);

/**
 * Returns a copy of a client's write, batch or transaction whose expiry times are cluster times instead of Unix times.
 * @param unixOffsetMs Unix time minus cluster time
 * @param ttlMarginMs is added to each TTL
 */
export function toClusterTime(data: Buffer, unixOffsetMs: number, ttlMarginMs: number): Buffer {
  const decoded = decodeCommand(data);
  // The replica rejects it.
  if (!('command' in decoded)) return Buffer.from(data);
  const { command, timestampMs } = decoded;
  const shift = { unixOffsetMs, ttlMarginMs };
  if (isWrite(command)) return encodeCommand(shiftOp(command, shift), timestampMs);
  if (command.kind === 'batch')
    return encodeCommand({ ...command, writes: command.writes.map((write) => shiftOp(write, shift)) }, timestampMs);
  // The home of a shared commit evaluates the writes of other shards too, so it has to learn how those are converted.
  if ('shift' in command) return encodeCommand({ ...command, shift }, timestampMs);
  if (!('part' in command)) throw new Error(`invariant: ${command.kind} has an expiry time`);
  return encodeCommand({ ...command, part: shiftPart(command.part, shift) }, timestampMs);
}

export const hasIdempotencyKey = (command: Buffer): boolean => hasTrait(command, Trait.HasIdempotencyKey);

/** Decodes a client's write to one key. Returns null for any other bytes. */
export function decodeKeyWrite(data: Uint8Array): WriteCommand | null {
  const decoded = decodeCommand(data);
  return 'command' in decoded && isWrite(decoded.command) ? decoded.command : null;
}
