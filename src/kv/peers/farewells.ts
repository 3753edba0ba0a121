/**
 * Nodes that have just left the cluster. What they have passed on is answered yet: whoever asked them could do nothing about it. So they stay
 * connected, and are let in, for a moment.
 */
import type { Clock, NodeId, PeerAddress, Timer } from '../../raft/index.js';
import type { NodeEntry, ShardMap } from '../../shardctrl/index.js';

/** How long a node that leaves may take to finish what it is at. */
export const FAREWELL_MS = 2_000;

interface Leaving {
  readonly address: PeerAddress;
  readonly over: Timer;
}

export class Farewells {
  readonly #clock: Clock;
  readonly #changed: () => void;
  readonly #leaving = new Map<NodeId, Leaving>();
  #known: readonly NodeEntry[] = [];

  /** `changed`: one of them has had its time. */
  constructor(clock: Clock, changed: () => void) {
    this.#clock = clock;
    this.#changed = changed;
  }

  /** Each new map. Who had left before the first of them has no business here. */
  learn(map: ShardMap): void {
    for (const { id, peer, incarnation } of this.#known) if (map.gone.includes(id)) this.#begin(id, peer, incarnation);
    this.#known = map.nodes;
  }

  #begin(node: NodeId, address: string, incarnation: string | null): void {
    const over = this.#clock.after(FAREWELL_MS, () => {
      this.#leaving.delete(node);
      this.#changed();
    });
    this.#leaving.set(node, { address: { address, incarnation }, over });
  }

  includes(node: NodeId): boolean {
    return this.#leaving.has(node);
  }

  /** Where they are. */
  get peers(): [NodeId, PeerAddress][] {
    return [...this.#leaving].map(([node, { address }]) => [node, address]);
  }

  close(): void {
    for (const { over } of this.#leaving.values()) over.cancel();
    this.#leaving.clear();
  }
}
