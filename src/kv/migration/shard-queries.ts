/** Serves the shard requests that change no keys or slots: statistics, readiness, checkpoints and space reclamation. */
import type { GroupId, ReplicaHost } from '../../raft/index.js';
import type { LeaderResponse } from '../cluster/leader-call.js';
import { shardMethods } from '../replica/shard-methods.js';
import { kvMachineOf, readState } from '../replica/state-access.js';
import type { Rpc } from '../rpc/rpc.js';
import { propose } from '../rpc/waiting.js';
import { encodeCommand, type KvStateMachine } from '../store/index.js';
import type { LocalShards } from './local-shards.js';
import { SingleFlight } from './single-flight.js';

interface ShardQueryOptions {
  readonly rpc: Rpc;
  readonly host: ReplicaHost;
  readonly shards: LocalShards;
  readonly isInBackup: (shard: GroupId) => boolean;
  /** Must close the shard's open engine snapshots, which would pin the deleted data. */
  readonly beforeReclaim: (shard: GroupId) => void;
}

export function serveShardQueries(options: ShardQueryOptions): void {
  const { rpc, shards } = options;
  const reclaims = new SingleFlight<true>();
  rpc.serve(shardMethods.stats, ({ shard, slots }) => read(shards, shard, (machine) => machine.slotStats(slots)));
  rpc.serve(shardMethods.purged, ({ shard, slots }) => read(shards, shard, (machine) => machine.purged(slots)));
  rpc.serve(shardMethods.ready, async ({ shard, level = 0 }) =>
    (shards.leaderMachine(shard)?.level ?? 0) < level
      ? shards.redirect(shard)
      : read(shards, shard, () => true as const),
  );
  rpc.serve(shardMethods.mark, ({ shard, token }) => appendCheckpoint(shards, shard, token));
  rpc.serve(shardMethods.reclaim, ({ shard, run }) => reclaims.run(shard, run, () => reclaim(options, shard)));
}

/** Performs a linearizable read on the leader. */
async function read<T>(
  shards: LocalShards,
  shard: GroupId,
  select: (machine: KvStateMachine) => T,
): Promise<LeaderResponse<T>> {
  const replica = shards.leader(shard);
  if (replica === null || !(await shards.readBarrier(replica)) || !replica.isReadyLeader) return shards.redirect(shard);
  return { ok: true, value: select(kvMachineOf(replica)) };
}

/** Returns the checkpoint's log index. */
async function appendCheckpoint(shards: LocalShards, shard: GroupId, token: string): Promise<LeaderResponse<number>> {
  const replica = shards.leader(shard);
  if (replica === null) return shards.redirect(shard);
  // The format requires a timestamp, but a checkpoint does not advance the shard's clock.
  const outcome = await propose(replica, encodeCommand({ kind: 'mark', token }, kvMachineOf(replica).clockMs));
  return outcome.kind === 'applied' ? { ok: true, value: outcome.index } : shards.redirect(shard);
}

/** Compacts the local replica, leader or not, once it has applied and flushed the purge. */
async function reclaim(
  { host, shards, isInBackup, beforeReclaim }: ShardQueryOptions,
  shard: GroupId,
): Promise<LeaderResponse<true>> {
  const replica = host.get(shard);
  // A corrupt replica is left untouched for inspection.
  if (replica === undefined || replica.damage !== null) return { ok: true, value: true };
  if (!(await shards.readBarrier(replica))) return shards.redirect(shard);
  // A plan neither aborts a backup nor waits for it. Routine compaction frees the space later.
  if (isInBackup(shard)) return { ok: true, value: true };
  beforeReclaim(shard);
  const outcome = await readState(host, replica, async () => {
    await replica.settled();
    return replica.engine.reclaim(0);
  });
  return outcome === null || outcome === 'pinned' ? shards.redirect(shard) : { ok: true, value: true };
}
