/** Serves the shard requests that change no keys or slots: statistics, readiness and checkpoints. */
import type { GroupId } from '../../../raft/index.ts';
import type { LeaderResponse } from '../../cluster/map/leader-call.ts';
import { shardMethods } from '../../cluster/replica/shard-methods.ts';
import { kvMachineOf } from '../../cluster/replica/state-access.ts';
import type { Rpc } from '../../cluster/rpc/rpc.ts';
import { propose } from '../../cluster/rpc/waiting.ts';
import { encodeCommand, type KvStateMachine } from '../../storage/store/index.ts';
import type { LocalShards } from './local-shards.ts';

export function serveShardQueries(rpc: Rpc, shards: LocalShards): void {
  rpc.serve(shardMethods.stats, ({ shard, slots }) => read(shards, shard, (machine) => machine.slotStats(slots)));
  rpc.serve(shardMethods.purged, ({ shard, slots }) => read(shards, shard, (machine) => machine.purged(slots)));
  rpc.serve(shardMethods.ready, async ({ shard, level = 0 }) =>
    (shards.leaderMachine(shard)?.level ?? 0) < level
      ? shards.redirect(shard)
      : read(shards, shard, () => true as const),
  );
  rpc.serve(shardMethods.readOnly, ({ shard, epoch }) =>
    read(shards, shard, (machine) => (machine.readOnly.epoch >= epoch ? machine.servedSlots() : [])),
  );
  rpc.serve(shardMethods.mark, ({ shard, token: checkpointId }) => appendCheckpoint(shards, shard, checkpointId));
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
async function appendCheckpoint(
  shards: LocalShards,
  shard: GroupId,
  checkpointId: string,
): Promise<LeaderResponse<number>> {
  const replica = shards.leader(shard);
  if (replica === null) return shards.redirect(shard);
  // The format requires a timestamp, but a checkpoint does not advance the shard's clock.
  const outcome = await propose(replica, encodeCommand({ kind: 'mark', checkpointId }, kvMachineOf(replica).clockMs));
  return outcome.kind === 'applied' ? { ok: true, value: outcome.index } : shards.redirect(shard);
}
