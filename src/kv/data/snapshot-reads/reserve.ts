/** Reserves keys on their leaders for a writer that keeps losing to others. See docs/design/redis.md. */
import { slotOfKey } from '../../../shardctrl/index.ts';
import type { KeyReservation, RequestContext, ReserveRequest } from '../../api/index.ts';
import { MAX_RESERVATION_MS } from '../../cluster/executor/held-writes.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { lockName } from '../../storage/store/index.ts';
import { snapshotMethods } from './snapshot-methods.ts';
import type { SnapshotOptions } from './snapshot-service.ts';

/** Never fails: a leader that does not respond in time is passed over, and the write may then conflict again. */
export async function reserve(
  { clock, rpc, maps, leaders }: SnapshotOptions,
  { keys, idempotencyKey: reader, durationMs, isOnAllShards }: ReserveRequest,
  context: RequestContext,
): Promise<KeyReservation> {
  const deadline = new Deadline(clock, Math.min(context.timeoutMs / 2, MAX_RESERVATION_MS), context.isCancelled);
  const shards = [...new Set(keys.map((key) => maps.ownerOf(slotOfKey(key))))];
  // A transaction can be delayed only by its coordinator, which may be the leader of any shard.
  const homes = isOnAllShards ? (maps.map?.shards.map(({ id }) => id) ?? []) : shards;
  // Every writer queues on the nodes in the same order, so no two wait for each other.
  const nodes = [...new Set(homes.flatMap((shard) => leaders.leaderOf(shard) ?? []))].sort();
  const request = { kind: 'reserve', reader, names: keys.map(lockName), shards, durationMs } as const;
  let hasWaited = false;
  for (const node of nodes) {
    if (deadline.isExpired()) break;
    const result = await rpc.request(node, snapshotMethods.reserve, request, deadline.limit(MAX_RESERVATION_MS));
    hasWaited ||= result.kind === 'reply' && result.value;
  }
  const release = (): void => {
    for (const node of nodes) void rpc.request(node, snapshotMethods.release, { kind: 'release', reader }, durationMs);
  };
  return { hasWaited, release };
}
