/** Computes what committed transactions have yet to write on a shard, without changing its state. */

import { asBuffer } from '../../../../raft/byte-reader.js';
import { slotOfKey } from '../../../../shardctrl/index.js';
import { decodeCheckedRecord, encodeRecord } from '../../../api/format/record-codec.js';
import type { WriteCommand } from '../../../api/keys.js';
import { applyWrite } from '../commands/apply-write.js';
import type { KeyAccess } from '../commands/write.js';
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
export function unfinishedWrites(txns: TxnView, commits: readonly Commit[]): UnfinishedWrite[] {
  const byIndex = new Map(commits.map((commit) => [commit.prepareIndex, commit]));
  return txns.allPrepared().flatMap(({ index, part, clockMs }) => {
    const commit = byIndex.get(index);
    if (commit === undefined) return [];
    const ops = decodePart(part)[commit.succeeded ? 'success' : 'failure'];
    const { revision } = commit;
    return ops.flatMap((op) => (op.kind === 'get' ? [] : [{ key: asBuffer(op.key), op, revision, clockMs }]));
  });
}

/**
 * Returns the key's row as `txn_finish` will leave it, or undefined if there will be none. `before` is live, because a
 * prepare removes expired keys. Throws `CorruptStateError`.
 */
export function rowAfter({ key, op, revision, clockMs }: UnfinishedWrite, before?: Buffer): Buffer | undefined {
  const record = before === undefined ? null : decodeCheckedRecord(key, before);
  const version = record?.version ?? 0;
  let row = before;
  const access: KeyAccess = {
    revision: record?.revision ?? null,
    version,
    read: () => record,
    clockMs,
    put(value, contentType, expiresMs) {
      row = encodeRecord(key, { slot: slotOfKey(key), contentType, revision, version: version + 1, expiresMs }, value);
      return revision;
    },
    delete() {
      row = undefined;
      return revision;
    },
  };
  applyWrite(access, op);
  return row;
}
