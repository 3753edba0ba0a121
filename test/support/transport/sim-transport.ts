/**
 * `Transport` on the simulated network. Follows the TCP transport's state machine (dial, handshake, up, lost, redial
 * with back-off) and uses its handshake checks.
 */
import type {
  Channel,
  DiscoveredNode,
  NodeId,
  PeerAddress,
  PeerEvent,
  Random,
  Timer,
  Transport,
} from '../../../src/raft/index.ts';
import {
  checkIdentity,
  checkInbound,
  checkTarget,
  clusterIdStillMatches,
  type Rejection,
  rejectedEvent,
} from '../../../src/raft/transport/handshake.ts';
import { type Admission, DEFAULT_LIMITS, type Identity } from '../../../src/raft/transport/index.ts';
import { MalformedFrame } from '../../../src/raft/transport/malformed-frame.ts';
import type { SimClock } from '../clock.ts';
import type { SimNetwork } from '../network.ts';
import { SimConnection } from './sim-connection.ts';

export interface SimTransportOptions {
  readonly self: NodeId;
  /** Any string that is unique among open transports. */
  readonly address: string;
  readonly incarnation: string;
  readonly clusterId: () => string | null;
  readonly admit?: (peer: Identity) => Admission;
  readonly clock: SimClock;
}

type FrameHandler = (from: NodeId, frame: Buffer) => void;
type DialResponse =
  { readonly refusal: Rejection; readonly clusterId: string | null } | { readonly connection: SimConnection };
type IdentifyResponse = { readonly refusal: Rejection } | { readonly shown: Identity };

const STABLE_AFTER_MS = 1000;

export class SimTransport implements Transport {
  readonly self: NodeId;
  readonly address: string;
  readonly clock: SimClock;
  readonly network: SimNetwork;
  readonly random: Random;
  readonly #options: SimTransportOptions;
  readonly #handlers: (FrameHandler | null)[] = [null, null, null];
  readonly #listeners: ((peer: NodeId, event: PeerEvent) => void)[] = [];
  readonly #links = new Map<NodeId, SimLink>();
  readonly #inbound = new Map<NodeId, SimConnection>();
  /** Cancel functions of the discoveries in flight. */
  readonly #discoveries = new Set<() => void>();
  #peers: ReadonlyMap<NodeId, PeerAddress> = new Map();
  #closed = false;

  constructor(network: SimNetwork, options: SimTransportOptions) {
    this.network = network;
    this.self = options.self;
    this.address = options.address;
    this.clock = options.clock;
    this.random = network.randomOfNode(options.self);
    this.#options = options;
    network.attach(this);
  }

