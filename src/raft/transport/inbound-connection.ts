/**
 * The receiving end of a peer connection. After the handshake it sends back only cumulative byte counts, which the
 * sender uses for liveness and snapshot flow control.
 */
import type { Socket } from 'node:net';
import type { NodeId } from '../core/index.ts';
import type { Channel, Timer } from '../ports.ts';
import {
  type Admission,
  checkInbound,
  checkTarget,
  clusterIdStillMatches,
  decodeHello,
  encodeHelloResponse,
  formatRejection,
  type HandshakeMessage,
  HandshakeReader,
  type Identity,
  PROTOCOL_VERSION,
  type Rejection,
} from './handshake.ts';
import { type LinkContext, SILENT_TICKS, TICK_MS, type TransportEvent } from './link-context.ts';
import { MalformedFrame } from './malformed-frame.ts';
import { PeerCertificate } from './peer-tls.ts';
import { remoteName } from './tcp-sockets.ts';
import { FrameParser } from './wire-frame.ts';

/** Received bytes are acknowledged at this interval, and on every tick. */
const ACK_EVERY_BYTES = 128 * 1024;
/** A rejection can quote peer input and must fit a 4 KiB handshake at three bytes per character. */
const MAX_DETAIL_CHARS = 1_000;
/** TCP keep-alive delay, which frees the sockets of dead hosts. */
const KEEP_ALIVE_MS = 30_000;

export interface InboundOwner {
  /** Returns the incarnation expected of a peer, or null if unknown. */
  expectedIncarnation(node: NodeId): string | null;
  /** Returns an application-level reason to reject the peer, or null. */
  admit(peer: Identity): Admission;
  /** Returns the open connection from the node, if any. */
  connectionFrom(node: NodeId): InboundConnection | undefined;
  accepted(connection: InboundConnection): void;
  closed(connection: InboundConnection): void;
  deliver(from: NodeId, channel: Channel, frame: Buffer): void;
}

export class InboundConnection {
  readonly #context: LinkContext;
  readonly #owner: InboundOwner;
  readonly #socket: Socket;
  readonly remote: string;
  readonly ip: string;
  readonly #reader = new HandshakeReader();
  readonly #parser: FrameParser;
  readonly #certificate: PeerCertificate;
  #untrustedMs = 0;
  #own: Identity;
  #peer: Identity | null = null;
  /** `closing`: a rejection or discovery response has been sent. */
  #phase: 'handshake' | 'open' | 'closing' | 'closed' = 'handshake';
  #deadline: Timer;
  #receivedBytes = 0;
  #ackedBytes = 0;
  #ticksSinceFrame = Number.POSITIVE_INFINITY;

