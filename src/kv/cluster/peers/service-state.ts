/** Decides whether clients should use another node than this one. See docs/design/node.md, "Leaving service". */
import type { NodeId } from '../../../raft/index.ts';
import { hasAnyReplica } from '../../../shardctrl/index.ts';
import type { OutOfService } from '../../api/admin/cluster.ts';
import type { ShardMapCache } from '../map/shard-map-cache.ts';
import type { NodeLiveness } from './node-liveness.ts';

interface ServiceStateOptions {
  readonly self: NodeId;
  readonly maps: ShardMapCache;
  readonly outages: { readonly isIsolated: boolean };
  readonly liveness: NodeLiveness;
  readonly isRemoved: () => boolean;
}

export class ServiceState {
  /** Set when the shutdown begins, which is after any repair that has delayed it. */
  isStopping = false;
  /** True if the node listens for clients and has not sent them away. The controller removes a drained node only after that. */
  servesClients = false;
  readonly #options: ServiceStateOptions;

  constructor(options: ServiceStateOptions) {
    this.#options = options;
  }

  /** True if no node remains that clients could move to. */
  get isClusterStopping(): boolean {
    const { maps, liveness } = this.#options;
    return this.isStopping && (maps.map?.nodes ?? []).every(({ id }) => liveness.isStopping(id) || liveness.isDown(id));
  }

  /** Null while the node is in service. */
  get reason(): OutOfService | null {
    const { self, maps, outages, isRemoved } = this.#options;
    if (isRemoved()) return 'removed';
    if (outages.isIsolated) return 'isolated';
    if (this.isStopping) return 'stopping';
    // Moving the replicas can take hours, during which an unready pod would block every eviction.
    return maps.map?.draining.includes(self) && !hasAnyReplica(maps.map, self) ? 'drained' : null;
  }
}
