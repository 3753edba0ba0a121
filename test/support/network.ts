/**
 * The simulated network: who reaches whom, how late, and what gets lost. All of it follows from the seed; each direction of
 * each pair of nodes draws from a stream of its own.
 *
 * Between two nodes runs what looks like TCP: handshakes are the real ones (the checks are production code), a connection
 * keeps the order of each channel, ends with a notice when a process dies, and stalls silently behind a partition until it is
 * given up. Faults go beyond TCP: single frames are lost, and on `unordered` channels repeated and delayed past
 * others, because the code above promises to live with that (F45).
 */
import { Channel, type NodeId, type Random } from '../../src/raft/index.js';
import type { SimScheduler } from './clock.js';
import type { SimRandom } from './random.js';
import { type SimConnection, SimTransport, type SimTransportOptions } from './sim-transport.js';

export { SimTransport, type SimTransportOptions } from './sim-transport.js';

export interface NetworkFaults {
  /** One way. Each link has its own place in this range and scatters around it. */
  readonly delayMinMs: number;
  readonly delayMaxMs: number;
  /** Probability that a frame vanishes. */
  readonly loss: number;
  /** Probability that a frame of an unordered channel comes twice. */
  readonly duplicate: number;
  /** Probability that a frame of an unordered channel (or its repetition) is late by up to `reorderMs`, past others. */
  readonly reorder: number;
  readonly reorderMs: number;
  /** Probability that a frame breaks its connection instead of arriving. */
  readonly reset: number;
  readonly unordered: readonly Channel[];
  /** Requests on the Rpc channel that may come again: those that their senders repeat by themselves. */
  readonly repeatable: (frame: Uint8Array) => boolean;
  /** Those of them that come again long after: of which kind, or null. No kind crowds out another one. */
  readonly replayKind: (frame: Uint8Array) => number | null;
  /** Probability that such a request is held up for a second at most. */
  readonly held: number;
  /**
   * Probability that one comes again, up to `lateMs` after the first time: close behind a later one to the same node, for
   * that is where it can do most harm.
   */
  readonly late: number;
  readonly lateMs: number;
  /** Probability that a frame which can be torn is: it arrives as what `tear` makes of it. */
  readonly torn: number;
  /** null: not a frame for that. */
  readonly tear: (frame: Uint8Array, random: SimRandom) => Uint8Array | null;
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

/** Counts of what happened, to see that a run was not idle. */
export interface NetworkStats {
  delivered: number;
  lost: number;
  duplicated: number;
  reordered: number;
  resets: number;
}

/** Frames that arrive no sooner than this. */
interface RpcDelay {
  readonly matches: (frame: Uint8Array) => boolean;
  readonly untilMs: number;
}

/** What is left of a frame on the Raft channel when it arrives; null: nothing. */
export type RaftFilter = (frame: Uint8Array, from: NodeId, to: NodeId) => Uint8Array | null;

/** A request that may come again. */
interface Replayable {
  readonly deliver: () => void;
  readonly untilMs: number;
}

const MAX_REPLAYABLE = 64;
/** That may follow one request. */
const MAX_REPLAYS_PER_REQUEST = 6;
/** Half of those that come again are among so many of the last: they are the most likely to be of the same move. */
const RECENT = 4;

export interface Direction {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly random: SimRandom;
  /** Where in the range of delays this link lies. */
  readonly share: number;
  blocked: boolean;
  /** Handshakes get through from then on. */
  dialsMs: number;
}

export class SimNetwork {
  readonly scheduler: SimScheduler;
  readonly #random: SimRandom;
  /** By sender and receiver. */
  readonly #directions = new Map<NodeId, Map<NodeId, Direction>>();
  readonly #endpoints = new Map<string, SimTransport>();
  /** Who listened at an address last: partitions hold for the dead, too. */
  readonly #owners = new Map<string, NodeId>();
  readonly #deadHosts = new Set<NodeId>();
  readonly #connections = new Set<SimConnection>();
  /** By receiver and kind. */
  readonly #replayable = new Map<NodeId, Map<number, Replayable[]>>();
  #rpcDelays: RpcDelay[] = [];
  #filter: RaftFilter | null = null;
  #faults: NetworkFaults = NO_NETWORK_FAULTS;
  readonly stats: NetworkStats = { delivered: 0, lost: 0, duplicated: 0, reordered: 0, resets: 0 };

