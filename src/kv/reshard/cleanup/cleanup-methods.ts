/** The RPCs by which nodes report on their unowned rows, and the queries built on them. */
import * as z from 'zod';
import type { GroupId } from '../../../raft/index.ts';
import { parseShardName, type SlotRanges, type UnownedRowHolders } from '../../../shardctrl/index.ts';
import { type CleanupView, replicaCleanup } from '../../api/admin/plans.ts';
import type { Components } from '../../cluster/components.ts';
import { slots } from '../../cluster/replica/shard-methods.ts';
import { gather } from '../../cluster/rpc/gather.ts';
import { defineMethod, Method } from '../../cluster/rpc/typed-rpc.ts';

const TIMEOUT_MS = 1_000;

export const cleanupMethods = {
  status: defineMethod(Method.CleanupStatus, z.null(), z.array(replicaCleanup)),
  /** Gives priority to deleting the slots' unowned rows. Returns the role of the replica if it has any. */
  expedite: defineMethod(
    Method.ExpediteCleanup,
    z.object({ shard: z.int(), slots }),
    z.enum(['none', 'followers', 'leader']),
  ),
};

type Peers = Components<'rpc' | 'maps' | 'isDown'>;

/** Implements `ShardPort.expediteCleanup`. */
export async function expediteCleanup(peers: Peers, shard: GroupId, slots: SlotRanges): Promise<UnownedRowHolders> {
  const { rpc, maps, isDown } = peers;
  const members = maps.membersOf(shard);
  const { replies, failed } = await gather(rpc, members, cleanupMethods.expedite, { shard, slots }, TIMEOUT_MS, isDown);
  const holders = [...replies.values()];
  if (holders.includes('leader')) return 'leader';
  return holders.includes('followers') || failed.length > 0 ? 'followers' : 'none';
}

/** Collects the unfinished cleanup of all nodes. Nodes that are down do not keep it from being done. */
export async function cleanupStatus({ rpc, maps, isDown }: Peers): Promise<CleanupView> {
  const nodes = maps.map?.nodes.map(({ id }) => id) ?? [];
  const { replies, failed, missing } = await gather(rpc, nodes, cleanupMethods.status, null, TIMEOUT_MS, isDown);
  const replicas = [...replies.values()].flat().sort((a, b) => parseShardName(a.shard)! - parseShardName(b.shard)!);
  const isRunning = failed.length > 0 || replicas.some(({ phase }) => phase !== 'retained');
  const state = isRunning ? 'running' : replicas.length > 0 ? 'retained' : 'done';
  return { state, replicas, unreachable: missing.sort() };
}
