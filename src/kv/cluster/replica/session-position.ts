/** Relates the state of a local replica to session tokens. See "Session reads" in docs/design/routing.md. */

import type { Replica } from '../../../raft/index.ts';
import type { LogPosition } from '../../../shardctrl/index.ts';
import { SessionVector } from '../../api/data/session-token.ts';
import { MAX_STALENESS_MS } from '../../api/limits/cluster-limits.ts';
import type { ShardMapCache } from '../map/shard-map-cache.ts';
import { kvMachineOf } from './state-access.ts';

/** True if the replica can serve a session read without its leader. A null `index` stands for any other read. */
export function hasReached(replica: Replica, index: number | null): boolean {
  if (index === null) return false;
  void replica.keepCurrent();
  if (replica.applied < index) return false;
  return replica.stalenessMs() <= MAX_STALENESS_MS;
}

/**
 * Encodes a vector without its retired shards, so that session tokens do not grow forever. The vector gets the current
 * epoch instead: a node with an older map, which may still route to those shards, then reads linearizably.
 */
export function encodePruned(vector: SessionVector, maps: ShardMapCache): string {
  for (const shard of vector.indexes.keys()) {
    if (maps.shard(shard) !== undefined || !maps.retired.includes(shard)) continue;
    vector.indexes.delete(shard);
    vector.epoch = Math.max(vector.epoch, maps.epoch);
  }
  return vector.encode();
}

/** Returns the encoded vector that covers the given positions. */
export function encodePositions(positions: readonly LogPosition[], maps: ShardMapCache): string {
  const vector = new SessionVector();
  for (const [shard, index] of positions) vector.raise(shard, index);
  return encodePruned(vector, maps);
}

/** Caches each replica's encoded position, which is the same for all responses between two apply rounds. */
const latest = new WeakMap<Replica, { readonly applied: number; readonly epoch: number; readonly encoded: string }>();

/** Returns the encoded vector that covers the replica's applied state. */
export function positionOf(replica: Replica, maps: ShardMapCache): string {
  const { applied } = replica;
  const cached = latest.get(replica);
  if (cached?.applied === applied && cached.epoch === maps.epoch) return cached.encoded;
  const encoded = encodePositions([[replica.group, applied], ...kvMachineOf(replica).handoffs], maps);
  latest.set(replica, { applied, epoch: maps.epoch, encoded });
  return encoded;
}
