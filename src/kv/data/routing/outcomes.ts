/** Converts state machine results to API outcomes. */
import type { GroupId } from '../../../raft/index.ts';
import { shardName } from '../../../shardctrl/index.ts';
import type { ApiError, KvOutcome, TxnOutcome } from '../../api/index.ts';
import type { Committed, KvRecord, WriteResult } from '../../storage/store/index.ts';
import type { RoutedRequest } from './operation.ts';

export function writeOutcome(result: WriteResult, id: GroupId): KvOutcome {
  const shard = shardName(id);
  if (result.kind !== 'stored') return { shard, ...result };
  // By far the most frequent result, and a spread takes many times as long.
  return { shard, kind: 'stored', created: result.created, revision: result.revision, version: result.version };
}

export function foundOutcome(
  record: KvRecord,
  expiresInMs: number | null,
  expiresAtMs: number | undefined,
  shard: GroupId,
): KvOutcome {
  const { value, contentType, revision, version, lease, omittedBytes } = record;
  return {
    kind: 'found',
    value,
    contentType,
    revision,
    version,
    expiresInMs,
    expiresAtMs,
    lease,
    omittedBytes,
    shard: shardName(shard),
  };
}

export function txnOutcome({ succeeded, results }: Committed): TxnOutcome {
  const decoded = results.map((result): KvOutcome => {
    if (result.kind !== 'found') return result;
    const { base64, ...record } = result;
    return { ...record, value: Buffer.from(base64, 'base64') };
  });
  return { kind: 'transacted', succeeded, results: decoded };
}

/** Adds the counter's key to `out_of_range`. */
export function withCounter(error: ApiError, request: RoutedRequest): ApiError {
  const { code, operation } = error;
  if (code !== 'out_of_range') return error;
  // A leader of release 0.7.0 does not name the operation.
  const increment = request.kind === 'txn' ? operation && request.part[operation.branch][operation.index] : request;
  return increment === undefined ? error : { ...error, key: Buffer.from(increment.key) };
}
