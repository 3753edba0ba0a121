/**
 * Responds to handshakes under the id of a removed node. See "Reusing an id" in docs/design/replacement.md.
 *
 * The rejected node acts on a single response, and this node's map may be outdated. A response therefore states only
 * what stays true forever: that one incarnation was drained, or that the id was removed permanently.
 */
import { type Admission, type Clock, type Identity, type NodeId, removalRejection } from '../../../raft/index.ts';
import { isFirstWorker } from '../../../raft/transport/worker-id.ts';
import { mayReuseId, reusableId } from '../../../shardctrl/index.ts';
import type { ShardMapCache } from '../map/shard-map-cache.ts';

/** How often a removed node that is still running contacts its former peers. */
export const ANNOUNCE_INTERVAL_MS = 2_000;
const RUNNING_TTL_MS = 2.5 * ANNOUNCE_INTERVAL_MS;

export class RemovedIds {
  readonly #clock: Clock;
  readonly #maps: ShardMapCache;
  /** The latest rejection of each removed node, in monotonic time. Holds only ids that a map has listed as removed. */
  readonly #rejections = new Map<NodeId, { readonly atMs: number; readonly incarnation: string }>();

  constructor(clock: Clock, maps: ShardMapCache) {
    this.#clock = clock;
    this.#maps = maps;
  }

  /** @param isInGracePeriod whether the removed incarnation may still use its connections */
  admit({ node, incarnation, clusterId }: Identity, isInGracePeriod: boolean): Admission {
    const { map } = this.#maps;
    if (map?.gone.includes(node) !== true) return null;
    if (mayReuseId(map, node, incarnation)) {
      // An initial member with an empty disk has bootstrapped a controller replica. This rejection makes it delete
      // that replica and then save the cluster id; see readmission.ts.
      return clusterId === null || isInGracePeriod ? removalRejection(node, { code: 'id_free' }) : null;
    }
    if (isInGracePeriod) return null;
    this.recordRejection({ node, incarnation });
    const drained = reusableId(map, node);
    const epoch = drained?.incarnation === incarnation ? drained.removedEpoch : undefined;
    return removalRejection(node, epoch === undefined ? { code: 'removed' } : { code: 'drained', epoch });
  }

  /** Notes that a process is running under the id. Does nothing unless the id belongs to a removed node. */
  recordRejection({ node, incarnation }: Pick<Identity, 'node' | 'incarnation'>): void {
    if (this.#maps.map?.gone.includes(node))
      this.#rejections.set(node, { atMs: this.#clock.monotonicMs(), incarnation });
  }

  /** Tells the operator what to do about a node that `running` has returned. */
  describeRunning(node: NodeId): string {
    const text = `${node} was removed but is still running: stop it`;
    const drained = reusableId(this.#maps.map, node);
    if (drained === undefined) return text;
    // Only the drained incarnation discards its data by itself. An earlier one counts as replaced, and keeps its files.
    const isEarlier = drained.incarnation !== this.#rejections.get(node)?.incarnation;
    return `${text}, or restart it${isEarlier ? ' on an empty data_dir' : ''} to join again`;
  }

  /** The removed nodes whose processes are still running. A node stops its other workers by itself. */
  running(): readonly NodeId[] {
    const sinceMs = this.#clock.monotonicMs() - RUNNING_TTL_MS;
    return (
      this.#maps.map?.gone.filter(
        (node) => isFirstWorker(node) && (this.#rejections.get(node)?.atMs ?? sinceMs) > sinceMs,
      ) ?? []
    );
  }
}
