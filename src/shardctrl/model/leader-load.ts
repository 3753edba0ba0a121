/** Counts preferred leaderships, so that they can be spread over nodes and over the workers of each. */
import type { NodeId } from '../../raft/index.ts';
import { nodeOfWorker } from '../../raft/transport/worker-id.ts';
import type { GroupMembers } from './shard-map.ts';

export class LeaderLoad {
  readonly #byWorker = new Map<NodeId, number>();
  readonly #byNode = new Map<NodeId, number>();

  constructor(shards: readonly Pick<GroupMembers, 'members'>[]) {
    for (const { members } of shards) if (members[0] !== undefined) this.add(members[0].node, 1);
  }

  add(id: NodeId, count: number): void {
    const node = nodeOfWorker(id);
    this.#byWorker.set(id, (this.#byWorker.get(id) ?? 0) + count);
    this.#byNode.set(node, (this.#byNode.get(node) ?? 0) + count);
  }

  /** The mean of the worker's count and its node's. */
  of(id: NodeId): number {
    return ((this.#byWorker.get(id) ?? 0) + (this.#byNode.get(nodeOfWorker(id)) ?? 0)) / 2;
  }

  /** True if moving one leadership within a group evens out the counts. Repeating such moves always ends. */
  improves(from: NodeId, to: NodeId): boolean {
    return this.of(to) + 1 < this.of(from);
  }
}
