/**
 * Keeps out the nodes whose build is too old. A handshake does not name the build, so only a node's first heartbeat
 * shows that. See "Nodes that are too old" in docs/design/upgrades.md.
 */
import type { Admission, Clock, EventSink, NodeId } from '../../../raft/index.ts';
import { incarnationOf, targetLevel } from '../../../shardctrl/index.ts';
import type { NodeLevels } from '../map/node-levels.ts';
import type { ShardMapCache } from '../map/shard-map-cache.ts';
import type { Heartbeat } from './node-liveness.ts';

/** Long enough for the node to dial again and read the advice. Afterwards it can show that it has been upgraded. */
const REJECT_MS = 2_000;

/** Release 0.3.0 has level 1, and each minor release since has added one. */
const releaseOfLevel = (level: number): string => `0.${level + 2}.0`;

interface OutdatedPeersOptions {
  readonly clock: Clock;
  readonly maps: ShardMapCache;
  readonly levels: NodeLevels;
  readonly event: EventSink;
}

export class OutdatedPeers {
  readonly #options: OutdatedPeersOptions;
  readonly #peers: () => ReadonlyMap<NodeId, unknown>;
  /** The peers whose last heartbeat was from an outdated build, and other such nodes while they are rejected. */
  readonly #nodes = new Map<NodeId, { readonly advice: string; readonly rejectUntilMs: number }>();

  constructor(options: OutdatedPeersOptions, peers: () => ReadonlyMap<NodeId, unknown>) {
    this.#options = options;
    this.#peers = peers;
  }

  has(node: NodeId): boolean {
    return this.#nodes.has(node);
  }

  /** What the operator must do if too few nodes are left for a majority with this one, otherwise null. */
  get reason(): string | null {
    const outdated = [...this.#nodes].filter(([node]) => this.#peers().has(node));
    return outdated.length > 0 && 2 * outdated.length > this.#peers().size ? outdated[0]![1].advice : null;
  }

  /** Returns true if the sender is or was outdated, so that the connections to it must be closed or opened. */
  observe(heartbeat: Heartbeat): boolean {
    const { id } = heartbeat.node;
    const advice = this.#adviceFor(heartbeat);
    if (advice === null) return this.#nodes.delete(id);
    if (!this.has(id)) this.#options.event('warn', advice, { peer: id });
    for (const node of this.#nodes.keys())
      if (this.admit(node) === null && !this.#peers().has(node)) this.#nodes.delete(node);
    this.#nodes.set(id, { advice, rejectUntilMs: this.#options.clock.monotonicMs() + REJECT_MS });
    return true;
  }

  /** Every release logs the detail of `unknown_version`, changes nothing, and dials again. */
  admit(node: NodeId): Admission {
    const known = this.#nodes.get(node);
    if (known === undefined || this.#options.clock.monotonicMs() >= known.rejectUntilMs) return null;
    return { name: 'unknown_version', detail: known.advice };
  }

  #adviceFor({ node: { id }, supportedLevel }: Heartbeat): string | null {
    const { maps, levels } = this.#options;
    const level = targetLevel(maps.map);
    const isUnsupported = supportedLevel < levels.lowestServed;
    // A member can lack the level if it was downgraded before it got its first map. The controller rejects other nodes.
    if (supportedLevel < level && (isUnsupported || incarnationOf(maps.map, id) !== undefined))
      return `${id} does not support feature level ${level} and is disconnected; upgrade it`;
    if (!isUnsupported) return null;
    const [own, next, tooNew] = [0, 1, 2].map((ahead) => releaseOfLevel(supportedLevel + ahead));
    return (
      `${id} runs release ${own}, which cannot be in one cluster with ${tooNew} or newer; ` +
      `first upgrade every node to ${next}, or stop all nodes and start them with the new release`
    );
  }
}
