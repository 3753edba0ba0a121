/** The limits, counters, events and write buffer shared by all connections of a transport. */
import type { Socket } from 'node:net';
import type { NodeId } from '../core/index.ts';
import type { Clock, PeerEvent, Random } from '../ports.ts';
import type { Identity } from './handshake.ts';
import type { PeerTls } from './peer-tls.ts';
import type { QueueLimits } from './send-queue.ts';
import { FRAGMENT_BYTES } from './wire-frame.ts';

export interface TransportLimits {
  /** Bigger frames are neither sent nor accepted. */
  readonly frameBytes: number;
  /** Per peer and channel. */
  readonly queue: QueueLimits;
  /** Limit of the socket's write buffer. Further frames stay in the send queue, where they can be prioritized. */
  readonly socketBytes: number;
  /** Snapshot frames pause at this many unacknowledged bytes. At least 256 KiB, twice the acknowledgement interval. */
  readonly snapshotWindowBytes: number;
  /** Timeout for connecting and completing the handshake. */
  readonly handshakeMs: number;
  /** Limit on inbound connections without a completed handshake. The oldest is closed for a new one. */
  readonly handshakes: number;
  /** Limit on inbound connections from nodes that are not peers. The oldest is closed for a new one. */
  readonly unknownPeers: number;
  /** A connection is closed after this long without acknowledgement of sent data. Rounded up to seconds. */
  readonly stallMs: number;
  /** Delay before an outbound connection switches to new credentials, in which the peer can load a new CA too. */
  readonly renewMs: number;
  /** How long an inbound connection outlasts the trust in its certificate. Lets the peer renew it first. */
  readonly untrustedMs: number;
  readonly backoffMinMs: number;
  readonly backoffMaxMs: number;
}

/** The interval at which connections are checked. */
export const TICK_MS = 1000;
/** Heartbeats and acknowledgements come once per tick, so a healthy connection can miss one tick but not two. */
export const SILENT_TICKS = 2;
const MIB = 1024 * 1024;

export const DEFAULT_LIMITS: TransportLimits = {
  frameBytes: 64 * MIB,
  queue: { raftBytes: 64 * MIB, rpcBytes: 64 * MIB, snapshotBytes: 16 * MIB },
  socketBytes: 256 * 1024,
  snapshotWindowBytes: 512 * 1024,
  handshakeMs: 3000,
  handshakes: 1024,
  unknownPeers: 256,
  stallMs: 10_000,
  renewMs: 3000,
  untrustedMs: 8000,
  backoffMinMs: 50,
  backoffMaxMs: 1000,
};

/** A diagnostic event for the log. */
export interface TransportEvent {
  readonly name:
    | 'inbound_refused'
    | 'inbound_broken'
    | 'outbound_refused'
    | 'outbound_broken'
    | 'frame_too_large'
    | 'listener';
  /** The peer, if known. */
  readonly node: NodeId | null;
  readonly remote: string;
  readonly reason: string;
}

/** The first three fields are gauges. The rest are totals since the transport was opened. */
export interface TransportStats {
  /** Established outbound connections. */
  readonly connected: number;
  /** Established inbound connections. */
  readonly inbound: number;
  /** Bytes in all send queues, including per-frame overhead. */
  readonly queuedBytes: number;
  readonly writes: number;
  readonly dials: number;
}

export interface LinkContext {
  readonly clock: Clock;
  readonly random: Random;
  readonly limits: TransportLimits;
  tls: PeerTls | undefined;
  readonly counters: { writes: number; dials: number };
  readonly writer: SocketWriter;
  /** The peers that have never accepted this process, and currently reject it as a duplicate. */
  readonly contestedBy: Set<NodeId>;
  /** This node's current identity. The cluster id is set when it joins. */
  identity(): Identity;
  emit(peer: NodeId, event: PeerEvent): void;
  report(event: TransportEvent): void;
}

/**
 * A reusable buffer for socket writes: copying small frames into it is cheaper than a vectored write. If the kernel
 * does not accept a write immediately, the socket keeps the buffer and a new one is allocated.
 */
export class SocketWriter {
  buffer: Buffer;

  constructor(sizeBytes: number) {
    this.buffer = Buffer.allocUnsafeSlow(Math.max(sizeBytes, 2 * FRAGMENT_BYTES));
  }

  /** Writes the first `bytes` bytes of `buffer`. */
  write(socket: Socket, bytes: number): void {
    // A TLS socket never completes a write immediately.
    if (socket.writableLength > 0 || 'encrypted' in socket) {
      socket.write(Buffer.from(this.buffer.subarray(0, bytes)));
      return;
    }
    socket.write(this.buffer.subarray(0, bytes));
    if (socket.writableLength > 0) this.buffer = Buffer.allocUnsafeSlow(this.buffer.length);
  }
}