  identity(): Identity {
    return { clusterId: this.#options.clusterId(), node: this.self, incarnation: this.#options.incarnation };
  }

  /** True if the outbound connection to the peer is established. */
  isUp(peer: NodeId): boolean {
    return this.#links.get(peer)?.isUp === true;
  }

  send(to: NodeId, channel: Channel, frame: Uint8Array): boolean {
    return this.#links.get(to)?.send(channel, frame) ?? false;
  }

  onFrame(channel: Channel, handler: FrameHandler): void {
    if (this.#handlers[channel] !== null) throw new Error(`invariant: channel ${channel} has a handler already`);
    this.#handlers[channel] = handler;
  }

  onPeer(listener: (peer: NodeId, event: PeerEvent) => void): void {
    this.#listeners.push(listener);
  }

  setPeers(peers: ReadonlyMap<NodeId, PeerAddress>): void {
    if (this.#closed) return;
    const before = this.#peers;
    this.#peers = new Map(peers);
    const lost: NodeId[] = [];
    for (const [node, link] of this.#links) {
      if (this.#peers.has(node)) continue;
      if (link.isUp) lost.push(node);
      link.close();
      this.#links.delete(node);
    }
    for (const [node, connection] of this.#inbound) {
      const dropped = before.has(node) && !this.#peers.has(node);
      if (dropped || this.#checkPeer(connection.fromIdentity) !== null) this.dropInbound(connection);
    }
    for (const [node, address] of this.#peers) {
      if (node === this.self) continue;
      const link = this.#links.get(node);
      if (link !== undefined) {
        link.update(address);
      } else {
        const created = new SimLink(this, node, address);
        this.#links.set(node, created);
        created.dial();
      }
    }
    for (const node of lost) this.emit(node, { kind: 'lost' });
  }

  discover(address: string): Promise<DiscoveredNode | null> {
    if (this.#closed) return Promise.resolve(null);
    return new Promise((resolve) => {
      const end = (found: DiscoveredNode | null): void => {
        timer.cancel();
        this.#discoveries.delete(giveUp);
        resolve(found);
      };
      const giveUp = (): void => end(null);
      const timer = this.clock.after(DEFAULT_LIMITS.handshakeMs, giveUp);
      this.#discoveries.add(giveUp);
      // An address that was never opened has no known node, so it serves as its own node id.
      this.handshake(
        { address, guess: address },
        (remote, hello) => remote.identify(hello),
        (response) =>
          end(
            response !== null && response !== 'gone' && 'shown' in response
              ? this.#checkDiscovered(response.shown)
              : null,
          ),
      );
    });
  }

  #checkDiscovered({ node, incarnation, clusterId }: Identity): DiscoveredNode | null {
    const found = { node, incarnation, clusterId };
    return checkIdentity(this.identity(), found, null) === null ? found : null;
  }

  async close(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    this.network.closed(this);
    for (const link of this.#links.values()) link.close();
    this.#links.clear();
    for (const connection of [...this.#inbound.values()]) this.dropInbound(connection);
    // Goes through the clock so that a dead process is not notified.
    for (const giveUp of [...this.#discoveries]) this.clock.run(giveUp);
  }

  /** Kills the process. */
  die(): void {
    this.clock.stop();
    void this.close();
  }

  // Accepting side.

  /** Handles a peer's handshake. Returns null if this transport is closed. */
  accept(from: SimTransport, hello: Identity, target: NodeId): DialResponse | null {
    if (this.#closed) return null;
    const refusal = checkTarget(this.self, target) ?? this.#checkPeer(hello);
    if (refusal !== null) return { refusal, clusterId: this.#options.clusterId() };
    const toShown = this.identity();
    const connection = new SimConnection({
      network: this.network,
      from,
      to: this,
      fromIdentity: hello,
      toIdentity: toShown,
    });
    const before = this.#inbound.get(hello.node);
    if (before !== undefined) this.dropInbound(before);
    this.#inbound.set(hello.node, connection);
    this.#links.get(hello.node)?.peerDialled();
    return { connection };
  }

  /** Handles a discovery request. Returns null if this transport is closed. */
  identify(hello: Identity): IdentifyResponse | null {
    if (this.#closed) return null;
    const refusal = this.#checkPeer(hello);
    return refusal === null || refusal.name === 'wrong_incarnation' ? { shown: this.identity() } : { refusal };
  }

  #checkPeer(peer: Identity): Rejection | null {
    const expected = this.#peers.get(peer.node)?.incarnation ?? null;
    return checkInbound(this.identity(), peer, expected, () => this.#options.admit?.(peer) ?? null);
  }

  receive(connection: SimConnection, channel: Channel, frame: Buffer): void {
    if (
      !clusterIdStillMatches(
        connection.toIdentity.clusterId,
        connection.fromIdentity.clusterId,
        this.#options.clusterId(),
      )
    ) {
      this.dropInbound(connection);
      return;
    }
    try {
      this.#handlers[channel]?.(connection.fromIdentity.node, frame);
    } catch (error) {
      if (!(error instanceof MalformedFrame)) throw error;
      this.dropInbound(connection);
    }
  }

  /** Closes an inbound connection. */
  dropInbound(connection: SimConnection): void {
    const node = connection.fromIdentity.node;
    if (this.#inbound.get(node) === connection) this.#inbound.delete(node);
    connection.closeTo();
  }

  /** Called when the peer has closed an inbound connection. */
  inboundEnded(connection: SimConnection): void {
    this.dropInbound(connection);
  }

  // Dialling side.

  /**
   * Sends a handshake to an address, runs `handle` there and delivers its result, subject to latency and partitions.
   * The result is 'gone' if nothing listens. `guess` is the node assumed for an address that was never opened.
   */
  handshake<T>(
    { address, guess }: { readonly address: string; readonly guess: NodeId },
    handle: (remote: SimTransport, hello: Identity) => T,
    onResponse: (response: T | 'gone') => void,
  ): void {
    const { network } = this;
    const place = network.locate(address, guess);
    const hello = this.identity();
    const back = (response: T | 'gone'): void =>
      network.carry(place, this.self, () => this.clock.run(() => onResponse(response)));
    network.carry(this.self, place, () => {
      const remote = network.endpointAt(address) as SimTransport | null;
      if (remote === null) back('gone');
      else remote.clock.run(() => back(handle(remote, hello)));
    });
  }

  outboundEnded(connection: SimConnection): void {
    this.#links.get(connection.toIdentity.node)?.ended(connection);
    // The connection may belong to an abandoned dial.
    connection.closeFrom();
  }

  emit(peer: NodeId, event: PeerEvent): void {
    for (const listener of this.#listeners) listener(peer, event);
  }
}

/** The outbound link to one peer. Mirrors `PeerLink` of the TCP transport. */
class SimLink {
  readonly #owner: SimTransport;
  readonly #peer: NodeId;
  #address: PeerAddress;
  #phase: 'waiting' | 'dialling' | 'up' | 'closed' = 'waiting';
  /** Identifies the current dial, so that responses to older ones are ignored. */
  #attempt = 0;
  #timer: Timer | null = null;
  #connection: SimConnection | null = null;
  #backoffMs = DEFAULT_LIMITS.backoffMinMs;
  #upSinceMs = 0;
  #lastEvent: string | null = null;

  constructor(owner: SimTransport, peer: NodeId, address: PeerAddress) {
    this.#owner = owner;
    this.#peer = peer;
    this.#address = address;
  }

  get isUp(): boolean {
    return this.#phase === 'up';
  }

  send(channel: Channel, frame: Uint8Array): boolean {
    const connection = this.#connection;
    if (connection === null || frame.length > DEFAULT_LIMITS.frameBytes) return false;
    const now = this.#owner.identity().clusterId;
    if (!clusterIdStillMatches(connection.fromIdentity.clusterId, connection.toIdentity.clusterId, now)) {
      this.ended(connection);
      return false;
    }
    return connection.send(channel, frame);
  }

  update(address: PeerAddress): void {
    const moved = address.address !== this.#address.address;
    const renamed = address.incarnation !== this.#address.incarnation;
    this.#address = address;
    const connection = this.#connection;
    if (moved && connection !== null) {
      this.ended(connection);
    } else if (renamed && connection !== null) {
      const refusal = checkIdentity(connection.fromIdentity, connection.toIdentity, address.incarnation);
      if (refusal !== null) this.ended(connection, refusal);
    }
    if ((moved && this.#phase === 'dialling') || ((moved || renamed) && this.#phase === 'waiting')) this.dial();
  }

  peerDialled(): void {
    this.#backoffMs = DEFAULT_LIMITS.backoffMinMs;
    if (this.#phase === 'waiting') this.dial();
  }

  close(): void {
    this.#phase = 'closed';
    this.#attempt++;
    this.#timer?.cancel();
    this.#connection?.closeFrom();
    this.#connection = null;
  }

  dial(): void {
    const owner = this.#owner;
    const attempt = ++this.#attempt;
    this.#timer?.cancel();
    this.#phase = 'dialling';
    this.#timer = owner.clock.after(DEFAULT_LIMITS.handshakeMs, () => this.#failed(attempt, null));
    owner.handshake(
      { address: this.#address.address, guess: this.#peer },
      (remote, hello) => remote.accept(owner, hello, this.#peer),
      (response) => this.#onResponse(attempt, response),
    );
  }

  #onResponse(attempt: number, response: DialResponse | 'gone' | null): void {
    if (response === null || response === 'gone') {
      this.#failed(attempt, response === null ? null : { kind: 'gone' });
      return;
    }
    if (attempt !== this.#attempt || this.#phase !== 'dialling') {
      if ('connection' in response) response.connection.closeFrom();
      return;
    }
    if ('refusal' in response) {
      this.#failed(attempt, rejectedEvent(response.refusal, response));
      return;
    }
    const { connection } = response;
    // The connection broke while the response was in flight. Treating it as up would block its frames forever.
    if (!connection.fromOpen) {
      this.#failed(attempt, null);
      return;
    }
    const refusal = checkIdentity(connection.fromIdentity, connection.toIdentity, this.#address.incarnation);
    if (refusal !== null) {
      connection.closeFrom();
      this.#failed(attempt, rejectedEvent(refusal));
      return;
    }
    this.#timer?.cancel();
    this.#timer = null;
    this.#phase = 'up';
    this.#connection = connection;
    this.#upSinceMs = this.#owner.clock.monotonicMs();
    this.#backoffMs = DEFAULT_LIMITS.backoffMinMs;
    this.#lastEvent = null;
    this.#owner.emit(this.#peer, { kind: 'up', incarnation: connection.toIdentity.incarnation });
  }

  ended(connection: SimConnection, refusal: Rejection | null = null): void {
    if (connection !== this.#connection) return;
    const stable = this.#owner.clock.monotonicMs() - this.#upSinceMs >= STABLE_AFTER_MS;
    connection.closeFrom();
    this.#connection = null;
    this.#phase = 'waiting';
    this.#owner.emit(this.#peer, { kind: 'lost' });
    if (refusal !== null) this.#emitOnce(rejectedEvent(refusal));
    if (this.#phase !== 'waiting') return;
    if (stable && refusal === null) this.dial();
    else this.#wait();
  }

  #failed(attempt: number, event: PeerEvent | null): void {
    if (attempt !== this.#attempt || this.#phase !== 'dialling') return;
    this.#attempt++;
    this.#timer?.cancel();
    this.#timer = null;
    this.#phase = 'waiting';
    if (event !== null) this.#emitOnce(event);
    if (this.#phase === 'waiting') this.#wait();
  }

  #wait(): void {
    const delayMs = this.#backoffMs * (0.5 + this.#owner.random.next() / 2);
    this.#backoffMs = Math.min(this.#backoffMs * 2, DEFAULT_LIMITS.backoffMaxMs);
    this.#timer?.cancel();
    this.#timer = this.#owner.clock.after(delayMs, () => {
      if (this.#phase === 'waiting') this.dial();
    });
  }

  #emitOnce(event: PeerEvent): void {
    const what = event.kind === 'rejected' ? event.reason : event.kind;
    if (this.#lastEvent === what) return;
    this.#lastEvent = what;
    this.#owner.emit(this.#peer, event);
  }
}
