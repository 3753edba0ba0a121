/** Handlers that start and cancel compactions on the nodes and collect their progress. */
import type { GroupId, NodeId } from '../../../raft/index.ts';
import { inSameNode } from '../../../raft/transport/worker-id.ts';
import { shardName } from '../../../shardctrl/index.ts';
import type { CompactionView, compactionRoutes } from '../../api/admin/compaction.ts';
import type { Handlers } from '../../api/admin/route.ts';
import { fail, ok, type Result } from '../../api/result.ts';
import { gather } from '../../cluster/rpc/gather.ts';
import { compactionMethod } from '../../maintenance/compaction/compactor.ts';
import { type AdminContext, noMap } from './admin-context.ts';

export function compactionHandlers(context: AdminContext): Handlers<typeof compactionRoutes> {
  const { maps, rpc } = context;
  const allNodes = (): NodeId[] => maps.map?.nodes.map(({ id }) => id) ?? [];

  async function ask(
    nodes: readonly NodeId[],
    request: { start: GroupId | 'all' | null; cancel?: true },
    timeoutMs: number,
  ): Promise<Result<CompactionView>> {
    if (maps.noMapError !== null) return { ok: false, error: maps.noMapError };
    // Leave time to report a node that does not respond.
    const { replies, missing } = await gather(rpc, nodes, compactionMethod, request, timeoutMs / 2);
    return ok({ nodes: [...replies.values()], unreachable: missing });
  }

  return {
    async compact({ node, shard }, timeoutMs) {
      if (maps.map === null) return noMap(context);
      const start = shard === undefined ? 'all' : maps.map.shards.find(({ id }) => shardName(id) === shard)?.id;
      if (start === undefined) return fail('not_found', `there is no shard ${shard}`);
      const nodes = start === 'all' ? allNodes() : maps.membersOf(start);
      if (node === undefined) return ask(nodes, { start }, timeoutMs);
      const workers = nodes.filter((id) => inSameNode(id, node));
      if (workers.length === 0) return fail('not_found', `there is no node ${node} in ${shard ?? 'the cluster'}`);
      return ask(workers, { start }, timeoutMs);
    },
    compaction: (_, timeoutMs) => ask(allNodes(), { start: null }, timeoutMs),
    cancelCompaction: (_, timeoutMs) => ask(allNodes(), { start: null, cancel: true }, timeoutMs),
  };
}
