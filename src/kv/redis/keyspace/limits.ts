/** The limits of one atomic step, and the errors that name them. See docs/redis.md. */
import { MAX_STEP_KEYS, MAX_TXN_KEYS, MAX_TXN_RESULT_BYTES } from '../../api/limits/cluster-limits.ts';
import { CommandError, type ErrorReply } from '../protocol/reply.ts';

type Use = keyof typeof MAX_STEP_KEYS;

const MIB = 1_048_576;
const MAX_STEP_BYTES = { read: 16 * MIB, write: 8 * MIB } as const;
/** The keys of a step that writes appear several times in its log entries. */
export const MAX_WRITTEN_NAME_BYTES = 2 * MIB;
/** The members that the collections of a step may have together, if their size exceeds `stepBytesMax`. */
export const MAX_STEP_MEMBERS = 500_000;
/** The memory that a key takes while a step reads it, besides its bytes. */
export const KEY_BYTES = 512;

/**
 * Returns the size of the values that a step with this many keys may write, or may read without first reserving more
 * memory. With that memory, it may read up to `limits.read_bytes`.
 */
export function stepBytesMax(valueBytes: number, keys = 0, use: Use = 'read'): number {
  const scaledBytes = Math.floor(MAX_TXN_RESULT_BYTES * Math.max(1, keys / MAX_TXN_KEYS));
  return Math.max(valueBytes, Math.min(scaledBytes, MAX_STEP_BYTES[use]));
}

/** The limit on a command or block. It has room for the values of a step, or for 100,000 keys of 90 bytes. */
export const requestBytesMax = (valueBytes: number): number => Math.max(12 * MIB, valueBytes + MIB);

export const tooManyKeys = (use: Use): ErrorReply => ({
  error: `ERR too many keys: the limit for one atomic step that ${use}s is ${MAX_STEP_KEYS[use]}; nothing was applied`,
});

export const tooManyKeyBytes = (valueBytes: number): ErrorReply => ({
  error: `ERR too many keys: the limit for those of a script is ${requestBytesMax(valueBytes)} bytes; nothing was applied`,
});

export const tooManyWrittenBytes = (valueBytes: number): ErrorReply => ({
  error:
    `ERR too much data: one atomic step may write ${stepBytesMax(valueBytes)} bytes for every ${MAX_TXN_KEYS} keys or fewer, ` +
    `up to a limit of ${stepBytesMax(valueBytes, MAX_STEP_KEYS.write, 'write')} bytes; nothing was applied`,
});

/** @throws CommandError if a value of this size cannot be stored */
export function checkValueBytes(bytes: number, valueBytes: number, type = 'string'): void {
  if (bytes > valueBytes)
    throw new CommandError(`ERR ${type} exceeds maximum allowed size (${valueBytes} bytes); see limits.value_bytes`);
}
