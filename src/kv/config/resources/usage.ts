/** Tracks how much of its budget a node's replicas take, and leaves the rest to client connections. */
import type { EventSink, NodeId, ReplicaHost } from '../../../raft/index.ts';
import { hostedReplicas, type ShardMap } from '../../../shardctrl/index.ts';
import type { Budget } from './budget.ts';

interface UsageOptions {
  readonly self: NodeId;
  readonly budget: Budget;
  readonly host: Pick<ReplicaHost, 'size'>;
  readonly maps: { readonly map: ShardMap | null };
  /** Null without an HTTP listener. */
  readonly connections: { readonly open: number; setLimit(limit: number): void } | null;
  readonly event: EventSink;
}

export class Usage {
  readonly #options: UsageOptions;
  #replicas = 0;

  constructor(options: UsageOptions) {
    this.#options = options;
    this.update();
  }

  /** Call periodically, and for each new map so that descriptors are free before its replicas are created. */
  update(): void {
    const { self, budget, host, maps, connections, event } = this.#options;
    const replicas = Math.max(host.size, (maps.map && hostedReplicas(maps.map).get(self)) ?? 0);
    const shortage = replicas > this.#replicas ? budget.shortage(replicas) : null;
    if (shortage !== null) event('warn', `${self} is assigned ${replicas} replicas, but ${shortage}`, {});
    this.#replicas = replicas;
    connections?.setLimit(budget.connections(replicas));
  }

  /** Returns the use and the limit of each resource, for metrics. */
  read(): { resource: string; used: number; limit: number }[] {
    const { budget, connections } = this.#options;
    return [
      { resource: 'replicas', used: this.#replicas, limit: budget.replicas },
      { resource: 'connections', used: connections?.open ?? 0, limit: budget.connections(this.#replicas) },
    ];
  }
}