  constructor(context: LinkContext, owner: InboundOwner, socket: Socket) {
    this.#context = context;
    this.#owner = owner;
    this.#socket = socket;
    this.remote = remoteName(socket);
    // A listener on `::` sees IPv4 addresses in their IPv6 form.
    this.ip = socket.remoteAddress?.replace(/^::ffff:/, '') ?? '';
    this.#certificate = new PeerCertificate(context, socket);
    this.#own = context.identity();
    this.#parser = new FrameParser(context.limits.frameBytes, (channel, frame) => {
      owner.deliver(this.#peer!.node, channel, frame);
    });
    this.#deadline = context.clock.after(context.limits.handshakeMs, () => this.close('handshake timed out'));
    socket.setKeepAlive(true, KEEP_ALIVE_MS);
    socket.on('error', () => {
      // Handled by the 'close' event that follows.
    });
    socket.on('data', (chunk: Buffer) => this.#onData(chunk));
    // A peer that renews its connection waits for this.
    socket.once('end', () => this.#phase === 'open' && this.#sendCount());
    socket.once('close', () => this.close(null));
  }

  /** The peer, once it is accepted. */
  get peer(): Identity | null {
    return this.#peer;
  }

  /** Closes the connection and reports `reason`, unless it is null. */
  close(reason: string | null): void {
    if (this.#phase === 'closed') return;
    if (reason !== null && this.#phase !== 'closing') this.#report('inbound_broken', reason);
    this.#phase = 'closed';
    this.#deadline.cancel();
    this.#parser.stop();
    this.#socket.destroy();
    this.#owner.closed(this);
  }

  /** Closes the connection if the peer would no longer pass the handshake. */
  recheck(): void {
    if (this.#phase !== 'open') return;
    const rejection = this.#checkPeer(this.#peer!);
    if (rejection !== null) this.close(formatRejection(rejection));
    else this.#checkCluster();
  }

  /** Acknowledges the bytes received so far, and rechecks the certificate. */
  tick(): void {
    this.#ticksSinceFrame++;
    this.#untrustedMs = this.#certificate.isTrusted ? 0 : this.#untrustedMs + TICK_MS;
    if (this.#untrustedMs >= this.#context.limits.untrustedMs) this.close('its certificate is no longer trusted');
    if (this.#phase === 'open' && this.#checkCluster()) this.#acknowledge();
  }

  #onData(chunk: Buffer): void {
    try {
      if (this.#phase === 'open') {
        this.#onFrames(chunk);
      } else if (this.#phase === 'handshake') {
        const handshake = this.#reader.push(chunk);
        if (handshake !== null) this.#onHello(handshake);
      } else {
        // Read nothing more from a peer that was not accepted.
        this.#socket.pause();
      }
    } catch (error) {
      if (!(error instanceof MalformedFrame)) throw error;
      this.close(error.message);
    }
  }

  #onHello(handshake: HandshakeMessage): void {
    if (handshake.version !== PROTOCOL_VERSION) {
      const detail = `${this.#own.node} speaks protocol version ${PROTOCOL_VERSION}, not ${handshake.version}`;
      this.#reject(null, { name: 'unknown_version', detail });
      return;
    }
    const hello = decodeHello(handshake.body);
    const impostor = this.#certificate.check(hello.node);
    if (impostor !== null) {
      this.#report('inbound_refused', impostor);
      // A response would reveal the cluster's identity.
      this.close(null);
      return;
    }
    this.#own = this.#context.identity();
    const rejection = checkTarget(this.#own.node, hello.target) ?? this.#checkPeer(hello);
    if (rejection !== null) {
      this.#reject(hello.node, rejection);
      return;
    }
    if (hello.target === null) {
      this.#respondAndClose(null);
      return;
    }
    const current = this.#owner.connectionFrom(hello.node);
    if (current?.isInUseBy(hello)) {
      // If the other end has been closed without our noticing, its host responds to this with a reset.
      current.#sendCount();
      this.#reject(hello.node, {
        name: 'duplicate',
        detail: `${hello.node} is still connected from ${current.remote}`,
      });
      return;
    }
    this.#deadline.cancel();
    this.#peer = { clusterId: hello.clusterId, node: hello.node, incarnation: hello.incarnation };
    this.#phase = 'open';
    this.#socket.write(this.#encodeResponse(null));
    this.#owner.accepted(this);
    if (handshake.rest.length > 0) this.#onFrames(handshake.rest);
  }

  /**
   * A process closes its connection before it opens the next. If this one is still in use, a hello with the same
   * identity may thus come from a copy of the peer's data directory, which must not displace it.
   */
  isInUseBy({ incarnation, clusterId }: Identity): boolean {
    const isSame = incarnation === this.#peer!.incarnation && clusterId === this.#peer!.clusterId;
    return isSame && this.#ticksSinceFrame <= SILENT_TICKS && !this.#socket.readableEnded;
  }

  #checkPeer(peer: Identity): Rejection | null {
    const owner = this.#owner;
    return checkInbound(this.#own, peer, owner.expectedIncarnation(peer.node), () => owner.admit(peer));
  }

  #reject(node: NodeId | null, rejection: Rejection): void {
    this.#report('inbound_refused', formatRejection(rejection), node);
    this.#respondAndClose({ ...rejection, detail: rejection.detail.slice(0, MAX_DETAIL_CHARS) });
  }

  /** Responds and half-closes. The handshake deadline closes the socket if the peer does not. */
  #respondAndClose(rejection: Rejection | null): void {
    this.#phase = 'closing';
    this.#socket.end(this.#encodeResponse(rejection));
  }

  #encodeResponse(rejection: Rejection | null): Buffer {
    return encodeHelloResponse({ ...this.#own, rejection, maxFrameBytes: this.#context.limits.frameBytes });
  }

  #onFrames(chunk: Buffer): void {
    if (this.#phase !== 'open' || !this.#checkCluster()) return;
    this.#ticksSinceFrame = 0;
    this.#parser.push(chunk);
    this.#receivedBytes += chunk.length;
    if (this.#receivedBytes - this.#ackedBytes >= ACK_EVERY_BYTES) this.#acknowledge();
  }

  #acknowledge(): void {
    // Acknowledgements are cumulative, so skip this one if the previous one is still buffered.
    if (this.#phase !== 'open' || this.#receivedBytes === this.#ackedBytes || this.#socket.writableLength > 0) return;
    this.#sendCount();
  }

  #sendCount(): void {
    this.#ackedBytes = this.#receivedBytes;
    const count = Buffer.allocUnsafe(8);
    count.writeBigUInt64LE(BigInt(this.#receivedBytes));
    this.#socket.write(count);
  }

  #checkCluster(): boolean {
    const now = this.#context.identity().clusterId;
    if (clusterIdStillMatches(this.#own.clusterId, this.#peer!.clusterId, now)) return true;
    // Repeating the handshake is routine when a new node learns its cluster id.
    this.close(this.#own.clusterId === null ? null : 'the cluster id changed since the handshake');
    return false;
  }

  #report(name: TransportEvent['name'], reason: string, node: NodeId | null = this.#peer?.node ?? null): void {
    this.#context.report({ name, node, remote: this.remote, reason });
  }
}
