/** The workers of one node. Shows nothing if it has only one. */

import { shardsOfWorker } from '../../api/telemetry/cluster-status.ts';
import type { NodeView } from '../../client/index.ts';
import { useCluster } from '../lib/session.ts';
import { Badge } from '../ui/indicators.tsx';
import { Table } from '../ui/table.tsx';

export function WorkerTable({ node: { id: node, workers = [] } }: { node: NodeView }) {
  const { cluster } = useCluster();
  if (workers.length < 2) return null;
  const rows = workers.map((worker) => ({ ...worker, ...shardsOfWorker(cluster, node, worker.worker) }));
  return (
    <Table<(typeof rows)[number]>
      rows={rows}
      rowKey={({ id }) => id}
      columns={[
        { title: 'Worker', cell: ({ id }) => id },
        { title: 'State', cell: ({ state }) => <Badge state={state} /> },
        { title: 'Peer address', cell: ({ peer }) => <code>{peer}</code> },
        { title: 'Shards', cell: ({ replicas }) => replicas.join(', ') || 'none' },
        { title: 'Leads', cell: ({ leads }) => leads.join(', ') || 'none' },
      ]}
    />
  );
}
