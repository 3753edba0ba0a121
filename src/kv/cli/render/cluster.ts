/** Renders the node table, snapshot transfers and warnings about reduced redundancy. */
import type { SnapshotTransferView } from '../../api/index.ts';
import { shardsOfWorker, workersText } from '../../api/telemetry/cluster-status.ts';
import type { ClusterView, NodeView } from '../../client/index.ts';
import type { Colors } from '../common/output.ts';
import { byteText, durationText, labelText, plural } from './format.ts';
import { numeric, renderTable } from './table.ts';

function nodeStateText(colors: Colors, state: string): string {
  return state === 'healthy' ? colors.green(state) : state === 'down' ? colors.red(state) : colors.yellow(state);
}

/** Without `view`, the replica and leader counts show as `-`. */
export function renderNodes(colors: Colors, nodes: readonly NodeView[], view: ClusterView | null): Promise<string> {
  const hasWorkers = nodes.some(({ workers = [] }) => workers.length > 1);
  const rows = nodes.map(({ id, state, workers = [], http, peer, labels, since }) => {
    const load = view === null ? null : replicasOn(id, view);
    const counts = load === null ? ['-', '-'] : [String(load.replicas.length), String(load.leads.length)];
    return [
      id,
      nodeStateText(colors, state),
      ...(hasWorkers ? [workersText(workers)] : []),
      ...counts,
      http,
      peer,
      labelText(labels),
      since,
    ];
  });
  const counts = [...(hasWorkers ? ['WORKERS'] : []), 'REPLICAS', 'LEADERS'].map(numeric);
  return renderTable(colors, ['NODE', 'STATE', ...counts, 'HTTP', 'PEER', 'LABELS', 'SINCE'], rows);
}

export function renderWorkers(colors: Colors, view: ClusterView): Promise<string> {
  const rows = view.nodes.flatMap((node) =>
    (node.workers ?? []).map(({ id, worker, state, peer, since }) => {
      const { replicas, leads } = shardsOfWorker(view, node.id, worker);
      return [id, nodeStateText(colors, state), replicas.join(',') || '-', leads.join(',') || '-', peer, since];
    }),
  );
  return renderTable(colors, ['WORKER', 'STATE', 'SHARDS', 'LEADS', 'PEER', 'SINCE'], rows);
}

interface NodeReplicas {
  /** Shard IDs. */
  readonly replicas: readonly string[];
  readonly leads: readonly string[];
  readonly controller: boolean;
}

export function replicasOn(node: string, { shards, controller }: ClusterView): NodeReplicas {
  const ids = (held: (shard: ClusterView['shards'][number]) => boolean) => shards.filter(held).map((shard) => shard.id);
  return {
    replicas: ids((shard) => shard.members.some((member) => member.node === node)),
    leads: ids((shard) => shard.leader === node),
    controller: controller.members.includes(node),
  };
}

/** Example: `3 replicas with 2000 keys (1.2 MiB)`. Omits the controller, and the data of shards without a leader. */
export function replicasText(node: string, view: ClusterView): string {
  const { replicas } = replicasOn(node, view);
  const hosted = view.shards.filter(({ id }) => replicas.includes(id));
  const total = (field: 'keys' | 'bytes'): number => hosted.reduce((sum, shard) => sum + (shard[field] ?? 0), 0);
  return `${plural(replicas.length, 'replica')} with ${plural(total('keys'), 'key')} (${byteText(total('bytes'))})`;
}

/** Describes a transfer as `s1 to n4: 1.0 GiB of 4.0 GiB, ETA 1m05s`. */
export const transferText = ({ group, to, bytes, total_bytes: total, eta_ms: etaMs }: SnapshotTransferView): string =>
  `${group} to ${to}: ${byteText(bytes)} of ${byteText(total)}${etaMs === null ? '' : `, ETA ${durationText(etaMs)}`}`;

/** Returns the snapshots in flight for any of the groups. */
export const transfersIn = (view: ClusterView, groups: readonly string[]): SnapshotTransferView[] =>
  (view.snapshot_transfers ?? []).filter(({ group }) => groups.includes(group));

export const withTransfers = (text: string, transfers: readonly SnapshotTransferView[]): string =>
  [text, ...transfers.map(transferText)].join('; ');

/** Returns null if no shard has exactly two replicas. */
export function twoReplicaWarning(
  shards: readonly { readonly id: string; readonly members: readonly unknown[] }[],
): string | null {
  const pairs = shards.filter(({ members }) => members.length === 2).map(({ id }) => id);
  if (pairs.length === 0) return null;
  return `${pairs.join(', ')} ${pairs.length === 1 ? 'has' : 'have'} only two replicas: writes stop if either is down`;
}
