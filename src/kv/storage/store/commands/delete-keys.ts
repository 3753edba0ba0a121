/**
 * The `delete_keys` command: one shard's part of a page of a range deletion. It is a compact batch of deletes, each of
 * which requires the revision that was listed. So it passes the same checks as single deletes, and is safe to repeat.
 *
 * The command names keys instead of bounds. A scan during apply would step over any number of deleted and unowned
 * rows, while the shard applies nothing else.
 *
 *   body := list(key revision:f64)
 */
import { DecodeError } from '../../../../raft/byte-reader.ts';
import { LEVEL_6 } from '../../../../shardctrl/index.ts';
import type { DeleteCommand } from '../../../api/data/keys.ts';
import { MAX_BATCH_OPS } from '../../../api/limits/cluster-limits.ts';
import { COMMAND_HEAD_BYTES, readKey, readList, writeList } from '../format/command-fields.ts';
import { applyWrites, type Batched, loadWrites, placesOf, smallRecordsOf } from './batch.ts';
import { defineCommand } from './definition.ts';

/** The command ends once the records that it has read exceed this size, because other writes wait while they load. */
const MAX_STORED_BYTES = 512 * 1024;

type RevisionDelete = DeleteCommand & { readonly condition: { readonly kind: 'revision' } };

export interface DeleteKeysCommand {
  readonly kind: 'delete_keys';
  readonly writes: readonly RevisionDelete[];
}

export const deleteAtRevision = <Key extends Uint8Array>(
  key: Key,
  revision: number,
): RevisionDelete & { key: Key } => ({
  kind: 'delete',
  key,
  condition: { kind: 'revision', revision },
  idempotency: null,
});

export const deleteKeys = defineCommand<DeleteKeysCommand, Batched>({
  kind: 'delete_keys',
  tag: 62,
  level: LEVEL_6,
  results: ['batched'],
  write: (writer, { writes }) =>
    writeList(writer, writes, ({ key, condition }) => writer.bytes16(key).f64(condition.revision)),
  read(reader) {
    const writes = readList(reader, () => deleteAtRevision(readKey(reader), reader.count('revision')));
    if (writes.length > MAX_BATCH_OPS) throw new DecodeError('has too many keys');
    return { writes };
  },
  countWrites: (bytes) => (bytes.length < COMMAND_HEAD_BYTES + 4 ? 1 : bytes.readUInt32LE(COMMAND_HEAD_BYTES)),
  reads: smallRecordsOf,
  load: (state, command, pins) => loadWrites(state, placesOf(command).rowKeys, MAX_STORED_BYTES, pins),
  apply: (state, command) => applyWrites(state, command, MAX_STORED_BYTES),
});
