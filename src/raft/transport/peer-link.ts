/**
 * The outbound connection to one peer: dials, sends frames and reconnects. After the handshake, the peer sends back
 * only acknowledgements, each the total number of bytes received as a u64.
 *
 *   waiting ──dial──► dialling ──handshake──► up
 *      ▲                 │                     │
 *      └──── backoff ◄───┴────── error ◄───────┘     a stable connection is redialled without backoff
 *
 * TLS checks certificates only in its handshake, so a change of credentials needs a new connection. The link renews it
 * without losing frames: it half-closes, waits until all bytes are acknowledged and redials, queueing frames meanwhile.
 */
import { isIP, type Socket } from 'node:net';
import type { NodeId } from '../core/index.ts';
import { Channel, type DiscoveredNode, type PeerAddress, type PeerEvent, type Timer } from '../ports.ts';
import { parseAddress } from './address.ts';
import {
  checkIdentity,
  checkTarget,
  clusterIdStillMatches,
  decodeHelloResponse,
  encodeHello,
  formatRejection,
  type HandshakeMessage,
  HandshakeReader,
  type Identity,
  PROTOCOL_VERSION,
  type Rejection,
  rejectedEvent,
} from './handshake.ts';
import { type LinkContext, SILENT_TICKS, TICK_MS } from './link-context.ts';
import { MalformedFrame } from './malformed-frame.ts';
import { PeerCertificate, type PeerTls, tlsProblem } from './peer-tls.ts';
import { SendQueue } from './send-queue.ts';
import { dial } from './tcp-sockets.ts';

/** A connection that lasted this long is redialled immediately. */
const STABLE_AFTER_MS = 1000;
/** A dial older than this is restarted when the peer connects to us. */
const STALE_DIAL_MS = 200;
/**
 * A peer also rejects a node as a duplicate while its previous connection has been silent for less than 3 s, as after a
 * quick move. This many rejections in a row, at this backoff, take longer than that.
 */
const MAX_DUPLICATE_REJECTIONS = 25;
const MAX_DUPLICATE_BACKOFF_MS = 320;
const ACK_BYTES = 8;

interface CloseCause {
  readonly reason: string;
  readonly rejection?: Rejection;
  /** The peer, if the rejection is its own. */
  readonly rejectedBy?: Identity | undefined;
  readonly gone?: boolean;
  readonly isDuplicate?: boolean;
}

