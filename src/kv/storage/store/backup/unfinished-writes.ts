/** Computes what committed transactions have yet to write on a shard, without changing its state. */

import { asBuffer } from '../../../../raft/byte-reader.ts';
import { slotOfKey } from '../../../../shardctrl/index.ts';
import { hasPrefix } from '../../../api/data/key-range.ts';
import type { WriteCommand } from '../../../api/data/keys.ts';
import { decodeCheckedRecord, encodeRecord } from '../../../api/format/record-codec.ts';
import { applyWrite } from '../commands/apply-write.ts';
import { keysOfOp, lockName } from '../format/txn-keys.ts';
import type { TxnView } from '../state/txn-table.ts';
import { DetachedKey, type DetachedRecords } from '../txn/detached-keys.ts';
import { branchesOf, membersOf } from '../txn/members.ts';
import type { Commit } from '../txn/participant-commands.ts';

export interface UnfinishedWrite {
  readonly key: Buffer;
  /** The commit's writes that can influence the key, in order. */
  readonly steps: readonly { readonly op: WriteCommand; readonly revision: number }[];
  /** The clock of the prepare, from which a TTL counts. */
  readonly clockMs: number;
}

/** Returns each key that the prepared parts named by `commits` write, once. */
export function unfinishedWrites(
  prepared: ReturnType<TxnView['allPrepared']>,
  commits: readonly Commit[],
): UnfinishedWrite[] {
  const byIndex = new Map(commits.map((commit) => [commit.prepareIndex, commit]));
  return prepared.flatMap((part) => {
    const commit = byIndex.get(part.index);
    if (commit === undefined) return [];
    const byName = new Map<string, UnfinishedWrite>();
    for (const { ops, revision } of branchesOf(membersOf(part), commit)) {
      for (const op of ops) {
        if (op.kind === 'get') continue;
        // An operation on a lock has two keys, and what it writes to either depends on the earlier writes to both.
        // An append has the entries that were locked with its counter.
        const keys =
          op.kind === 'append' ? part.keys.map(({ key }) => key).filter((key) => hasPrefix(key, op.key)) : keysOfOp(op);
        const earlier = new Set(keys.flatMap((key) => byName.get(lockName(key))?.steps ?? []));
        const steps = [...earlier, { op, revision }].sort((a, b) => a.revision - b.revision);
        for (const key of keys) byName.set(lockName(key), { key: asBuffer(key), steps, clockMs: part.clockMs });
      }
    }
    return [...byName.values()];
  });
}

/**
 * Returns the key's row before and after `txn_finish`, each undefined if there is none, and the revision of its last
 * change, or 0. Rejects with `CorruptStateError`.
 */
export async function rowChange(
  { key, steps, clockMs }: UnfinishedWrite,
  rowOf: (key: Buffer) => Promise<Buffer | undefined>,
): Promise<{ readonly before: Buffer | undefined; readonly after: Buffer | undefined; readonly revision: number }> {
  const name = lockName(key);
  const before = await rowOf(key);
  const records: DetachedRecords = new Map([[name, before ? decodeCheckedRecord(key, before) : null]]);
  let revision = 0;
  for (const step of steps) {
    for (const other of keysOfOp(step.op).filter((each) => !records.has(lockName(each)))) {
      const row = await rowOf(asBuffer(other));
      records.set(lockName(other), row ? decodeCheckedRecord(other, row) : null);
    }
    const previous = records.get(name);
    applyWrite(new DetachedKey(records, step.op.key, clockMs, step.revision), step.op);
    if (records.get(name) !== previous) revision = step.revision;
  }
  const record = records.get(name);
  return {
    before,
    after: record ? encodeRecord(key, { ...record, slot: slotOfKey(key) }, record.value) : undefined,
    revision,
  };
}
