/** Derives the configuration of each worker from that of its node. */
import { withPortOffset } from '../../../raft/transport/address.ts';
import { workerIdOf } from '../../../raft/transport/worker-id.ts';
import type { NodeEntry } from '../../../shardctrl/index.ts';
import type { NodeConfig } from '../../config/config.ts';
import { openIdentity } from '../identity.ts';
import { workerDirectory } from './directories.ts';

/** The addresses and the directory. Only the first worker bootstraps or looks for the cluster; the others join through it. */
export function workerConfig(node: NodeConfig, worker: number): NodeConfig {
  if (worker === 1) return node;
  return {
    ...node,
    id: workerIdOf(node.id, worker),
    dataDir: workerDirectory(node.dataDir, worker),
    listen: { ...node.listen, peer: withPortOffset(node.listen.peer, worker - 1) },
    advertise: { ...node.advertise, peer: withPortOffset(node.advertise.peer, worker - 1) },
    bootstrap: null,
    join: [node.advertise.peer],
  };
}

/** Divides the limits that are set for the whole node. `Budget` divides the memory, and so the default of `inflightBytes`. */
export function withShareOfLimits(node: NodeConfig, worker: number, workers: number): NodeConfig {
  const { inflightBytes, valueBytes, watchers } = node.limits;
  const limits = {
    ...node.limits,
    inflightBytes: inflightBytes && Math.max(2 * valueBytes, Math.floor(inflightBytes / workers)),
    // The first workers get the remainder, so that the shares add up to the limit.
    watchers: Math.floor(watchers / workers) + Number(worker <= watchers % workers),
  };
  return { ...node, limits };
}

export const entryOf = ({ id, advertise, labels }: NodeConfig, incarnation: string): NodeEntry => ({
  id,
  http: advertise.http,
  peer: advertise.peer,
  labels,
  incarnation,
});

/**
 * Creates the identities of an initial member's other workers, which start only once the cluster exists. The first map
 * can then place replicas on them. If they joined later, a new cluster would begin by moving most of its replicas.
 */
export function createSiblings(node: NodeConfig, workers: number): NodeEntry[] {
  return Array.from({ length: workers - 1 }, (_, i) => {
    const sibling = workerConfig(node, i + 2);
    return entryOf(sibling, openIdentity(sibling.dataDir, sibling.id).incarnation);
  });
}
