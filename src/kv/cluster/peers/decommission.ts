/**
 * Handles the removal of a node, on the removed node and on its peers. Both sides stay connected for a grace
 * period so that forwarded requests can complete.
 *
 * The removed node then rejects every request. It does not exit, because a supervisor would restart it, and it keeps
 * its files, because they may be the last copy of some data.
 */
import type { Clock, EventSink, NodeId, PeerAddress, ReplicaHost, Timer } from '../../../raft/index.ts';
import { isFirstWorker } from '../../../raft/transport/worker-id.ts';
import { CONTROLLER_GROUP, type NodeEntry, type ShardMap, shardName } from '../../../shardctrl/index.ts';
import { delay } from '../rpc/waiting.ts';
import type { FenceKind } from './fences.ts';
import { ANNOUNCE_INTERVAL_MS } from './removed-ids.ts';

const GRACE_PERIOD_MS = 2_000;
const DRAIN_POLL_MS = 20;

const WAY_BACK: Record<FenceKind, string> = {
  drained: 'a restart discards its data and joins the cluster again',
  removed: 'to reuse this machine, start a node with a new id and an empty data_dir',
  replaced: 'to reuse this machine, start a node with an empty data_dir',
};

/** Stops a node that was drained before its process started. Reopening it creates a new incarnation, which joins. */
export class DrainedWhileDownError extends Error {
  override readonly name = 'DrainedWhileDownError';
}

interface DecommissionOptions {
  readonly self: NodeId;
  readonly host: Pick<ReplicaHost, 'groups'>;
  readonly event: EventSink;
  readonly clock: Clock;
  readonly activeRequests: () => number;
  /** Called once after this node's removal, when its requests have completed or the grace period has ended. */
  readonly onDisconnect: (reason: string) => void;
  /** Called when a removed peer's grace period ends. */
  readonly onGraceEnded: () => void;
  /** Shows the former peers that this removed node is still running, so that the cluster's status can report it. */
  readonly announce: () => void;
  readonly failed: (error: unknown) => void;
}

export class Decommission {
  readonly #options: DecommissionOptions;
  readonly #removedPeers = new Map<NodeId, { readonly address: PeerAddress; readonly timer: Timer }>();
  #previousNodes: readonly NodeEntry[] = [];
  #reason: string | null = null;
  #disconnected = false;
  #announcement: Timer | null = null;

  constructor(options: DecommissionOptions) {
    this.#options = options;
  }

  /** The error message for requests to this node if it was removed, otherwise null. */
  get reason(): string | null {
    return this.#reason;
  }

  get disconnected(): boolean {
    return this.#disconnected;
  }

  /** Idempotent and irreversible. The caller saves the fence first. */
  markSelfRemoved(kind: FenceKind): void {
    if (this.#reason !== null) return;
    const { self, host, event, failed } = this.#options;
    const held = host.groups().map((group) => (group === CONTROLLER_GROUP ? 'the controller' : shardName(group)));
    const files =
      held.length === 0
        ? 'It holds no replica and can be stopped'
        : `Its replicas of ${held.join(', ')} stay on disk until its data_dir is deleted`;
    const how = kind === 'replaced' ? 'replaced in' : 'removed from';
    // Its node stops a further worker and deletes the files, so the operator has nothing to do.
    const isRoutine = kind === 'drained' && !isFirstWorker(self);
    const advice = isRoutine ? 'It was drained, and its node stops it' : `${files}; ${WAY_BACK[kind]}`;
    this.#reason = `${self} was ${how} this cluster and no longer serves requests. ${advice}`;
    event(isRoutine ? 'info' : 'warn', this.#reason, {});
    // A replaced node may still form a majority with other lost nodes, so its requests must not complete.
    this.#disconnect(this.#reason, kind === 'replaced' ? 0 : GRACE_PERIOD_MS).catch(failed);
    this.#scheduleAnnouncement();
  }

  #scheduleAnnouncement(): void {
    this.#announcement = this.#options.clock.after(ANNOUNCE_INTERVAL_MS, () => {
      this.#options.announce();
      this.#scheduleAnnouncement();
    });
  }

  async #disconnect(reason: string, graceMs: number): Promise<void> {
    const { clock, activeRequests, onDisconnect } = this.#options;
    const deadlineMs = clock.monotonicMs() + graceMs;
    while (activeRequests() > 0 && clock.monotonicMs() < deadlineMs) await delay(clock, DRAIN_POLL_MS);
    this.#disconnected = true;
    onDisconnect(reason);
  }

  /** Starts the grace period of each peer removed since the previous map. */
  trackRemovedPeers(map: ShardMap): void {
    const { clock, onGraceEnded } = this.#options;
    for (const { id, peer, incarnation } of this.#previousNodes) {
      if (!map.gone.includes(id)) continue;
      const timer = clock.after(GRACE_PERIOD_MS, () => {
        this.#removedPeers.delete(id);
        onGraceEnded();
      });
      this.#removedPeers.set(id, { address: { address: peer, incarnation }, timer });
    }
    this.#previousNodes = map.nodes;
  }

  isInGracePeriod(node: NodeId): boolean {
    return this.#removedPeers.has(node);
  }

  get peersInGracePeriod(): [NodeId, PeerAddress][] {
    return [...this.#removedPeers].map(([node, { address }]) => [node, address]);
  }

  close(): void {
    this.#announcement?.cancel();
    for (const { timer } of this.#removedPeers.values()) timer.cancel();
    this.#removedPeers.clear();
  }
}
