/** Evaluates any kind of write against a key, so that transactions run the same code as single writes. */
import type { WriteCommand, WriteResult } from '../../../api/data/keys.ts';
import { append } from './append.ts';
import { attach } from './attach.ts';
import { copy } from './copy.ts';
import { deleteKey } from './delete.ts';
import { incr } from './incr.ts';
import type { KeyAccess } from './key-handle.ts';
import { acquire, releaseKey, withdraw } from './lock-commands.ts';
import { put } from './put.ts';
import { splice } from './splice.ts';
import { touch } from './touch.ts';
import type { WriteDefinition } from './write.ts';

export const WRITES: Record<WriteCommand['kind'], WriteDefinition<WriteCommand>> = {
  put,
  delete: deleteKey,
  incr,
  touch,
  append,
  copy,
  splice,
  attach,
  acquire,
  withdraw,
  release_key: releaseKey,
};

export const WRITES_BY_TAG = new Map(Object.values(WRITES).map((definition) => [definition.tag, definition]));

/**
 * Ignores the command's idempotency key.
 * @param sparesLock refuses the write if the key stores a held lock. Set it only while a transaction is being evaluated.
 * Once it has committed, every shard must apply its writes, even one whose feature level has risen since its vote.
 */
export const applyWrite = (key: KeyAccess, command: WriteCommand, sparesLock = false): WriteResult =>
  WRITES[command.kind].applyTo(key, command, sparesLock);
