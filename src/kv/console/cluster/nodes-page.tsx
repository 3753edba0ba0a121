/** The table of nodes, and the details of the selected one. */
import { workersText } from '../../api/telemetry/cluster-status.ts';
import type { NodeView } from '../../client/index.ts';
import type { Params } from '../lib/route.ts';
import { useCluster, useSession } from '../lib/session.ts';
import { ConfirmButton } from '../ui/dialog.tsx';
import { Badge, NodeLink, Time } from '../ui/indicators.tsx';
import { Card, Facts, Page } from '../ui/layout.tsx';
import { Empty, Loaded, Notice } from '../ui/states.tsx';
import { numeric, Table } from '../ui/table.tsx';
import { DiskUse, useStats } from './disk-use.tsx';
import { NodeResources } from './node-resources.tsx';
import type { Shard } from './replica.tsx';
import { ShardTable } from './shards-page.tsx';
import { WorkerTable } from './worker-table.tsx';

const MAX_SHORT_ROWS = 7;

const shardsOn = (id: string, shards: readonly Shard[]) =>
  shards.filter(({ members }) => members.some(({ node }) => node === id));

export function NodesPage({ params }: { params: Params }) {
  const { admin } = useSession();
  const { nodes, shards, rate_window_s } = useCluster().cluster;
  const stats = useStats();
  const selected = params.node ? nodes.find(({ id }) => id === params.node) : nodes[0];
  // Below two long tables, the details would be far from the list in which the user has selected the node.
  const isOnTop = params.node !== undefined && nodes.length > MAX_SHORT_ROWS;
  const detail = selected ? (
    <NodeDetail node={selected} isChosen={params.node !== undefined} />
  ) : (
    <Notice tone="info">{params.node} is not in this cluster.</Notice>
  );
  return (
    <Page title="Nodes" subtitle="Select a node to see its replicas.">
      {isOnTop && detail}
      <section class="card" aria-label="All nodes">
        <Table<NodeView>
          rows={nodes}
          rowKey={({ id }) => id}
          columns={[
            { title: 'Node', cell: ({ id }) => <NodeLink id={id} /> },
            { title: 'State', cell: ({ state }) => <Badge state={state} /> },
            nodes.some(({ workers = [] }) => workers.length > 1) && {
              title: 'Workers',
              cell: ({ workers = [] }) => workersText(workers),
            },
            { title: 'Address', cell: ({ http }) => <code>{http}</code> },
            { title: 'Disk', cell: ({ id }) => <DiskUse node={id} stats={stats.data} /> },
            numeric('Replicas', ({ id }) => shardsOn(id, shards).length),
            numeric('Leaders', ({ id }) => shards.filter(({ leader }) => leader === id).length),
            admin && { title: 'Actions', cell: (node) => <Drain node={node} /> },
          ]}
        />
      </section>
      <Card
        title="Resources"
        subtitle={`CPU (100% is one core) and disk latency (one fsync) are averages of the last ${rate_window_s} s.`}
      >
        <Loaded query={stats} what="the resource use">
          {(view) => <NodeResources stats={view} />}
        </Loaded>
      </Card>
      {!isOnTop && detail}
    </Page>
  );
}

function NodeDetail({ node, isChosen }: { node: NodeView; isChosen: boolean }) {
  const { shards, controller } = useCluster().cluster;
  const hosted = shardsOn(node.id, shards);
  const membership = controller.members.includes(node.id) ? 'member' : 'not a member';
  const facts = {
    Problems: node.problems?.map(({ detail }) => detail).join(', '),
    'Last change of state': <Time at={node.since} />,
    'Peer address': <code>{node.peer}</code>,
    'Certificate expires': node.certificate_expires && <Time at={node.certificate_expires} />,
    LevelDB: node.leveldb,
    Controller: controller.leader === node.id ? 'leader' : membership,
    Labels:
      Object.entries(node.labels)
        .map((label) => label.join('='))
        .join(', ') || 'none',
  };
  return (
    <Card title={`Node ${node.id}`} reveal={isChosen} actions={<Badge state={node.state} />}>
      <Facts facts={facts} />
      <WorkerTable node={node} />
      {hosted.length === 0 ? <Empty icon="shards" title="No replicas on this node" /> : <ShardTable shards={hosted} />}
    </Card>
  );
}

function Drain({ node: { id, state, draining } }: { node: NodeView }) {
  const { client } = useSession();
  const { refresh } = useCluster();
  if (draining) {
    return (
      <ConfirmButton
        key="cancel"
        label="Cancel drain"
        title={`Stop draining ${id}?`}
        action="Stop draining"
        whenObsolete={`${id} is no longer being drained: the drain was cancelled or has finished.`}
        onConfirm={() => client.admin.cancelDrain(id).then(refresh)}
      >
        <p>{id} stays in the cluster and takes replicas again.</p>
      </ConfirmButton>
    );
  }
  return (
    <ConfirmButton
      key="drain"
      variant="danger"
      label="Drain"
      title={`Drain and remove ${id}?`}
      action="Drain node"
      whenObsolete={`${id} is already being drained, or has left the cluster.`}
      disabled={state === 'draining'}
      onConfirm={() => client.admin.removeNode(id).then(refresh)}
    >
      <p>
        Its replicas move to other nodes. Then {id} is <b>removed</b> from the cluster. A restart needs no drain.
      </p>
    </ConfirmButton>
  );
}
