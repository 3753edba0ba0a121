/** Distributes an uploaded page of backup records to the shards that own their slots. */

import { DecodeError } from '../../../raft/byte-reader.ts';
import { LEVEL_6, type Restore, type ShardMap, SLOT_COUNT, shardName } from '../../../shardctrl/index.ts';
import { decodeStoredItem, shiftExpiry, splitRecords } from '../../api/format/backup-page.ts';
import { idempotencyExpires } from '../../api/format/idempotency-codec.ts';
import { setRevision, stampOf } from '../../api/format/record-codec.ts';
import { MAX_DURATION_MS } from '../../api/limits/cluster-limits.ts';
import { type Failure, fail, upgradeRequired } from '../../api/result.ts';
import type { DiskSpaceGuard } from '../../cluster/capacity/disk-space-guard.ts';
import type { ShardClient } from '../../cluster/replica/shard-client.ts';
import type { Throttle } from '../../cluster/throttle/throttle.ts';
import { encodeCommand, IDEMPOTENCY_TTL_MS } from '../../storage/store/index.ts';

interface LoadOptions {
  readonly diskSpace: Pick<DiskSpaceGuard, 'acceptsWrites'>;
  readonly shardClient: ShardClient;
  readonly throttle: Throttle;
}

/**
 * Resolves to null once every record is committed. Modifies `page`.
 * @throws ShardUnavailable if a shard does not respond in time
 */
export async function loadPage(
  { diskSpace, shardClient, throttle }: LoadOptions,
  map: ShardMap,
  restore: Restore,
  page: Buffer,
  timeoutMs: number,
): Promise<Failure | null> {
  const parts = partition(page, map, restore);
  if (!Array.isArray(parts)) return parts;
  const job = throttle.start('restore');
  const outcomes = parts.map(async ({ id, slots, records }) => {
    if (!diskSpace.acceptsWrites(id)) return fail('unavailable', `${shardName(id)} is short of disk space`);
    const command = encodeCommand({ kind: 'page', move: restore.id, slots, records }, 0);
    await job.pace({ rows: records.length, bytes: command.length });
    const { kind } = await shardClient.page(id, [command], timeoutMs).finally(job.hold());
    return kind === 'ok' ? null : fail('conflict', `${shardName(id)} is no longer closed for this restore`);
  });
  return (await Promise.all(outcomes)).find((failure) => failure !== null) ?? null;
}

/** Validates the records, gives them their new revision and expiry time, and drops expired idempotency records. */
function partition(page: Buffer, { shards, level }: ShardMap, { revision, clockMs, shiftMs }: Restore) {
  const parts = shards.map(({ id, slots }) => ({ id, slots, records: [] as Buffer[] }));
  const partOfSlot = new Uint16Array(SLOT_COUNT);
  for (const [i, { slots }] of parts.entries()) for (const [first, last] of slots) partOfSlot.fill(i, first, last + 1);
  try {
    for (const record of splitRecords(page)) {
      const item = decodeStoredItem(record);
      const { kind, slot, key, row } = item;
      if (kind === 'key' && level < LEVEL_6 && stampOf(row) !== undefined) return upgradeRequired('a backup with logs');
      // A forged record must not live longer than one that a request creates.
      shiftExpiry(item, shiftMs, clockMs + (kind === 'key' ? MAX_DURATION_MS : IDEMPOTENCY_TTL_MS));
      if (kind === 'key') setRevision(key, row, revision);
      else if (idempotencyExpires(row) <= clockMs) continue;
      parts[partOfSlot[slot]!]!.records.push(record);
    }
  } catch (error) {
    if (error instanceof DecodeError) return fail('invalid_body', `the body ${error.message}`);
    throw error;
  }
  return parts.filter(({ records }) => records.length > 0);
}
