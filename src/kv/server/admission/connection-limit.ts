/**
 * Bounds the number of client connections without letting silent ones, or one client, lock others out.
 *
 * A connection is pending until its first request is admitted. At the limit, a new connection displaces a pending one.
 * Admitted connections never take the whole limit, so a new client can always be given a response: it replaces an idle
 * or stalled connection, or one of the client that has the most, or else gets 429.
 */

import type { Socket } from 'node:net';
import { tcpSocketOf } from '../../../node-internals.js';
import { FairSet } from '../../api/fair-set.js';

const ADMITTED_SHARE = 7 / 8;
/** What remains when a lower limit closes connections. Less than is admitted, because all of them may be streams. */
const KEPT_SHARE = 3 / 4;
/** A more recently used connection may have its next write in transit, whose outcome the client could not know. */
export const IDLE_MS = 1_000;
/** Bounds the work for one rejected request. */
const SEARCH_MAX = 1_024;

/** An admin can always get one connection. A probe is served without being admitted, so it displaces no busy one. */
export type RequestKind = 'data' | 'admin' | 'probe';

/** What depends on the listener that a connection belongs to. */
export interface ConnectionProtocol {
  /** Tells a displaced connection that has no request why it is closed, in case one is in transit. */
  reject(socket: Socket): void;
  /** True if an admitted connection has been waiting for its client for long. The times are `performance.now()`. */
  isUnused(socket: Socket, requestMs: number, nowMs: number): boolean;
}

export class ConnectionLimit {
  readonly #protocols = new WeakMap<Socket, ConnectionProtocol>();
  /** By address, and by whether they have sent anything. A flood of either kind displaces only its own kind. */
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

  /** Call again with the TLS socket, which then takes the place of its TCP socket. */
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

  /** Closing even an idle connection can fail a request in transit, so a client never does that to a smaller one. */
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
    let left = Math.min(this.#admitted.size, SEARCH_MAX);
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
