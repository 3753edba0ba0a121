/** Computes what committed transactions have yet to write on a shard, without changing its state. */

import { asBuffer } from '../../../../raft/byte-reader.js';
import { slotOfKey } from '../../../../shardctrl/index.js';
import type { WriteCommand } from '../../../api/data/keys.js';
import { decodeCheckedRecord, encodeRecord } from '../../../api/format/record-codec.js';
import { applyWrite } from '../commands/apply-write.js';
import type { KeyAccess } from '../commands/write.js';
import { keysOfOp, lockName } from '../format/txn-keys.js';
import type { TxnView } from '../state/txn-table.js';
import { decodePart } from '../txn/part-codec.js';
import type { Commit } from '../txn/participant-commands.js';

export interface UnfinishedWrite {
  readonly key: Buffer;
  readonly op: WriteCommand;
  readonly revision: number;
  /** The clock of the prepare, from which a TTL counts. */
  readonly clockMs: number;
}

/** Returns the writes of the prepared parts that `commits` name. Their keys are locked, and therefore distinct. */
export function unfinishedWrites(
  prepared: ReturnType<TxnView['allPrepared']>,
  commits: readonly Commit[],
): UnfinishedWrite[] {
  const byIndex = new Map(commits.map((commit) => [commit.prepareIndex, commit]));
  return prepared.flatMap(({ index, part, clockMs }) => {
    const commit = byIndex.get(index);
    if (commit === undefined) return [];
    const ops = decodePart(part)[commit.succeeded ? 'success' : 'failure'];
    const { revision } = commit;
    return ops.flatMap((op) =>
      op.kind === 'get' ? [] : keysOfOp(op).map((key) => ({ key: asBuffer(key), op, revision, clockMs })),
    );
  });
}

/**
 * Returns the key's row before and after `txn_finish`, each undefined if there is none. Stored rows are live, because a
 * prepare removes expired keys. Rejects with `CorruptStateError`.
 */
export async function rowChange(
  { key, op, revision, clockMs }: UnfinishedWrite,
  rowOf: (key: Buffer) => Promise<Buffer | undefined>,
): Promise<{ readonly before: Buffer | undefined; readonly after: Buffer | undefined }> {
  const rows = new Map<string, Buffer | undefined>();
  for (const each of keysOfOp(op)) rows.set(lockName(each), await rowOf(asBuffer(each)));
  const before = rows.get(lockName(key));
  const open = (opened: Uint8Array): KeyAccess => {
    const row = rows.get(lockName(opened));
    const record = row === undefined ? null : decodeCheckedRecord(opened, row);
    const version = record?.version ?? 0;
    return {
      revision: record?.revision ?? null,
      version,
      lease: record?.lease,
      clockMs,
      open,
      read: () => record,
      put(value, contentType, expiresMs, lease) {
        const fields = { slot: slotOfKey(opened), contentType, revision, version: version + 1, expiresMs, lease };
        rows.set(lockName(opened), encodeRecord(opened, fields, value));
        return revision;
      },
      delete() {
        rows.set(lockName(opened), undefined);
        return revision;
      },
    };
  };
  applyWrite(open(op.key), op);
  return { before, after: rows.get(lockName(key)) };
}
