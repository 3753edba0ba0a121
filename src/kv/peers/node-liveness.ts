/**
 * Nodes tell each other every second who they are, what time they have, which map they know and who leads the controller.
 * From this come node states, the cluster's clock, hints, and what the first entry of a new cluster says of its nodes.
 */

import * as z from 'zod';
import type { Clock, NodeId, Timer } from '../../raft/index.js';
import type { NodeEntry } from '../../shardctrl/index.js';
import type { ClusterClock } from '../cluster/cluster-clock.js';
import type { Rpc } from '../rpc/rpc.js';
import { defineMethod, Method } from '../rpc/typed-rpc.js';
import type { Introduced } from './address-book.js';

const EVERY_MS = 1_000;
const SUSPECT_AFTER_MS = 3_000;
const DOWN_AFTER_MS = 10_000;
/** The most that one round adds to how long a node has been down: what passed beyond that, this process was not there to see. */
const WATCHED_MAX_MS = 2 * EVERY_MS;

export interface Hello {
  readonly node: NodeEntry;
  readonly wall_ms: number;
  readonly clusterId: string | null;
  readonly epoch: number;
  readonly controllerLeader: NodeId | null;
  /** The controller's members by the sender's map: for who has none, or an older one. */
  readonly controllers: readonly Introduced[];
  /** The sender wants to become a part of the cluster. */
  readonly joins: boolean;
  /** With whom the sender has begun the controller, or would; none: it founds nothing. null: it is of a version that does not tell. */
  readonly founders: readonly NodeId[] | null;
  /** When the sender's process began, by its own clock; 0: it is of a version that does not tell. */
  readonly began_ms: number;
  /** Who has answered the sender lately; it passes questions on to them. None: it may be of a version that does neither. */
  readonly reaches: readonly NodeId[];
  /** The sender's disk is: shards take no more data for which a majority says so. */
  readonly nearlyFull: boolean;
}

/** What it reaches the service knows itself. */
export type OwnWord = Omit<Hello, 'reaches'>;

const helloSchema: z.ZodType<Hello> = z.object({
  node: z.object({
    id: z.string(),
    http: z.string(),
    peer: z.string(),
    labels: z.record(z.string(), z.string()),
    incarnation: z.string(),
  }),
  wall_ms: z.number(),
  clusterId: z.string().nullable(),
  epoch: z.number(),
  controllerLeader: z.string().nullable(),
  controllers: z
    .array(z.object({ id: z.string(), peer: z.string() }))
    .max(100)
    .default([]),
  joins: z.boolean().default(false),
  founders: z.array(z.string()).max(100).nullable().default(null),
  began_ms: z.number().default(0),
  reaches: z.array(z.string()).default([]),
  nearlyFull: z.boolean().default(false),
});

const NOBODY: readonly NodeId[] = [];

export type NodeState = 'healthy' | 'suspect' | 'down';

interface Heard {
  readonly hello: Hello;
  readonly heardMs: number;
  /** Since when the node has been in its present state, on this node's wall clock. */
  readonly healthySinceMs: number;
  /** The same, on the monotonic clock. */
  readonly healthyFromMs: number;
}

const heartbeatMethod = defineMethod(Method.Hello, helloSchema, helloSchema);

export interface HelloOptions {
  readonly clock: Clock;
  readonly clusterClock: ClusterClock;
  readonly rpc: Rpc;
  readonly own: () => OwnWord;
  readonly peers: () => readonly NodeId[];
  readonly heard: (hello: Hello) => void;
  /** Somebody who is no peer of this node. */
  readonly stranger: (hello: Hello) => void;
  readonly failed: (error: unknown) => void;
}

export class NodeLiveness {
  readonly #options: HelloOptions;
  readonly #heard = new Map<NodeId, Heard>();
  /** When each has answered last, on the monotonic clock. */
  readonly #answeredMs = new Map<NodeId, number>();
  /** Questions under way. */
  readonly #asked = new Map<NodeId, number>();
  readonly #startedMs: number;
  /** On the monotonic clock. */
  readonly #begunMs: number;
  #watchedMs: number;
  /** How long the nodes that are down have been so while this one watched. */
  #downMs = new Map<NodeId, number>();
  #timer: Timer | null = null;
  #closed = false;

  constructor(options: HelloOptions) {
    this.#options = options;
    this.#startedMs = options.clock.wallMs();
    this.#begunMs = options.clock.monotonicMs();
    this.#watchedMs = this.#begunMs;
    options.rpc.serve(heartbeatMethod, (hello, from) => {
      this.#take(from, hello, null);
      return this.#own();
    });
    this.#round();
  }

