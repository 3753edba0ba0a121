/**
 * Bounds the number of client connections without letting silent ones, or one client, lock others out.
 *
 * A connection is pending until its first request is admitted. At the limit, a new connection displaces a pending one.
 * Admitted connections never take the whole limit, so a new client can always be given a response: it replaces an idle
 * or stalled connection, or one of the client that has the most, or else gets 429.
 */

import type { Socket } from 'node:net';
import { tcpSocketOf } from '../../../node-internals.ts';
import { FairSet } from '../../api/limits/fair-set.ts';

const ADMITTED_SHARE = 7 / 8;
/**
 * The part of a lowered limit that stays in use. It is below `ADMITTED_SHARE` to leave room for new clients, because
 * the remaining connections may all be streams, which never become idle.
 */
const KEPT_SHARE = 3 / 4;
/**
 * A connection counts as idle after this long. Before that, its next write may be in transit, and closing it would
 * leave the client unsure of the outcome.
 */
export const IDLE_MS = 1_000;
/** Bounds the work for one rejected request. */
const MAX_SEARCHED = 1_024;

/**
 * At the limit, an admin's first connection may displace any other. A probe displaces only an unused connection,
 * because it is served even if it is not admitted.
 */
export type RequestKind = 'data' | 'admin' | 'probe';

/** The behaviour that differs between HTTP and Redis connections. */
export interface ConnectionProtocol {
  /** Sends an overload error to a pending connection that is about to be closed, in case a request is in transit. */
  reject(socket: Socket): void;
  /**
   * True if an admitted connection is idle or stalled.
   * @param requestMs `performance.now()` at its latest request
   */
  isUnused(socket: Socket, requestMs: number, nowMs: number): boolean;
}

export class ConnectionLimit {
  readonly #protocols = new WeakMap<Socket, ConnectionProtocol>();
  /**
   * Grouped by address and by whether a TLS handshake has begun. The largest group loses a connection first, so a flood
   * of silent connections does not displace handshakes, or the reverse.
   */
  readonly #pending = new FairSet<Socket>();
  readonly #clients = new FairSet<Socket>();
  /** `performance.now()` at each connection's latest request. */
  readonly #admitted = new Map<Socket, number>();
  #limit = Number.POSITIVE_INFINITY;

  get open(): number {
    return this.#pending.size + this.#admitted.size;
  }

  /** Closes connections above the new limit, busy ones only if there are no others. */
  setLimit(limit: number): void {
    if (limit === this.#limit) return;
    this.#limit = limit;
    const keep = this.#admitted.size < this.#admittedMax ? this.#admittedMax : limit * KEPT_SHARE;
    while (this.#admitted.size > keep) this.#close(this.#findUnused(() => true) ?? this.#clients.oldestOfLargest()!);
    this.#trimPending();
  }

  /**
   * Adds a pending connection. After a TLS handshake, call it again with the TLS socket, which replaces the TCP one.
   */
  add(socket: Socket, protocol: ConnectionProtocol): void {
    this.#protocols.set(socket, protocol);
    this.#pending.delete(tcpSocketOf(socket));
    this.#pending.add(socket, `${socket.remoteAddress}${socket === tcpSocketOf(socket) ? '' : ' started'}`);
    socket.once('close', () => this.#forget(socket));
    this.#trimPending();
  }

  /** Call when a TLS handshake begins. */
  markStarted(socket: Socket): void {
    if (this.#pending.clientOf(socket) !== undefined) this.#pending.add(socket, `${socket.remoteAddress} started`);
  }

  /** Call for each request. If it returns false, the response must close the connection. */
  admit(socket: Socket, client: string, kind: RequestKind): boolean {
    if (!this.#admitted.has(socket)) {
      if (socket.destroyed) return false;
      if (this.#admitted.size >= this.#admittedMax) {
        const victim = this.#findVictim(client, kind);
        if (victim === undefined) return false;
        this.#close(victim);
      }
      this.#pending.delete(socket);
    }
    this.#admitted.set(socket, performance.now());
    if (this.#clients.clientOf(socket) !== client) this.#clients.add(socket, client);
    return true;
  }

  /**
   * Chooses a connection to close in favour of `client`. Closing even an idle one can fail a request in transit, so it
   * is never taken from a client that has fewer connections.
   */
  #findVictim(client: string, kind: RequestKind): Socket | undefined {
    const clients = this.#clients;
    const own = clients.countOf(client);
    const minimum = Math.min(own + 1, clients.largest().size);
    const unused = this.#findUnused((socket) => clients.countOf(clients.clientOf(socket)!) >= minimum);
    if (unused !== undefined || kind === 'probe') return unused;
    return kind === 'admin' && own === 0 ? clients.oldestOfLargest() : clients.victimFor(client);
  }

  get #admittedMax(): number {
    return Math.floor(this.#limit * ADMITTED_SHARE);
  }

  #trimPending(): void {
    while (this.open > this.#limit && this.#pending.size > 0) {
      const socket = this.#pending.oldestOfLargest()!;
      if (socket.writable) this.#protocols.get(socket)!.reject(socket);
      this.#close(socket);
    }
  }

  /** Moves connections in use to the end, so that successive searches cover all of them. */
  #findUnused(isEligible: (socket: Socket) => boolean): Socket | undefined {
    const nowMs = performance.now();
    let left = Math.min(this.#admitted.size, MAX_SEARCHED);
    for (const [socket, requestMs] of this.#admitted) {
      if (left-- === 0) break;
      if (this.#protocols.get(socket)!.isUnused(socket, requestMs, nowMs) && isEligible(socket)) return socket;
      this.#admitted.delete(socket);
      this.#admitted.set(socket, requestMs);
    }
    return undefined;
  }

  #close(socket: Socket): void {
    this.#forget(socket);
    socket.destroy();
  }

  #forget(socket: Socket): void {
    this.#pending.delete(socket);
    this.#admitted.delete(socket);
    this.#clients.delete(socket);
  }
}
