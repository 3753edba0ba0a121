/**
 * Implements `Transport` with one TCP connection per peer and direction, shared by all groups. A node sends only on
 * connections that it dialled, so simultaneous dials need no tie-breaking.
 */

import type { NodeId } from '../core/index.ts';
import { every } from '../periodic.ts';
import type { Channel, Clock, DiscoveredNode, PeerAddress, PeerEvent, Random, Timer, Transport } from '../ports.ts';
import type { HostPort } from './address.ts';
import { Discovery } from './discovery.ts';
import type { Admission, Identity } from './handshake.ts';
import { InboundConnection, type InboundOwner } from './inbound-connection.ts';
import {
  DEFAULT_LIMITS,
  type LinkContext,
  SocketWriter,
  TICK_MS,
  type TransportEvent,
  type TransportLimits,
  type TransportStats,
} from './link-context.ts';
import { PeerLink } from './peer-link.ts';
import { parsePeerTls, type TransportTls } from './peer-tls.ts';
import { type Listener, listen } from './tcp-sockets.ts';
import { CHANNELS } from './wire-frame.ts';

/** How long a start waits for a connection to one of `ownAddresses`, whose host may be gone. */
const OWN_CONNECT_MS = 300;

const duplicateError = (self: NodeId, where: string): Error =>
  new Error(`another process is already running as ${self} ${where}: a copy of a data_dir cannot run beside it`);

export interface TcpTransportOptions {
  readonly self: NodeId;
  /** Port 0 picks a free port; see `TcpTransport.address`. */
  readonly listen: HostPort;
  /** A random id generated at first start and stored in the data directory. */
  readonly incarnation: string;
  /** Returns the current cluster id, or null before the node has joined. */
  readonly clusterId: () => string | null;
  /** Returns a reason to reject an inbound peer, such as its removal, or null. Precedes the incarnation check. */
  readonly admit?: (peer: Identity) => Admission;
  /** Where another process of this node would listen. The transport does not open if one responds. */
  readonly ownAddresses?: readonly string[];
  /** Called if peers use another process of this node instead. This process must then stop. */
  readonly onDuplicate?: (error: Error) => void;
  readonly onEvent?: (event: TransportEvent) => void;
  readonly clock: Clock;
  readonly random: Random;
  readonly limits?: Partial<TransportLimits>;
  readonly tls?: TransportTls | undefined;
}

export interface TcpTransport extends Transport {
  /** The bound address. */
  readonly address: HostPort;
  stats(): TransportStats;
  /** Replaces the credentials of a transport with TLS. Connections switch to them without losing frames. */
  setTls(tls: TransportTls): void;
}

/** Starts the transport. Rejects if the node is already running, or with a system error such as `EADDRINUSE`. */
export async function openTcpTransport(options: TcpTransportOptions): Promise<TcpTransport> {
  const limits = { ...DEFAULT_LIMITS, ...options.limits };
  if (limits.snapshotWindowBytes < 256 * 1024) throw new Error('invariant: snapshotWindowBytes is below 256 KiB');
  const hub = new TcpTransportImpl(options, limits);
  await hub.open();
  return hub;
}

type FrameHandler = (from: NodeId, frame: Buffer) => void;
type PeerListener = (peer: NodeId, event: PeerEvent) => void;

class TcpTransportImpl implements TcpTransport, InboundOwner {
  readonly self: NodeId;
  readonly #options: TcpTransportOptions;
  readonly #context: LinkContext;
  readonly #handlers: (FrameHandler | null)[] = new Array<FrameHandler | null>(CHANNELS).fill(null);
  readonly #listeners: PeerListener[] = [];
  readonly #links = new Map<NodeId, PeerLink>();
  readonly #inbound = new Map<NodeId, InboundConnection>();
  /** All inbound connections, including those still in the handshake. */
  readonly #accepted = new Set<InboundConnection>();
  readonly #discoveries = new Set<Discovery>();
  #peers: ReadonlyMap<NodeId, PeerAddress> = new Map();
  #listener: Listener | null = null;
  #tickTimer: Timer | null = null;
  #closing: Promise<void> | null = null;

  constructor(options: TcpTransportOptions, limits: TransportLimits) {
    const { self, incarnation, clusterId } = options;
    this.self = self;
    this.#options = options;
    this.#context = {
      clock: options.clock,
      random: options.random,
      limits,
      tls: options.tls && parsePeerTls(options.tls),
      counters: { writes: 0, dials: 0 },
      writer: new SocketWriter(limits.socketBytes),
      contestedBy: new Set(),
      identity: () => ({ clusterId: clusterId(), node: self, incarnation }),
      emit: (peer, event) => {
        for (const listener of this.#listeners) listener(peer, event);
      },
      report: (event) => options.onEvent?.(event),
    };
  }

