/**
 * Identifies the node at an address by sending a hello without a target on a short-lived connection.
 *
 * A host name can resolve to several nodes, including this one and others waiting to join. Its addresses are tried in
 * turn until one belongs to a cluster.
 */
import { isIP, type Socket } from 'node:net';
import type { DiscoveredNode, Timer } from '../ports.ts';
import { parseAddress } from './address.ts';
import {
  checkIdentity,
  decodeHelloResponse,
  encodeHello,
  formatRejection,
  type HandshakeMessage,
  HandshakeReader,
  PROTOCOL_VERSION,
} from './handshake.ts';
import type { LinkContext, TransportEvent } from './link-context.ts';
import { MalformedFrame } from './malformed-frame.ts';
import { PeerCertificate, tlsProblem } from './peer-tls.ts';
import { dial } from './tcp-sockets.ts';

export class Discovery {
  readonly #result = Promise.withResolvers<DiscoveredNode | null>();
  /** The node found, or null on a timeout, rejection or protocol error. Never rejects. */
  readonly result: Promise<DiscoveredNode | null> = this.#result.promise;
  readonly #context: LinkContext;
  readonly #address: string;
  readonly #tried = new Set<string>();
  /** The result if no cluster member responds. */
  #fallback: DiscoveredNode | null = null;
  #socket: Socket | null = null;
  #deadline: Timer | null = null;

  /** Starts connecting immediately. */
  constructor(context: LinkContext, address: string) {
    this.#context = context;
    this.#address = address;
    this.#dial();
  }

  /** True until the host has accepted the TCP connection, which it does even if its process is busy. */
  get isConnecting(): boolean {
    return this.#socket?.connecting === true;
  }

  cancel(): void {
    this.#end(null);
  }

  #dial(): void {
    const { clock, limits, counters, tls } = this.#context;
    const to = parseAddress(this.#address);
    if (to === null) {
      this.#report('outbound_broken', `invalid address: ${this.#address}`);
      this.#end(null);
      return;
    }
    counters.dials++;
    const { socket, ready } = dial(to, tls, this.#tried);
    const reader = new HandshakeReader();
    this.#socket = socket;
    this.#deadline ??= clock.after(limits.handshakeMs, () => this.#end(null));
    socket.on('error', (error) => {
      const problem = tlsProblem(socket, error);
      if (problem !== null) this.#rejected(problem, null);
    });
    socket.once(ready, () => socket.write(encodeHello({ ...this.#context.identity(), target: null })));
    socket.on('data', (chunk: Buffer) => this.#onData(socket, reader, chunk));
    socket.once('close', () => {
      if (socket === this.#socket) this.#end(null);
    });
  }

  #onData(socket: Socket, reader: HandshakeReader, chunk: Buffer): void {
    if (socket !== this.#socket) return;
    try {
      const handshake = reader.push(chunk);
      if (handshake !== null) this.#onResponse(socket, this.#read(socket, handshake));
    } catch (error) {
      if (!(error instanceof MalformedFrame)) throw error;
      this.#report('outbound_broken', error.message);
      this.#end(null);
    }
  }

  #onResponse(socket: Socket, found: DiscoveredNode | null): void {
    const self = this.#context.identity().node;
    const { remoteAddress } = socket;
    const isClusterMember = found !== null && found.node !== self && found.clusterId !== null;
    const isOnlyAddress = isIP(parseAddress(this.#address)!.host) !== 0 || remoteAddress === undefined;
    if (found === null || isClusterMember || isOnlyAddress || this.#tried.has(remoteAddress)) {
      this.#end(found);
      return;
    }
    if (this.#fallback === null || this.#fallback.node === self) this.#fallback = found;
    this.#tried.add(remoteAddress);
    socket.destroy();
    this.#dial();
  }

  /** Throws `MalformedFrame`. */
  #read(socket: Socket, handshake: HandshakeMessage): DiscoveredNode | null {
    if (handshake.version !== PROTOCOL_VERSION) {
      const detail = `${this.#address} speaks protocol version ${handshake.version}, we speak ${PROTOCOL_VERSION}`;
      return this.#rejected(formatRejection({ name: 'unknown_version', detail }), null);
    }
    const { rejection, node, incarnation, clusterId } = decodeHelloResponse(handshake.body);
    const impostor = new PeerCertificate(this.#context, socket).check(node);
    if (impostor !== null) return this.#rejected(impostor, null);
    // A node that has lost its disk must find the cluster in order to be readmitted.
    if (rejection?.name === 'wrong_incarnation') return { node, incarnation, clusterId };
    const reason = rejection ?? checkIdentity(this.#context.identity(), { node, incarnation, clusterId }, null);
    return reason === null ? { node, incarnation, clusterId } : this.#rejected(formatRejection(reason), node);
  }

  #rejected(reason: string, node: string | null): null {
    this.#report('outbound_refused', reason, node);
    return null;
  }

  #end(found: DiscoveredNode | null): void {
    this.#deadline?.cancel();
    const socket = this.#socket;
    this.#socket = null;
    socket?.destroy();
    this.#result.resolve(found ?? this.#fallback);
  }

  #report(name: TransportEvent['name'], reason: string, node: string | null = null): void {
    this.#context.report({ name, node, remote: this.#address, reason });
  }
}
