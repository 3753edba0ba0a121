/**
 * One question on a connection of its own: who listens at an address? A hello without a target, the answer, the end. It
 * makes this node no peer of the one it asks; whoever wants to be one dials it by name.
 *
 * A host name may stand for several nodes, such as that of a service. Then this very node is the first that resolvers name, and beside it
 * may be others that wait to join: so all are asked in turn until one belongs to a cluster.
 */
import { isIP, type Socket } from 'node:net';
import type { DiscoveredNode, Timer } from '../ports.js';
import { parseAddress } from './address.js';
import {
  checkIdentity,
  decodeHelloResponse,
  encodeHello,
  formatRejection,
  type HandshakeMessage,
  HandshakeReader,
  PROTOCOL_VERSION,
} from './handshake.js';
import type { LinkContext, TransportEvent } from './link-context.js';
import { MalformedFrame } from './malformed-frame.js';
import { dial } from './tcp-sockets.js';

export class Discovery {
  /** Who is there, or null: nobody answered in time, was refused, or was no node of this protocol version. Never rejects. */
  readonly result: Promise<DiscoveredNode | null>;
  readonly #context: LinkContext;
  readonly #address: string;
  readonly #asked = new Set<string>();
  /** Who it is if nobody better answers. */
  #otherwise: DiscoveredNode | null = null;
  #socket: Socket | null = null;
  #deadline: Timer | null = null;
  #resolve: (found: DiscoveredNode | null) => void = () => {};

  /** Dials at once. */
  constructor(context: LinkContext, address: string) {
    this.#context = context;
    this.#address = address;
    this.result = new Promise((resolve) => {
      this.#resolve = resolve;
    });
    this.#dial();
  }

  /** Nobody wants to know any more. */
  cancel(): void {
    this.#end(null);
  }

  #dial(): void {
    const { clock, limits, counters, tls } = this.#context;
    const to = parseAddress(this.#address);
    if (to === null) {
      this.#report('outbound_broken', `not an address: ${this.#address}`);
      this.#end(null);
      return;
    }
    counters.dials++;
    const { socket, ready } = dial(to, tls, this.#asked);
    const reader = new HandshakeReader();
    this.#socket = socket;
    this.#deadline ??= clock.after(limits.handshakeMs, () => this.#end(null));
    socket.on('error', () => {
      // 'close' follows and says all that matters.
    });
    socket.once(ready, () => socket.write(encodeHello({ ...this.#context.identity(), target: null })));
    socket.on('data', (chunk) => this.#onData(socket, reader, chunk));
    socket.once('close', () => {
      if (socket === this.#socket) this.#end(null);
    });
  }

  #onData(socket: Socket, reader: HandshakeReader, chunk: Buffer): void {
    if (socket !== this.#socket) return;
    try {
      const greeting = reader.push(chunk);
      if (greeting !== null) this.#onAnswer(socket, this.#read(greeting));
    } catch (error) {
      if (!(error instanceof MalformedFrame)) throw error;
      this.#context.counters.malformed++;
      this.#report('outbound_broken', error.message);
      this.#end(null);
    }
  }

  #onAnswer(socket: Socket, found: DiscoveredNode | null): void {
    const self = this.#context.identity().node;
    const { remoteAddress } = socket;
    const isSought = found !== null && found.node !== self && found.clusterId !== null;
    const isAlone = isIP(parseAddress(this.#address)!.host) !== 0 || remoteAddress === undefined;
    if (found === null || isSought || isAlone || this.#asked.has(remoteAddress)) {
      this.#end(found);
      return;
    }
    if (this.#otherwise === null || this.#otherwise.node === self) this.#otherwise = found;
    this.#asked.add(remoteAddress);
    socket.destroy();
    this.#dial();
  }

  /** Throws `MalformedFrame`. */
  #read(greeting: HandshakeMessage): DiscoveredNode | null {
    if (greeting.version !== PROTOCOL_VERSION) {
      const detail = `${this.#address} speaks protocol version ${greeting.version}, we speak ${PROTOCOL_VERSION}`;
      return this.#refused(formatRejection({ name: 'unknown_version', detail }), null);
    }
    const { rejection: refusal, node, incarnation, clusterId } = decodeHelloResponse(greeting.body);
    const why = refusal ?? checkIdentity(this.#context.identity(), { node, incarnation, clusterId }, null);
    return why === null ? { node, incarnation, clusterId } : this.#refused(formatRejection(why), node);
  }

  #refused(reason: string, node: string | null): null {
    this.#context.counters.refusals++;
    this.#report('outbound_refused', reason, node);
    return null;
  }

  #end(found: DiscoveredNode | null): void {
    this.#deadline?.cancel();
    const socket = this.#socket;
    this.#socket = null;
    socket?.destroy();
    this.#resolve(found ?? this.#otherwise);
  }

  #report(name: TransportEvent['name'], reason: string, node: string | null = null): void {
    this.#context.report({ name, node, remote: this.#address, reason });
  }
}
