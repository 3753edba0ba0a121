/** Converts state machine results to API outcomes. */
import type { GroupId } from '../../raft/index.js';
import { shardName } from '../../shardctrl/index.js';
import type { KvOutcome } from '../api/index.js';
import type { KvRecord, WriteResult } from '../store/index.js';

export const writeOutcome = (result: WriteResult, shard: GroupId): KvOutcome => ({
  shard: shardName(shard),
  ...result,
});

export function foundOutcome(record: KvRecord, expiresInMs: number | null, shard: GroupId): KvOutcome {
  const { value, contentType, revision, version } = record;
  return { kind: 'found', value, contentType, revision, version, expiresInMs, shard: shardName(shard) };
}
