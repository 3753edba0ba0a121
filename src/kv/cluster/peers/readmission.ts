/**
 * Prepares this node for readmission once it finds its id registered with another incarnation.
 *
 * An initial member with an empty disk bootstraps a controller replica under its old replica id. It must delete that
 * replica before it saves the cluster id: the saved id prevents another bootstrap, and lets the cluster admit the node.
 */
import type { Clock, NodeId, ReplicaHost } from '../../../raft/index.ts';
import { nodeOfWorker } from '../../../raft/transport/worker-id.ts';
import { CONTROLLER_GROUP, incarnationOf, type NodeEntry } from '../../../shardctrl/index.ts';
import type { ShardMapCache } from '../map/shard-map-cache.ts';
import { delay } from '../rpc/waiting.ts';

const RETRY_MS = 20;

interface ReadmissionOptions {
  readonly self: NodeEntry;
  readonly clock: Clock;
  readonly host: Pick<ReplicaHost, 'has' | 'remove'>;
  readonly maps: ShardMapCache;
  readonly hasClusterId: () => boolean;
  readonly saveClusterId: (clusterId: string) => void;
  readonly announce: () => void;
  readonly fatal: (error: Error) => void;
}

/** Holds for either value of the setting, which only the controller's members can read. */
export const replaceHint = (node: NodeId): string =>
  `if ${node} has lost its data, it is replaced automatically; with auto-replace off, or if ${node} was still running ` +
  `when the new node started, run 'quorate nodes replace ${nodeOfWorker(node)}'; if the id is a mistake, give the new node another`;

export class Readmission {
  readonly #options: ReadmissionOptions;
  #started = false;
  #isIdFree = false;
  #closed = false;

  constructor(options: ReadmissionOptions) {
    this.#options = options;
  }

  /** Why the cluster rejects this node, or null. */
  get reason(): string | null {
    const { self, maps } = this.#options;
    if (!this.#started || this.#isIdFree || incarnationOf(maps.map, self.id) === self.incarnation) return null;
    return `the cluster expects another incarnation of ${self.id}; ${replaceHint(self.id)}`;
  }

  /**
   * Idempotent. A node that already has a cluster id keeps its replicas, since the peer's map may be outdated.
   * @param isIdFree true if the other incarnation was drained, so that this node joins without a replacement
   */
  start(clusterId: string, isIdFree = false): void {
    this.#isIdFree = isIdFree;
    if (this.#started) return;
    this.#started = true;
    if (!this.#options.hasClusterId()) this.#adopt(clusterId).catch(this.#options.fatal);
  }

  async #adopt(clusterId: string): Promise<void> {
    const { host, clock, saveClusterId, announce } = this.#options;
    // `remove` does nothing while the replica is still being created.
    while (host.has(CONTROLLER_GROUP) && !this.#closed) {
      await host.remove(CONTROLLER_GROUP);
      await delay(clock, RETRY_MS);
    }
    if (this.#closed) return;
    saveClusterId(clusterId);
    // Only a handshake with the cluster id counts as a claim, and the rejected links wait before their next one.
    announce();
  }

  close(): void {
    this.#closed = true;
  }
}
