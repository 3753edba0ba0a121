/**
 * The simulated network: reachability, latency and loss. Each direction of each link has its own random stream.
 *
 * Connections behave like TCP. They use the production handshake checks, keep each channel in order, report a dead peer
 * process, and stall behind a partition until they time out. The faults go beyond TCP because the protocols claim to
 * tolerate it: single frames can be lost and, on `unordered` channels, duplicated or reordered.
 */

import { Channel, type NodeId, type Random } from '../../src/raft/index.ts';
import type { SeededRandom } from '../../src/seeded-random.ts';
import type { SimClock, SimScheduler } from './clock.ts';

/** A process's transport, as seen by the network and its connections. */
export interface Endpoint {
  readonly self: NodeId;
  readonly address: string;
  readonly clock: SimClock;
  die(): void;
  isUp(peer: NodeId): boolean;
  receive(connection: Connection, channel: Channel, frame: Buffer): void;
  inboundEnded(connection: Connection): void;
  outboundEnded(connection: Connection): void;
  dropInbound(connection: Connection): void;
}

interface Connection {
  readonly from: Endpoint;
  readonly to: Endpoint;
  readonly toOpen: boolean;
  abort(): void;
  unblock(): void;
}

export interface NetworkFaults {
  /** One-way latency. Each link gets a mean within this range, with jitter around it unless the bounds are equal. */
  readonly delayMinMs: number;
  readonly delayMaxMs: number;
  /** Probability that a frame is dropped. */
  readonly loss: number;
  /** Probability that a frame on an unordered channel is duplicated. */
  readonly duplicate: number;
  /** Probability that a frame on an unordered channel is delayed by up to `reorderMs`. */
  readonly reorder: number;
  readonly reorderMs: number;
  /** Probability that a frame breaks its connection instead of arriving. */
  readonly reset: number;
  readonly unordered: readonly Channel[];
  /** Selects the RPC requests that their senders retry, so that duplicates are legitimate. */
  readonly repeatable: (frame: Uint8Array) => boolean;
  /** Classifies repeatable requests for replay (null: never replayed). Each kind has its own buffer. */
  readonly replayKind: (frame: Uint8Array) => number | null;
  /** Probability that a repeatable request is delayed by up to a second. */
  readonly held: number;
  /**
   * Probability that an old request is replayed, up to `lateMs` after the original. It arrives right behind a newer
   * request to the same node, where it is most dangerous.
   */
  readonly late: number;
  readonly lateMs: number;
  /** Probability that an RPC frame is passed through `tear`. */
  readonly torn: number;
  /** Returns an altered frame, or null to leave it intact. */
  readonly tear: (frame: Uint8Array, random: SeededRandom) => Uint8Array | null;
}

export const NO_NETWORK_FAULTS: NetworkFaults = {
  delayMinMs: 0.1,
  delayMaxMs: 1,
  loss: 0,
  duplicate: 0,
  reorder: 0,
  reorderMs: 5000,
  reset: 0,
  unordered: [Channel.Raft],
  repeatable: () => false,
  replayKind: () => null,
  held: 0,
  late: 0,
  lateMs: 20_000,
  torn: 0,
  tear: () => null,
};

export interface NetworkStats {
  delivered: number;
  lost: number;
  duplicated: number;
  reordered: number;
  resets: number;
}

/** Matching frames do not arrive before `untilMs`. */
interface RpcDelay {
  readonly matches: (frame: Uint8Array) => boolean;
  readonly untilMs: number;
}

/** Rewrites an arriving Raft frame. Returning null drops it. */
export type RaftFilter = (frame: Uint8Array, from: NodeId, to: NodeId) => Uint8Array | null;

interface Replayable {
  readonly deliver: () => void;
  readonly untilMs: number;
}

const MAX_REPLAYABLE = 64;
const MAX_REPLAYS_PER_REQUEST = 6;
/** Half of the replays pick among this many recent requests, which most likely belong to the same move. */
const RECENT = 4;

export interface Direction {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly random: SeededRandom;
  /** Position of this link in the latency range, from 0 to 1. */
  readonly share: number;
  blocked: boolean;
  /** Handshakes are delayed until this time. */
  dialsMs: number;
}

export class SimNetwork {
  readonly scheduler: SimScheduler;
  readonly #random: SeededRandom;
  /** By sender and receiver. */
  readonly #directions = new Map<NodeId, Map<NodeId, Direction>>();
  readonly #endpoints = new Map<string, Endpoint>();
  /** The last node to listen on each address, so that partitions also apply to dead nodes. */
  readonly #owners = new Map<string, NodeId>();
  readonly #deadHosts = new Set<NodeId>();
  readonly #connections = new Set<Connection>();
  /** By receiver and kind. */
  readonly #replayable = new Map<NodeId, Map<number, Replayable[]>>();
  #rpcDelays: RpcDelay[] = [];
  #filter: RaftFilter | null = null;
  #faults: NetworkFaults = NO_NETWORK_FAULTS;
  /** By node, the latency that its interface adds in each direction. */
  readonly interfaceDelayMs = new Map<NodeId, number>();
  readonly stats: NetworkStats = { delivered: 0, lost: 0, duplicated: 0, reordered: 0, resets: 0 };
  /** Sees every frame that a connection accepts. */
  onSend: ((from: NodeId, to: NodeId, channel: Channel, frame: Uint8Array) => void) | null = null;

