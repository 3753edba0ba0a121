/** The RPCs by which nodes report on their unowned rows, and the queries built on them. */
import * as z from 'zod';
import type { GroupId, NodeId } from '../../../raft/index.js';
import { parseShardName, type SlotRanges, type UnownedRowHolders } from '../../../shardctrl/index.js';
import { type CleanupView, replicaCleanup } from '../../api/admin/plans.js';
import type { Components } from '../../cluster/replica/components.js';
import { slots } from '../../cluster/replica/shard-methods.js';
import { defineMethod, Method, type RpcMethod } from '../../cluster/rpc/typed-rpc.js';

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
  const { replies, silent } = await gather(peers, peers.maps.membersOf(shard), cleanupMethods.expedite, {
    shard,
    slots,
  });
  if (replies.includes('leader')) return 'leader';
  return replies.includes('followers') || silent.length > 0 ? 'followers' : 'none';
}

/** Collects the unfinished cleanup of all nodes. Nodes that are down do not keep it from being done. */
export async function cleanupStatus(peers: Peers): Promise<CleanupView> {
  const nodes = peers.maps.map?.nodes.map(({ id }) => id) ?? [];
  const { replies, silent, down } = await gather(peers, nodes, cleanupMethods.status, null);
  const replicas = replies.flat().sort((a, b) => parseShardName(a.shard)! - parseShardName(b.shard)!);
  const isRunning = silent.length > 0 || replicas.some(({ phase }) => phase !== 'retained');
  const state = isRunning ? 'running' : replicas.length > 0 ? 'retained' : 'done';
  return { state, replicas, unreachable: [...down, ...silent].sort() };
}

/** `silent` are the nodes that did not respond although they are not known to be down. */
async function gather<Request, Response>(
  { rpc, isDown }: Peers,
  nodes: readonly NodeId[],
  method: RpcMethod<Request, Response>,
  request: Request,
): Promise<{ replies: Response[]; silent: NodeId[]; down: NodeId[] }> {
  const down = nodes.filter(isDown);
  const up = nodes.filter((node) => !down.includes(node));
  const results = await Promise.all(up.map((node) => rpc.request(node, method, request, TIMEOUT_MS)));
  const replies = results.flatMap((result) => (result.kind === 'reply' ? [result.value] : []));
  return { replies, silent: up.filter((_, i) => results[i]!.kind !== 'reply'), down };
}
