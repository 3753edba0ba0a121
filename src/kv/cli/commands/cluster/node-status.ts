/** Loads and renders the nodes for `status` and `nodes list`. */
import type { ClusterView, QuorateClient, StatsView } from '../../../client/index.ts';
import { booleanOption } from '../../args/options.ts';
import type { Colors } from '../../common/output.ts';
import { renderNodes, renderWorkers } from '../../render/cluster.ts';
import { renderNodeStats } from '../../render/node-stats.ts';

/** A node waits up to 1 s for its peers. */
const STATS_TIMEOUT_MS = 2_000;

export interface NodeStatus {
  readonly view: ClusterView;
  /** Null if the request failed, which must not hide the status. */
  readonly stats: StatsView | null;
}

export async function loadNodeStatus(client: QuorateClient): Promise<NodeStatus> {
  const view = await client.admin.cluster();
  return { view, stats: await client.admin.stats({ windowSeconds: 1, timeoutMs: STATS_TIMEOUT_MS }).catch(() => null) };
}

export const WORKERS_OPTION = booleanOption('Also show each worker of the nodes');

export async function renderNodeStatus(
  colors: Colors,
  { view, stats }: NodeStatus,
  showsWorkers = false,
): Promise<string> {
  const parts = [
    renderNodes(colors, view.nodes, view),
    ...(showsWorkers ? [renderWorkers(colors, view)] : []),
    stats === null
      ? 'CPU, memory and disk latency are unavailable'
      : renderNodeStats(colors, view.nodes, stats, showsWorkers),
  ];
  return (await Promise.all(parts)).join('\n\n');
}
