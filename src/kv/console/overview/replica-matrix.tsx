/** Shows every replica by node and shard, with its role and lag. Many shards wrap into several blocks. */
import { Replica, type Shard } from '../cluster/replica.tsx';
import { href } from '../lib/route.ts';
import { useCluster } from '../lib/session.ts';
import { NodeLink } from '../ui/indicators.tsx';
import { Card, Scrollable } from '../ui/layout.tsx';

const MAX_BLOCK_SHARDS = 22;
/** With more nodes, most cells of a matrix are empty, so each node gets a list of its replicas instead. */
const MAX_MATRIX_NODES = 7;

export function ReplicaMatrix() {
  const { nodes, shards } = useCluster().cluster;
  const isMatrix = nodes.length <= MAX_MATRIX_NODES;
  const blocks = Math.ceil(shards.length / MAX_BLOCK_SHARDS);
  const width = Math.ceil(shards.length / blocks);
  return (
    <Card
      title="Replicas"
      subtitle={`A crown marks the leader.${isMatrix ? ' A number is a follower’s lag, in log entries.' : ''}`}
      actions={<a href={href('shards')}>All shards</a>}
    >
      {isMatrix ? (
        <Scrollable>
          {Array.from({ length: blocks }, (_, i) => (
            <Block key={i} width={width} shards={shards.slice(i * width, (i + 1) * width)} />
          ))}
        </Scrollable>
      ) : (
        <ul class="node-grid">
          {nodes.map(({ id }) => (
            <li key={id}>
              <NodeLink id={id} />
              <div>
                {shards.flatMap((shard) =>
                  shard.members.map(
                    (member) => member.node === id && <Replica key={shard.id} member={member} name={shard.id} />,
                  ),
                )}
              </div>
            </li>
          ))}
        </ul>
      )}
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
