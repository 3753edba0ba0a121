/** Shows every replica by node and shard, with its role and lag. Many shards wrap into several blocks. */
import { Replica, type Shard } from '../cluster/replica.js';
import { href } from '../lib/route.js';
import { useCluster } from '../lib/session.js';
import { NodeLink } from '../ui/indicators.js';
import { Card, Scrollable } from '../ui/layout.js';

const MAX_BLOCK_SHARDS = 22;

export function ReplicaMatrix() {
  const { shards } = useCluster().cluster;
  const blocks = Math.ceil(shards.length / MAX_BLOCK_SHARDS);
  const width = Math.ceil(shards.length / blocks);
  return (
    <Card
      title="Replicas"
      subtitle="A crown marks the leader. A number is a follower’s lag, in log entries."
      actions={<a href={href('shards')}>All shards</a>}
    >
      <Scrollable>
        {Array.from({ length: blocks }, (_, i) => (
          <Block key={i} width={width} shards={shards.slice(i * width, (i + 1) * width)} />
        ))}
      </Scrollable>
    </Card>
  );
}

function Block({ shards, width }: { shards: readonly Shard[]; width: number }) {
  const { nodes } = useCluster().cluster;
  const nameWidth = `${Math.max(...nodes.map(({ id }) => id.length)) + 2}ch`;
  return (
    <table class="matrix" style={{ '--columns': width, '--name': nameWidth }}>
      <thead>
        <tr>
          <td />
          {shards.map(({ id, state }) => (
            <th key={id} scope="col" data-state={state}>
              {id}
            </th>
          ))}
          {shards.length < width && <td colSpan={width - shards.length} />}
        </tr>
      </thead>
      <tbody>
        {nodes.map((node) => (
          <tr key={node.id}>
            <th scope="row">
              <NodeLink id={node.id} />
            </th>
            {shards.map(({ id, members }) => {
              const member = members.find((candidate) => candidate.node === node.id);
              return <td key={id}>{member && <Replica member={member} />}</td>;
            })}
          </tr>
        ))}
      </tbody>
    </table>
  );
}
