/**
 * Limits the number of active batches, in total and per node. A batch counts against every member of its source and
 * destination, since each of them writes or deletes the data. A split takes all of its nodes' capacity: its forks
 * cannot be throttled, and would lengthen the pause of any cutover next to them.
 */

import type { GroupId, NodeId } from '../../raft/index.ts';
import type { ShardMap } from '../model/shard-map.ts';

interface ConcurrencyLimits {
  readonly total: number;
  readonly perNode: number;
}

export interface Route {
  readonly from: GroupId;
  readonly to: GroupId;
  readonly split?: true;
}

export class ConcurrencyLimiter {
  readonly #members: ReadonlyMap<GroupId, readonly NodeId[]>;
  readonly #limits: ConcurrencyLimits;
  readonly #byNode = new Map<NodeId, number>();
  #total = 0;

  constructor(map: ShardMap, limits: ConcurrencyLimits) {
    this.#members = new Map(map.shards.map(({ id, members }) => [id, members.map(({ node }) => node)]));
    this.#limits = limits;
  }

  hasCapacity(route: Route): boolean {
    if (this.#total >= this.#limits.total) return false;
    return this.#nodesOf(route).every((node) => this.#loadWith(route, node) <= this.#limits.perNode);
  }

  add(route: Route): void {
    this.#total++;
    for (const node of this.#nodesOf(route)) this.#byNode.set(node, this.#loadWith(route, node));
  }

  #loadWith({ split }: Route, node: NodeId): number {
    return (this.#byNode.get(node) ?? 0) + (split ? this.#limits.perNode : 1);
  }

  #nodesOf({ from, to }: Route): readonly NodeId[] {
    return [...new Set([...(this.#members.get(from) ?? []), ...(this.#members.get(to) ?? [])])];
  }
}