export class PeerLink {
  readonly #context: LinkContext;
  readonly #peer: NodeId;
  readonly #queue: SendQueue;
  readonly #onDrain = (): void => this.#flush();
  readonly #flushDueNow = (): void => {
    this.#dueNow = false;
    this.#flush();
  };
  readonly #flushDueSoon = (): void => {
    this.#dueSoon = false;
    this.#flush();
  };
  #address: PeerAddress;
  #phase: 'waiting' | 'dialling' | 'up' | 'closed' = 'waiting';
  #socket: Socket | null = null;
  /** The backoff timer while waiting, or the handshake timeout while dialling. */
  #timer: Timer | null = null;
  #sinceMs = 0;
  #backoffMs: number;
  #own: Identity;
  #remote: Identity | null = null;
  #dialledWith: PeerTls | undefined;
  #certificate: PeerCertificate | null = null;
  /** For how long the credentials of either side have been out of date. */
  #outdatedMs = 0;
  #renewing = false;
  #maxFrameBytes = 0;
  #sentBytes = 0;
  #ackedBytes = 0;
  #ackTail: Buffer = Buffer.alloc(0);
  #ackedAtTickBytes = 0;
  #stalledTicks = 0;
  /** True if the peer has connected to us since its last acknowledgement, as it does after a restart. */
  #mayHaveRestarted = false;
  #wasAccepted = false;
  #duplicateRejections = 0;
  /** The IP addresses that `tryIp` is probing. */
  readonly #probing = new Set<string>();
  /** Whether a flush is scheduled after the current callback, or after the current event loop iteration. */
  #dueNow = false;
  #dueSoon = false;
  /** Addresses at which a different node responded. A host name can resolve to several nodes. */
  readonly #wrongAddresses = new Set<string>();
  /** The last connection failure reported, to suppress repeats. */
  #lastReported: string | null = null;

  constructor(context: LinkContext, peer: NodeId, address: PeerAddress) {
    this.#context = context;
    this.#peer = peer;
    this.#address = address;
    this.#queue = new SendQueue(context.limits.queue);
    this.#backoffMs = context.limits.backoffMinMs;
    this.#own = context.identity();
  }

  get isUp(): boolean {
    return this.#phase === 'up' || this.#renewing;
  }

  /** True if the peer keeps hearing from another process with this node's identity. */
  get prefersAnotherProcess(): boolean {
    return this.#duplicateRejections >= MAX_DUPLICATE_REJECTIONS;
  }

  get queuedBytes(): number {
    return this.#queue.bytes;
  }

  /** The IP address at which the peer is connected, if its address has a host name. */
  get ip(): string | undefined {
    return this.isUp && this.#namedPort !== null ? this.#socket?.remoteAddress : undefined;
  }

  /** The port of the peer's address, or null unless that address has a host name. */
  get #namedPort(): number | null {
    const to = parseAddress(this.#address.address);
    return to === null || isIP(to.host) !== 0 ? null : to.port;
  }

  /** Updates the peer's address and incarnation, reconnecting if necessary. */
  update(address: PeerAddress): void {
    const moved = address.address !== this.#address.address;
    const incarnationChanged = address.incarnation !== this.#address.incarnation;
    this.#address = address;
    if (moved) {
      this.#end(this.#socket, { reason: `peer moved to ${address.address}` });
    } else if (incarnationChanged && this.#remote !== null) {
      const rejection = checkIdentity(this.#own, this.#remote, address.incarnation);
      if (rejection !== null) this.#end(this.#socket, { reason: formatRejection(rejection), rejection });
    }
    if ((moved || incarnationChanged) && this.#phase === 'waiting') this.dial();
  }

  /** Skips the backoff, because an inbound connection shows that the peer is up. */
  peerDialled(): void {
    this.#mayHaveRestarted = true;
    this.#backoffMs = this.#context.limits.backoffMinMs;
    const stale = this.#phase === 'dialling' && this.#context.clock.monotonicMs() - this.#sinceMs > STALE_DIAL_MS;
    if (stale && !this.#renewing) this.#abandon();
    if (this.#phase === 'waiting') this.dial();
  }

  close(): void {
    this.#abandon();
    this.#recordOutcome(false);
    this.#phase = 'closed';
    this.#queue.clear();
  }

  // ---- Connecting

  /**
   * Connects to `ip` if the peer responds there before its host name leads to it. DNS caches keep a missing or old
   * record for a while after a pod has started. The IP address may belong to a NAT gateway or a proxy, so it is probed
   * on a separate connection, whose failure neither delays the regular dial nor says anything about the peer.
   */
  async tryIp(ip: string, probe: (address: string) => Promise<DiscoveredNode | null>): Promise<void> {
    if (!this.#needsIp(ip) || this.#namedPort === null || this.#probing.has(ip) || isIP(ip) === 0) return;
    const { address } = this.#address;
    this.#probing.add(ip);
    const found = await probe(`${isIP(ip) === 6 ? `[${ip}]` : ip}:${this.#namedPort}`);
    this.#probing.delete(ip);
    if (found?.node !== this.#peer || found.incarnation !== (this.#address.incarnation ?? found.incarnation)) return;
    if (address !== this.#address.address || !this.#needsIp(ip)) return;
    this.#end(this.#socket, { reason: `peer moved to ${ip}` });
    // A listener may have closed the link, and a stable connection is redialled by name at once.
    if (this.#phase === 'closed') return;
    this.#abandon();
    this.dial(ip);
  }

  /** A connection to a machine that has vanished still counts as up, but is no longer acknowledged. */
  #needsIp(ip: string): boolean {
    if (this.isUp && !(this.#mayHaveRestarted && this.#stalledTicks >= SILENT_TICKS)) return false;
    return this.#phase !== 'closed' && this.#socket?.remoteAddress !== ip;
  }

  /** @param ip replaces the host of the peer's address for this attempt */
  dial(ip?: string): void {
    const { clock, limits, counters, tls } = this.#context;
    this.#timer?.cancel();
    const to = parseAddress(this.#address.address);
    if (to === null) {
      const reason = `invalid address: ${this.#address.address}`;
      if (this.#lastReported !== reason) this.#report('outbound_broken', reason);
      this.#lastReported = reason;
      this.#backOff();
      return;
    }
    counters.dials++;
    this.#phase = 'dialling';
    this.#sinceMs = clock.monotonicMs();
    const { socket, ready } = dial({ ...to, host: ip ?? to.host }, tls, this.#wrongAddresses);
    this.#socket = socket;
    this.#dialledWith = tls;
    this.#outdatedMs = 0;
    this.#timer = clock.after(limits.handshakeMs, () => this.#end(socket, { reason: 'handshake timed out' }));
    let failure: NodeJS.ErrnoException | null = null;
    const reader = new HandshakeReader();
    socket.on('error', (error) => {
      failure = error;
      const problem = tlsProblem(socket, error);
      if (problem !== null) this.#emitOnce(problem, { kind: 'rejected', reason: problem });
    });
    socket.once(ready, () => this.#sendHello(socket));
    socket.on('data', (chunk: Buffer) => this.#onData(socket, reader, chunk));
    socket.on('drain', this.#onDrain);
    socket.once('end', () => socket.destroy());
    socket.once('close', () => {
      const drained = this.#renewing && this.#phase === 'up' && this.#ackedBytes === this.#sentBytes;
      if (drained && socket === this.#socket) return this.dial();
      this.#end(socket, { reason: failure?.message ?? 'closed by the peer', gone: failure?.code === 'ECONNREFUSED' });
    });
  }

  #sendHello(socket: Socket): void {
    if (socket !== this.#socket) return;
    this.#own = this.#context.identity();
    socket.write(encodeHello({ ...this.#own, target: this.#peer }));
  }

  #onData(socket: Socket, reader: HandshakeReader, chunk: Buffer): void {
    if (socket !== this.#socket) return;
    try {
      if (this.#phase === 'up') {
        this.#onAcks(chunk);
      } else {
        const handshake = reader.push(chunk);
        if (handshake !== null) this.#onResponse(socket, handshake);
      }
    } catch (error) {
      if (!(error instanceof MalformedFrame)) throw error;
      this.#end(socket, { reason: error.message });
    }
  }

  #onResponse(socket: Socket, handshake: HandshakeMessage): void {
    if (handshake.version !== PROTOCOL_VERSION) {
      const detail = `${this.#peer} speaks protocol version ${handshake.version}, we speak ${PROTOCOL_VERSION}`;
      this.#reject(socket, { name: 'unknown_version', detail });
      return;
    }
    const response = decodeHelloResponse(handshake.body);
    this.#certificate = new PeerCertificate(this.#context, socket);
    // Only the intended peer is believed, since a rejection can tell this node that it was removed.
    const stranger = this.#certificate.check(response.node) ?? checkTarget(response.node, this.#peer)?.detail;
    if (stranger !== undefined) {
      this.#reject(socket, { name: 'wrong_node', detail: stranger });
      return;
    }
    const rejection = response.rejection ?? checkIdentity(this.#own, response, this.#address.incarnation);
    if (rejection?.name === 'duplicate') return this.#end(socket, { reason: rejection.detail, isDuplicate: true });
    if (rejection !== null) {
      this.#reject(socket, rejection, response.rejection === null ? undefined : response);
      return;
    }
    this.#remote = { clusterId: response.clusterId, node: response.node, incarnation: response.incarnation };
    this.#maxFrameBytes = Math.min(response.maxFrameBytes, this.#context.limits.frameBytes);
    this.#open(handshake.rest);
  }

  #open(rest: Buffer): void {
    const remote = this.#remote!;
    this.#timer?.cancel();
    this.#timer = null;
    this.#phase = 'up';
    this.#wasAccepted = true;
    this.#recordOutcome(false);
    this.#sinceMs = this.#context.clock.monotonicMs();
    this.#backoffMs = this.#context.limits.backoffMinMs;
    this.#sentBytes = 0;
    this.#ackedBytes = 0;
    this.#ackedAtTickBytes = 0;
    this.#stalledTicks = 0;
    this.#ackTail = Buffer.alloc(0);
    this.#lastReported = null;
    if (rest.length > 0) this.#onAcks(rest);
    if (this.#renewing) {
      this.#renewing = false;
      this.#flush();
    } else this.#context.emit(this.#peer, { kind: 'up', incarnation: remote.incarnation });
  }

  /** Records whether the latest dial was rejected as a duplicate. */
  #recordOutcome(isDuplicate: boolean): void {
    this.#duplicateRejections = isDuplicate ? this.#duplicateRejections + 1 : 0;
    this.#context.contestedBy[isDuplicate && !this.#wasAccepted ? 'add' : 'delete'](this.#peer);
    if (isDuplicate) this.#backoffMs = Math.min(this.#backoffMs, MAX_DUPLICATE_BACKOFF_MS);
  }

  #renewIfOutdated(): void {
    const { tls, clock, limits } = this.#context;
    if (tls === this.#dialledWith && this.#certificate!.isTrusted) return;
    this.#outdatedMs += TICK_MS;
    if (this.#outdatedMs < limits.renewMs) return;
    const socket = this.#socket!;
    this.#renewing = true;
    this.#queue.rewind();
    this.#timer = clock.after(limits.handshakeMs, () => this.#end(socket, { reason: 'renewal timed out' }));
    socket.end();
  }

  #reject(socket: Socket, rejection: Rejection, rejectedBy?: Identity): void {
    if (rejection.name === 'wrong_node' && socket.remoteAddress !== undefined)
      this.#wrongAddresses.add(socket.remoteAddress);
    this.#end(socket, { reason: formatRejection(rejection), rejection, rejectedBy });
  }

  // ---- Disconnecting

  #end(socket: Socket | null, cause: CloseCause): void {
    if (socket === null || socket !== this.#socket) return;
    const wasUp = this.isUp;
    // Two new nodes reconnect as soon as one of them learns the cluster id, which is no failure.
    const wasProvisional = this.#own.clusterId === null && this.#remote?.clusterId === null;
    const stable = wasUp && this.#context.clock.monotonicMs() - this.#sinceMs >= STABLE_AFTER_MS;
    this.#abandon();
    this.#recordOutcome(cause.isDuplicate === true);
    // Includes running out of addresses: the name may resolve differently by now.
    if (cause.rejection === undefined) this.#wrongAddresses.clear();
    if (wasUp && !wasProvisional) this.#report('outbound_broken', cause.reason);
    if (wasUp) this.#context.emit(this.#peer, { kind: 'lost' });
    if (cause.rejection !== undefined) {
      this.#emitOnce(cause.reason, rejectedEvent(cause.rejection, cause.rejectedBy));
    } else if (cause.gone === true) {
      this.#emitOnce('gone', { kind: 'gone' });
    }
    // A listener may have closed or redialled the link.
    if (this.#phase !== 'waiting' || this.#timer !== null) return;
    if (stable && cause.rejection === undefined) this.dial();
    else this.#backOff();
  }

  /** Drops the connection without emitting events. */
  #abandon(): void {
    this.#timer?.cancel();
    this.#timer = null;
    const socket = this.#socket;
    this.#socket = null;
    this.#remote = null;
    this.#renewing = false;
    this.#phase = 'waiting';
    this.#queue.clear();
    socket?.destroy();
  }

  #backOff(): void {
    const { clock, random, limits } = this.#context;
    const delayMs = this.#backoffMs * (0.5 + random.next() / 2);
    this.#backoffMs = Math.min(this.#backoffMs * 2, limits.backoffMaxMs);
    this.#timer = clock.after(delayMs, () => {
      this.#timer = null;
      if (this.#phase === 'waiting') this.dial();
    });
  }

  #emitOnce(key: string, event: PeerEvent): void {
    if (this.#lastReported === key) return;
    this.#lastReported = key;
    if (event.kind === 'rejected') this.#report('outbound_refused', event.reason);
    this.#context.emit(this.#peer, event);
  }

  #report(name: 'outbound_broken' | 'outbound_refused' | 'frame_too_large', reason: string): void {
    this.#context.report({ name, node: this.#peer, remote: this.#address.address, reason });
  }

  // ---- Sending

  send(channel: Channel, frame: Uint8Array, lane?: number): boolean {
    if (!this.isUp) return false;
    if (frame.length > this.#maxFrameBytes) {
      this.#report('frame_too_large', `frame of ${frame.length} bytes exceeds the limit of ${this.#maxFrameBytes}`);
      return false;
    }
    if (!this.#queue.push(channel, frame, lane)) return false;
    this.#schedule(channel);
    return true;
  }

  /**
   * Schedules a flush of all channels. Raft frames are already batched by the host, so they go right after the current
   * callback. Other frames wait for the end of the event loop iteration, to share one write.
   */
  #schedule(channel: Channel): void {
    if (channel === Channel.Raft) {
      if (this.#dueNow) return;
      this.#dueNow = true;
      process.nextTick(this.#flushDueNow);
    } else if (!this.#dueNow && !this.#dueSoon) {
      this.#dueSoon = true;
      this.#context.clock.soon(this.#flushDueSoon);
    }
  }

  #flush(): void {
    if (this.#phase !== 'up' || this.#renewing || !this.#checkCluster()) return;
    const { limits, writer, counters } = this.#context;
    const socket = this.#socket!;
    for (;;) {
      const freeBytes = limits.socketBytes - socket.writableLength;
      if (freeBytes <= 0) return;
      const credit = limits.snapshotWindowBytes - (this.#sentBytes - this.#ackedBytes);
      const bytes = this.#queue.fill(writer.buffer, freeBytes, credit);
      if (bytes === 0) return;
      this.#sentBytes += bytes;
      counters.writes++;
      writer.write(socket, bytes);
    }
  }

  #checkCluster(): boolean {
    const now = this.#context.identity().clusterId;
    if (clusterIdStillMatches(this.#own.clusterId, this.#remote!.clusterId, now)) return true;
    this.#end(this.#socket, { reason: 'the cluster id changed since the handshake' });
    return false;
  }

  #onAcks(chunk: Buffer): void {
    const bytes = this.#ackTail.length === 0 ? chunk : Buffer.concat([this.#ackTail, chunk]);
    const whole = bytes.length - (bytes.length % ACK_BYTES);
    this.#ackTail = bytes.subarray(whole);
    if (whole === 0) return;
    // Acknowledgements are cumulative, so only the last one matters.
    const acked = Number(bytes.readBigUInt64LE(whole - ACK_BYTES));
    if (acked < this.#ackedBytes || acked > this.#sentBytes) {
      throw new MalformedFrame(`${acked} bytes acknowledged of ${this.#sentBytes}`);
    }
    this.#ackedBytes = acked;
    this.#mayHaveRestarted = false;
    this.#flush();
  }

  /**
   * Detects a stalled connection. Counts ticks rather than time, so a local process pause is not blamed on the peer.
   */
  tick(): void {
    if (this.#phase !== 'up' || this.#renewing || !this.#checkCluster()) return;
    this.#renewIfOutdated();
    const waiting = this.#sentBytes > this.#ackedBytes && this.#ackedBytes === this.#ackedAtTickBytes;
    this.#stalledTicks = waiting ? this.#stalledTicks + 1 : 0;
    this.#ackedAtTickBytes = this.#ackedBytes;
    if (this.#stalledTicks * TICK_MS < this.#context.limits.stallMs) return;
    this.#end(this.#socket, { reason: `nothing acknowledged for ${this.#context.limits.stallMs} ms` });
  }
}