  constructor(scheduler: SimScheduler, random: SimRandom) {
    this.scheduler = scheduler;
    this.#random = random.fork('network');
  }

  // ------------------------------------------------------------------------------------------------------------- controls

  /** A process opens its port. The node may have been open before, not now. */
  open(options: SimTransportOptions): SimTransport {
    if (this.#endpoints.has(options.address)) throw new Error(`invariant: ${options.address} is in use`);
    this.restart(options.self);
    const transport = new SimTransport(this, options);
    this.#endpoints.set(options.address, transport);
    this.#owners.set(options.address, options.self);
    return transport;
  }

  setFaults(faults: Partial<NetworkFaults>): void {
    this.#faults = { ...this.#faults, ...faults };
  }

  get faults(): NetworkFaults {
    return this.#faults;
  }

  /** Nothing passes from `a` to `b`; nor back, unless `oneWay`. */
  partition(a: NodeId, b: NodeId, oneWay = false): void {
    this.#direction(a, b).blocked = true;
    if (!oneWay) this.#direction(b, a).blocked = true;
  }

  /** Nodes of different sides do not reach each other. A node in none of them reaches all: a bridge. */
  split(...sides: readonly (readonly NodeId[])[]): void {
    sides.forEach((side, i) => {
      for (const other of sides.slice(i + 1)) for (const a of side) for (const b of other) this.partition(a, b);
    });
  }

  /** None of the others of `nodes` reaches this one, nor it them. */
  isolate(node: NodeId, nodes: readonly { readonly id: NodeId }[]): void {
    const others = nodes.flatMap(({ id }) => (id === node ? [] : [id]));
    this.split([node], others);
  }

  /** `left` and `right` reach each other through nobody, but both reach `middle`. */
  bridge(middle: NodeId, left: readonly NodeId[], right: readonly NodeId[]): void {
    this.split(
      left.filter((node) => node !== middle),
      right.filter((node) => node !== middle),
    );
  }

  /**
   * The connection from `a` to `b` breaks, with all that is on its way in it; the next one takes so long to come about, as
   * when the first packet of a handshake is lost and sent again.
   */
  sever(a: NodeId, b: NodeId, forMs: number): void {
    this.#direction(a, b).dialsMs = this.scheduler.nowMs + forMs;
    for (const connection of this.#dialled(a, b)) connection.abort();
  }

  /** Nothing more is held up. */
  clearRpcDelays(): void {
    this.#rpcDelays = [];
  }

  /** Of what arrives on the Raft channel from now on, some is lost. null: nothing more. */
  filterRaft(filter: RaftFilter | null): void {
    this.#filter = filter;
  }

  /** Ends all partitions. Frames that connections still hold arrive now, late. Dead hosts stay dead. */
  heal(): void {
    for (const from of this.#directions.values()) for (const direction of from.values()) direction.blocked = false;
    this.#unblock();
  }

  /**
   * The process of a node dies (kill -9): its clock stops, its peers notice broken connections and then a closed port. With
   * `host` the whole machine dies and nobody is told anything.
   */
  crash(node: NodeId, what: 'process' | 'host' = 'process'): void {
    if (what === 'host') this.#deadHosts.add(node);
    for (const transport of [...this.#endpoints.values()]) if (transport.self === node) transport.die();
  }

  /** The machine of a node runs again; its process comes back with `open`. */
  restart(node: NodeId): void {
    if (this.#deadHosts.delete(node)) this.#unblock();
  }

  #unblock(): void {
    for (const connection of this.#connections) connection.unblock();
  }

  endpointOf(node: NodeId): SimTransport | null {
    for (const transport of this.#endpoints.values()) if (transport.self === node) return transport;
    return null;
  }

  // ------------------------------------------------------------------------------------- for transports and connections

  blocked(a: NodeId, b: NodeId): boolean {
    return this.isCut(this.#direction(a, b));
  }

  /** For who asks at every frame, and keeps the answer. */
  direction(a: NodeId, b: NodeId): Readonly<Direction> {
    return this.#direction(a, b);
  }

  isCut({ from, to, blocked }: Readonly<Direction>): boolean {
    return blocked || (this.#deadHosts.size > 0 && (this.#deadHosts.has(from) || this.#deadHosts.has(to)));
  }

  endpointAt(address: string): SimTransport | null {
    return this.#endpoints.get(address) ?? null;
  }

  /** The machine behind an address: as far as known, or else `guess`. */
  locate(address: string, guess: NodeId): NodeId {
    return this.#owners.get(address) ?? guess;
  }

  closed(transport: SimTransport): void {
    if (this.#endpoints.get(transport.address) === transport) this.#endpoints.delete(transport.address);
  }

  /** Frames on the Rpc channel that are meant do not arrive for so long, however often they are sent; others pass them. */
  delayRpc(matches: (frame: Uint8Array) => boolean, forMs: number): void {
    const nowMs = this.scheduler.nowMs;
    this.#rpcDelays = this.#rpcDelays.filter(({ untilMs }) => untilMs > nowMs);
    this.#rpcDelays.push({ matches, untilMs: nowMs + forMs });
  }

  /** How long this frame is held up from now; null: it is not. */
  rpcDelayMs(frame: Uint8Array): number | null {
    const nowMs = this.scheduler.nowMs;
    const holdUp = this.#rpcDelays.find(({ matches, untilMs }) => untilMs > nowMs && matches(frame));
    return holdUp === undefined ? null : holdUp.untilMs - nowMs;
  }

  /** See `filterRaft`. */
  filtered(frame: Uint8Array, from: NodeId, to: NodeId): Uint8Array | null {
    return this.#filter === null ? frame : this.#filter(frame, from, to);
  }

  /** The connection that `a` has dialled to `b` breaks. */
  resetConnection(a: NodeId, b: NodeId): void {
    for (const connection of this.#dialled(a, b)) {
      if (!connection.toOpen) continue;
      this.stats.resets++;
      connection.to.clock.run(() => connection.to.dropInbound(connection));
    }
  }

  /** By `a`, to `b`. */
  #dialled(a: NodeId, b: NodeId): SimConnection[] {
    return [...this.#connections].filter(({ from, to }) => from.self === a && to.self === b);
  }

  register(connection: SimConnection): void {
    this.#connections.add(connection);
  }

  unregister(connection: SimConnection): void {
    this.#connections.delete(connection);
  }

  /** A packet of the handshake, or one that ends a connection: late like all, never lost but behind a partition. */
  carry(a: NodeId, b: NodeId, arrive: () => void): void {
    const atMs = this.scheduler.nowMs + this.delayMs(a, b);
    this.scheduler.at(Math.max(atMs, this.#direction(a, b).dialsMs), () => {
      if (!this.blocked(a, b)) arrive();
    });
  }

  /** For `recall`. */
  keepForReplay(to: NodeId, kind: number, deliver: () => void): void {
    const kinds = this.#replayable.get(to) ?? new Map<number, Replayable[]>();
    const kept = kinds.get(kind) ?? [];
    this.#replayable.set(to, kinds.set(kind, kept));
    kept.push({ deliver, untilMs: this.scheduler.nowMs + this.#faults.lateMs });
    if (kept.length > MAX_REPLAYABLE) kept.shift();
  }

  /** A repeatable request has arrived: some that came before it follow on its heels. */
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

  delayOfMs({ random, share }: Readonly<Direction>): number {
    const { delayMinMs, delayMaxMs } = this.#faults;
    return (delayMinMs + share * (delayMaxMs - delayMinMs)) * (0.5 + random.next());
  }

  /** For the jitter of a node's own back-off. */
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