  async open(): Promise<void> {
    const { limits, tls, report } = this.#context;
    await Promise.all([...new Set(this.#options.ownAddresses)].map((address) => this.#checkNotRunningAt(address)));
    this.#listener = await listen(
      this.#options.listen,
      tls,
      limits,
      (socket) => {
        this.#accepted.add(new InboundConnection(this.#context, this, socket));
      },
      report,
    );
    this.#armTick();
  }

  /** This process does not listen yet, so a response under its name comes from another. */
  async #checkNotRunningAt(address: string): Promise<void> {
    const { clock, clusterId } = this.#options;
    if (clusterId() === null) return;
    const probe = new Discovery(this.#quietContext, address);
    const timer = clock.after(OWN_CONNECT_MS, () => clock.soon(() => probe.isConnecting && probe.cancel()));
    const found = await probe.result;
    timer.cancel();
    // The incarnation may differ: a copy that was made during writes can have a corrupt log, and then takes a new one.
    if (found?.node === this.self && found.clusterId === clusterId()) throw duplicateError(this.self, `at ${address}`);
  }

  /** A running node stays while any peer accepts it, in case a copy was first to reach a peer that has restarted. */
  #checkNotDuplicate(): void {
    for (const [peer, link] of this.#links) {
      if (link.prefersAnotherProcess && (this.#context.contestedBy.has(peer) || this.stats().connected === 0))
        this.#options.onDuplicate?.(duplicateError(this.self, `and is connected to ${peer}`));
    }
  }

  /** For probes of an address that is only a guess. Whatever else responds there is not worth a report. */
  get #quietContext(): LinkContext {
    return { ...this.#context, report: () => {} };
  }

  get address(): HostPort {
    return this.#listener!.address;
  }

  stats(): TransportStats {
    let connected = 0;
    let queuedBytes = 0;
    for (const link of this.#links.values()) {
      if (link.isUp) connected++;
      queuedBytes += link.queuedBytes;
    }
    return { ...this.#context.counters, connected, queuedBytes, inbound: this.#inbound.size };
  }

  setTls(tls: TransportTls): void {
    this.#context.tls = parsePeerTls(tls);
    this.#listener!.setTls(this.#context.tls);
  }

  // ---- Transport

  send(to: NodeId, channel: Channel, frame: Uint8Array, lane?: number): boolean {
    // This process may be a copy. A peer that has just restarted cannot tell, and would count its votes.
    if (this.#context.contestedBy.size > 0) return false;
    const link = this.#links.get(to);
    return link?.send(channel, frame, lane) ?? false;
  }

  onFrame(channel: Channel, handler: FrameHandler): void {
    if (this.#handlers[channel] !== null) throw new Error(`invariant: channel ${channel} has a handler already`);
    this.#handlers[channel] = handler;
  }

  onPeer(listener: PeerListener): void {
    this.#listeners.push(listener);
  }

  setPeers(peers: ReadonlyMap<NodeId, PeerAddress>): void {
    if (this.#closing !== null) return;
    const before = this.#peers;
    this.#peers = new Map(peers);
    const lost: NodeId[] = [];
    for (const [node, link] of this.#links) {
      if (this.#peers.has(node)) continue;
      if (link.isUp) lost.push(node);
      link.close();
      this.#links.delete(node);
    }
    for (const [node, inbound] of this.#inbound) {
      if (before.has(node) && !this.#peers.has(node)) inbound.close('peer removed');
      else inbound.recheck();
    }
    for (const [node, address] of this.#peers) {
      if (node === this.self) continue;
      const link = this.#links.get(node);
      if (link !== undefined) {
        link.update(address);
      } else {
        const created = new PeerLink(this.#context, node, address);
        this.#links.set(node, created);
        created.dial();
        this.#trySourceIp(node);
      }
    }
    // Emit last, because listeners may call `setPeers` again.
    for (const node of lost) this.#context.emit(node, { kind: 'lost' });
  }

  ipOf(peer: NodeId): string | undefined {
    return this.#links.get(peer)?.ip;
  }

  suggestIp(peer: NodeId, ip: string): void {
    void this.#links.get(peer)?.tryIp(ip, (address) => this.discover(address, this.#quietContext));
  }

  #trySourceIp(peer: NodeId): void {
    const inbound = this.#inbound.get(peer);
    if (inbound !== undefined) this.suggestIp(peer, inbound.ip);
  }

  async discover(address: string, context = this.#context): Promise<DiscoveredNode | null> {
    if (this.#closing !== null) return null;
    const discovery = new Discovery(context, address);
    this.#discoveries.add(discovery);
    const found = await discovery.result;
    this.#discoveries.delete(discovery);
    return found;
  }

  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    this.#tickTimer?.cancel();
    for (const link of this.#links.values()) link.close();
    this.#links.clear();
    for (const discovery of this.#discoveries) discovery.cancel();
    for (const inbound of [...this.#accepted]) inbound.close(null);
    await this.#listener!.close();
  }

  #armTick(): void {
    this.#tickTimer = every(this.#context.clock, TICK_MS, () => {
      this.#checkNotDuplicate();
      for (const link of [...this.#links.values()]) link.tick();
      for (const inbound of [...this.#inbound.values()]) inbound.tick();
      for (const node of this.#inbound.keys()) this.#trySourceIp(node);
    });
  }

  // ---- InboundOwner

  expectedIncarnation(node: NodeId): string | null {
    return this.#peers.get(node)?.incarnation ?? null;
  }

  admit(peer: Identity): Admission {
    return this.#options.admit?.(peer) ?? null;
  }

  connectionFrom(node: NodeId): InboundConnection | undefined {
    return this.#inbound.get(node);
  }

  accepted(connection: InboundConnection): void {
    const node = connection.peer!.node;
    const before = this.#inbound.get(node);
    this.#inbound.set(node, connection);
    // Reconnecting is routine when a new node learns its cluster id.
    before?.close(before.peer?.clusterId === null ? null : 'peer reconnected');
    this.#links.get(node)?.peerDialled();
    this.#trySourceIp(node);
    this.#listener!.keep(connection.remote);
    const unknown = [...this.#inbound].filter(([id]) => !this.#peers.has(id));
    // Not reported: the sender chooses the node name, which would defeat the log's rate limit.
    if (unknown.length > this.#context.limits.unknownPeers) unknown[0]![1].close(null);
  }

  closed(connection: InboundConnection): void {
    this.#accepted.delete(connection);
    const node = connection.peer?.node;
    if (node !== undefined && this.#inbound.get(node) === connection) this.#inbound.delete(node);
  }

  deliver(from: NodeId, channel: Channel, frame: Buffer): void {
    this.#handlers[channel]?.(from, frame);
  }
}