  constructor(scheduler: SimScheduler, random: SeededRandom) {
    this.scheduler = scheduler;
    this.#random = random.fork('network');
  }

  // Controls for tests.

  /** Attaches the transport of a process. Throws if the address is in use. */
  attach(transport: Endpoint): void {
    if (this.#endpoints.has(transport.address)) throw new Error(`invariant: ${transport.address} is in use`);
    this.restart(transport.self);
    this.#endpoints.set(transport.address, transport);
    this.#owners.set(transport.address, transport.self);
  }

  setFaults(faults: Partial<NetworkFaults>): void {
    this.#faults = { ...this.#faults, ...faults };
  }

  get faults(): NetworkFaults {
    return this.#faults;
  }

  /** Blocks traffic from `a` to `b`, and back unless `oneWay`. */
  partition(a: NodeId, b: NodeId, oneWay = false): void {
    this.#direction(a, b).blocked = true;
    if (!oneWay) this.#direction(b, a).blocked = true;
  }

  /** Partitions the sides from each other. Nodes not listed still reach everyone. */
  split(...sides: readonly (readonly NodeId[])[]): void {
    sides.forEach((side, i) => {
      for (const other of sides.slice(i + 1)) for (const a of side) for (const b of other) this.partition(a, b);
    });
  }

  /** Partitions `node` from all other `nodes`. */
  isolate(node: NodeId, nodes: readonly { readonly id: NodeId }[]): void {
    const others = nodes.flatMap(({ id }) => (id === node ? [] : [id]));
    this.split([node], others);
  }

  /** Partitions `left` from `right`; both still reach `middle`. */
  bridge(middle: NodeId, left: readonly NodeId[], right: readonly NodeId[]): void {
    this.split(
      left.filter((node) => node !== middle),
      right.filter((node) => node !== middle),
    );
  }

  /** Breaks the connection from `a` to `b`, dropping frames in flight, and delays reconnection by `forMs`. */
  sever(a: NodeId, b: NodeId, forMs: number): void {
    this.#direction(a, b).dialsMs = this.scheduler.nowMs + forMs;
    for (const connection of this.#dialled(a, b)) connection.abort();
  }

  clearRpcDelays(): void {
    this.#rpcDelays = [];
  }

  /** Installs a filter for arriving Raft frames, replacing the previous one. null removes it. */
  filterRaft(filter: RaftFilter | null): void {
    this.#filter = filter;
  }

  /** Ends all partitions and delivers the frames they held back. Dead hosts stay dead. */
  heal(): void {
    for (const from of this.#directions.values()) for (const direction of from.values()) direction.blocked = false;
    this.#unblock();
  }

  /**
   * Kills a node's process: peers see broken connections and a closed port. With `host`, the machine dies and peers see
   * only silence.
   */
  crash(node: NodeId, what: 'process' | 'host' = 'process'): void {
    if (what === 'host') this.#deadHosts.add(node);
    for (const transport of [...this.#endpoints.values()]) if (transport.self === node) transport.die();
  }

  /** Brings a dead host back. Its process returns with `attach`. */
  restart(node: NodeId): void {
    if (this.#deadHosts.delete(node)) this.#unblock();
  }

  #unblock(): void {
    for (const connection of this.#connections) connection.unblock();
  }

  endpointOf(node: NodeId): Endpoint | null {
    for (const transport of this.#endpoints.values()) if (transport.self === node) return transport;
    return null;
  }

  // Used by transports and connections.

  blocked(a: NodeId, b: NodeId): boolean {
    return this.isCut(this.#direction(a, b));
  }

  /** Returns the live state of one link direction, which callers may cache. */
  direction(a: NodeId, b: NodeId): Readonly<Direction> {
    return this.#direction(a, b);
  }

  isCut({ from, to, blocked }: Readonly<Direction>): boolean {
    return blocked || (this.#deadHosts.size > 0 && (this.#deadHosts.has(from) || this.#deadHosts.has(to)));
  }

  endpointAt(address: string): Endpoint | null {
    return this.#endpoints.get(address) ?? null;
  }

  /** Returns the node that last listened on the address, or `guess`. */
  locate(address: string, guess: NodeId): NodeId {
    return this.#owners.get(address) ?? guess;
  }

  closed(transport: Endpoint): void {
    if (this.#endpoints.get(transport.address) === transport) this.#endpoints.delete(transport.address);
  }

  /** Holds matching RPC frames, including retries, for `forMs`. Other frames overtake them. */
  delayRpc(matches: (frame: Uint8Array) => boolean, forMs: number): void {
    const nowMs = this.scheduler.nowMs;
    this.#rpcDelays = this.#rpcDelays.filter(({ untilMs }) => untilMs > nowMs);
    this.#rpcDelays.push({ matches, untilMs: nowMs + forMs });
  }

  /** Returns the remaining `delayRpc` delay for the frame, or null. */
  rpcDelayMs(frame: Uint8Array): number | null {
    const nowMs = this.scheduler.nowMs;
    const holdUp = this.#rpcDelays.find(({ matches, untilMs }) => untilMs > nowMs && matches(frame));
    return holdUp === undefined ? null : holdUp.untilMs - nowMs;
  }

  filtered(frame: Uint8Array, from: NodeId, to: NodeId): Uint8Array | null {
    return this.#filter === null ? frame : this.#filter(frame, from, to);
  }

  /** Resets the connection that `a` dialled to `b`. */
  resetConnection(a: NodeId, b: NodeId): void {
    for (const connection of this.#dialled(a, b)) {
      if (!connection.toOpen) continue;
      this.stats.resets++;
      connection.to.clock.run(() => connection.to.dropInbound(connection));
    }
  }

  #dialled(a: NodeId, b: NodeId): Connection[] {
    return [...this.#connections].filter(({ from, to }) => from.self === a && to.self === b);
  }

  register(connection: Connection): void {
    this.#connections.add(connection);
  }

  unregister(connection: Connection): void {
    this.#connections.delete(connection);
  }

  /** Delivers a handshake or close packet with normal latency. Only a partition drops it. */
  carry(a: NodeId, b: NodeId, arrive: () => void): void {
    const atMs = this.scheduler.nowMs + this.delayMs(a, b);
    this.scheduler.at(Math.max(atMs, this.#direction(a, b).dialsMs), () => {
      if (!this.blocked(a, b)) arrive();
    });
  }

  keepForReplay(to: NodeId, kind: number, deliver: () => void): void {
    const kinds = this.#replayable.get(to) ?? new Map<number, Replayable[]>();
    const kept = kinds.get(kind) ?? [];
    this.#replayable.set(to, kinds.set(kind, kept));
    kept.push({ deliver, untilMs: this.scheduler.nowMs + this.#faults.lateMs });
    if (kept.length > MAX_REPLAYABLE) kept.shift();
  }

  /** Called when a repeatable request arrives. Replays some earlier requests right behind it. */
  replayOldRequests(to: NodeId): void {
    const { late } = this.#faults;
    if (late === 0) return;
    const kinds = [...(this.#replayable.get(to)?.values() ?? [])];
    for (const kept of kinds) while (kept.length > 0 && kept[0]!.untilMs < this.scheduler.nowMs) kept.shift();
    const left = kinds.filter((kept) => kept.length > 0);
    const random = this.#direction('', to).random;
    for (let i = 0; i < MAX_REPLAYS_PER_REQUEST && left.length > 0 && random.chance(late); i++) {
      const kept = random.pick(left);
      const { deliver } = random.pick(random.chance(0.5) ? kept.slice(-RECENT) : kept);
      this.stats.duplicated++;
      this.scheduler.after(random.between(0, random.pick([1, 5, 50, 500])), deliver);
    }
  }

  delayMs(a: NodeId, b: NodeId): number {
    return this.delayOfMs(this.#direction(a, b));
  }

  delayOfMs({ from, to, random, share }: Readonly<Direction>): number {
    const { delayMinMs, delayMaxMs } = this.#faults;
    const addedMs = (this.interfaceDelayMs.get(from) ?? 0) + (this.interfaceDelayMs.get(to) ?? 0);
    if (delayMinMs === delayMaxMs) return addedMs + delayMinMs;
    return addedMs + (delayMinMs + share * (delayMaxMs - delayMinMs)) * (0.5 + random.next());
  }

  /** Returns a random stream for a node's back-off jitter. */
  randomOfNode(node: NodeId): Random {
    return this.#random.fork(`node ${node} at ${this.scheduler.nowMs}`);
  }

  #direction(a: NodeId, b: NodeId): Direction {
    const known = this.#directions.get(a)?.get(b);
    if (known !== undefined) return known;
    const random = this.#random.fork(`${a}>${b}`);
    const direction: Direction = { from: a, to: b, random, share: random.next(), blocked: false, dialsMs: 0 };
    const from = this.#directions.get(a) ?? new Map<NodeId, Direction>();
    this.#directions.set(a, from.set(b, direction));
    return direction;
  }
}
