/**
 * A peer connection through a proxy. All nodes dial the same address, so the proxy identifies the source from the
 * handshake, which it forwards unchanged.
 */
import { connect, type Socket } from 'node:net';
import { decodeHello, HandshakeReader } from '../../../raft/index.ts';
import { nodeOfWorker } from '../../../raft/transport/worker-id.ts';
import { BytePipe } from './byte-pipe.ts';
import type { Direction, LinkConditions } from './links.ts';

/** Called for each connection. Returns the function that sees the bytes that `from` sends after its handshake. */
export type Tap = (from: string) => (bytes: Buffer) => void;

export interface ProxiedPorts {
  /** The node behind this proxy. */
  readonly target: string;
  readonly host: string;
  readonly port: number;
  readonly conditions: (direction: Direction) => LinkConditions;
  readonly chance: () => number;
  readonly tap: Tap;
  readonly closed: (connection: ProxiedConnection) => void;
}

export class ProxiedConnection {
  readonly #ports: ProxiedPorts;
  readonly #dialer: Socket;
  readonly #handshake = new HandshakeReader();
  readonly #early: Buffer[] = [];
  #upstream: Socket | null = null;
  #pipes: readonly BytePipe[] = [];
  #from: string | null = null;
  #ended = false;

  constructor(dialer: Socket, ports: ProxiedPorts) {
    this.#ports = ports;
    this.#dialer = dialer;
    dialer.setNoDelay(true);
    dialer.on('data', (chunk: Buffer) => this.#readHandshake(chunk));
    dialer.on('error', () => this.end());
    dialer.on('close', () => this.end());
  }

  /** Source node; null until the handshake arrives. */
  get from(): string | null {
    return this.#from;
  }

  /** The node behind the proxy when the connection opened. */
  get target(): string {
    return this.#ports.target;
  }

  #readHandshake(chunk: Buffer): void {
    this.#early.push(chunk);
    let rest: Buffer;
    try {
      const handshake = this.#handshake.push(chunk);
      if (handshake === null) return;
      this.#from = nodeOfWorker(decodeHello(handshake.body).node);
      ({ rest } = handshake);
    } catch {
      // Not a peer handshake.
      this.end();
      return;
    }
    this.#join(this.#from);
    const observe = this.#ports.tap(this.#from);
    observe(rest);
    this.#dialer.on('data', observe);
  }

  #join(from: string): void {
    const { target, host, port, conditions, chance } = this.#ports;
    const upstream = connect({ host, port, noDelay: true });
    this.#upstream = upstream;
    const reset = (): void => this.end();
    const outbound = new BytePipe(this.#dialer, upstream, {
      conditions: () => conditions({ from, to: target }),
      chance,
      reset,
    });
    const inbound = new BytePipe(upstream, this.#dialer, {
      conditions: () => conditions({ from: target, to: from }),
      chance,
      reset,
    });
    this.#pipes = [outbound, inbound];
    this.#dialer.removeAllListeners('data');
    this.#dialer.on('data', (chunk: Buffer) => outbound.push(chunk));
    upstream.on('data', (chunk: Buffer) => inbound.push(chunk));
    upstream.on('error', reset);
    upstream.on('close', reset);
    for (const chunk of this.#early.splice(0)) outbound.push(chunk);
  }

  /** Call when link conditions change. */
  flush(): void {
    for (const pipe of this.#pipes) pipe.flush();
  }

  /** Resets both ends. */
  end(): void {
    if (this.#ended) return;
    this.#ended = true;
    for (const pipe of this.#pipes) pipe.close();
    this.#dialer.resetAndDestroy();
    this.#upstream?.resetAndDestroy();
    this.#ports.closed(this);
  }
}