  #round(): void {
    if (this.#closed) return;
    this.#watch();
    this.#options.clusterClock.detectJump();
    for (const peer of this.#options.peers()) this.sayTo(peer);
    this.#timer = this.#options.clock.after(EVERY_MS, () => this.#round());
  }

  #watch(): void {
    const nowMs = this.#options.clock.monotonicMs();
    const passedMs = Math.min(nowMs - this.#watchedMs, WATCHED_MAX_MS);
    this.#watchedMs = nowMs;
    const down = this.#options.peers().filter((peer) => this.state(peer) === 'down');
    const before = this.#downMs;
    this.#downMs = new Map(down.map((peer) => [peer, before.has(peer) ? before.get(peer)! + passedMs : 0]));
  }

  sayTo(peer: NodeId): void {
    const { clock, rpc, failed } = this.#options;
    const askedMs = clock.monotonicMs();
    this.#asked.set(peer, (this.#asked.get(peer) ?? 0) + 1);
    rpc.request(peer, heartbeatMethod, this.#own(), EVERY_MS).then((called) => {
      this.#asked.set(peer, this.#asked.get(peer)! - 1);
      if (called.kind !== 'reply') return;
      this.#answeredMs.set(peer, clock.monotonicMs());
      this.#take(peer, called.value, clock.monotonicMs() - askedMs);
    }, failed);
  }

  #own(): Hello {
    return { ...this.#options.own(), reaches: [...this.#answeredMs.keys()].filter((node) => this.#reaches(node)) };
  }

  /** `roundTrip_ms` null: it was not asked for, so nothing tells how long it was under way. */
  #take(from: NodeId, hello: Hello, roundTripMs: number | null): void {
    if (this.#closed || hello.node.id !== from) return;
    // A stranger's clock and word count for nothing.
    if (!this.#options.peers().includes(from)) return this.#options.stranger(hello);
    const { clock, clusterClock, heard } = this.#options;
    const before = this.#heard.get(from);
    const was = this.state(from);
    const heardMs = clock.monotonicMs();
    const { healthySinceMs, healthyFromMs } =
      before !== undefined && was === 'healthy' ? before : { healthySinceMs: clock.wallMs(), healthyFromMs: heardMs };
    this.#heard.set(from, { hello, heardMs, healthySinceMs, healthyFromMs });
    // Not left to the next round: this process may stand still before it, for so long that they seem down again.
    for (const node of this.#downMs.keys()) if (this.state(node) !== 'down') this.#downMs.delete(node);
    if (roundTripMs !== null) clusterClock.addSample(from, hello.wall_ms, roundTripMs);
    // It is back, or we are: its time is asked for at once, for a leader may wait for it. Not while a question is under way:
    // two nodes whose answers take too long to count would have each other ask for ever.
    else if (!clusterClock.hasSample(from) && (this.#asked.get(from) ?? 0) === 0) this.sayTo(from);
    heard(hello);
  }

  of(node: NodeId): Hello | null {
    return this.#heard.get(node)?.hello ?? null;
  }

  state(node: NodeId): NodeState {
    const heard = this.#heard.get(node);
    // A node that has just started has heard nobody, and cannot call anybody down yet.
    const age = this.#options.clock.monotonicMs() - (heard?.heardMs ?? this.#begunMs);
    if (heard !== undefined && age < SUSPECT_AFTER_MS) return 'healthy';
    return age < DOWN_AFTER_MS || this.waysTo(node).length > 0 ? 'suspect' : 'down';
  }

  /** In both directions: a line may be broken in one. */
  #reaches(node: NodeId): boolean {
    const answeredMs = this.#answeredMs.get(node) ?? Number.NEGATIVE_INFINITY;
    return this.#options.clock.monotonicMs() - answeredMs < SUSPECT_AFTER_MS;
  }

  /** Who reaches a node that this one does not. None: it does, or nobody does. */
  waysTo(node: NodeId): readonly NodeId[] {
    if (node === this.#options.rpc.self || this.#reaches(node)) return NOBODY;
    return [...this.#heard].flatMap(([by, { hello }]) => (this.#reaches(by) && hello.reaches.includes(node) ? by : []));
  }

  /**
   * How long the node has been down, as far as this one has watched it; null: it is not. Less than the time since it was last
   * heard: a process that slept for an hour has not seen anybody down for an hour.
   */
  downForMs(node: NodeId): number | null {
    return this.state(node) === 'down' ? (this.#downMs.get(node) ?? 0) : null;
  }

  /** Healthy, or out of reach for this node only. */
  isThere(node: NodeId): boolean {
    return this.state(node) === 'healthy' || this.waysTo(node).length > 0;
  }

  /** Those of the nodes that are not healthy, in words: `n2 is down, n3 is suspect`; empty if all are. This node itself is. */
  away(nodes: readonly NodeId[]): string {
    const { self } = this.#options.rpc;
    const states = nodes.map((node) => ({ node, state: this.state(node) }));
    return states
      .filter(({ node, state }) => node !== self && state !== 'healthy')
      .map(({ node, state }) => `${node} is ${state}`)
      .join(', ');
  }

  /** How long a node that is healthy has been so, as seen from here; of this node itself: how long it runs. A clock may be set meanwhile. */
  healthyForMs(node: NodeId): number {
    return this.#options.clock.monotonicMs() - (this.#heard.get(node)?.healthyFromMs ?? this.#begunMs);
  }

  /** Milliseconds since 1970: since when the node has been in its state, as seen from here. */
  sinceMs(node: NodeId): number {
    const heard = this.#heard.get(node);
    if (heard === undefined) return this.#startedMs;
    if (this.state(node) === 'healthy') return heard.healthySinceMs;
    const age = this.#options.clock.monotonicMs() - heard.heardMs;
    return this.#options.clock.wallMs() - age;
  }

  close(): void {
    this.#closed = true;
    this.#timer?.cancel();
  }
}
