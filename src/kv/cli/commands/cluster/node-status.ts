/** Loads and renders the nodes for `status` and `nodes list`. */
import type { ClusterView, QuorateClient, StatsView } from '../../../client/index.ts';
import type { Colors } from '../../common/output.ts';
import { renderNodes } from '../../render/cluster.ts';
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

export async function renderNodeStatus(colors: Colors, { view, stats }: NodeStatus): Promise<string> {
  const figures =
    stats === null ? 'CPU, memory and disk latency are unavailable' : await renderNodeStats(colors, view.nodes, stats);
  return `${await renderNodes(colors, view.nodes, view)}\n\n${figures}`;
}
