/**
 * Bounds the number of client connections without letting silent ones lock others out.
 *
 * A connection is pending until its first request is admitted. At the limit, a new connection displaces the oldest
 * pending one. Admitted connections never take the whole limit, so a new client can always be given a response: it
 * replaces an idle or stalled connection, or else gets 429.
 */
import { STALLED_MS } from './body-reader.js';
import { type ServerSocket, tcpSocketOf } from './connections.js';

const ADMITTED_SHARE = 7 / 8;
/** What remains when a lower limit closes connections. Less than is admitted, because all of them may be streams. */
const KEPT_SHARE = 3 / 4;
/** A more recently used connection may have its next write in transit, whose outcome the client could not know. */
const IDLE_MS = 1_000;
/** Bounds the work for one rejected request. */
const SEARCH_MAX = 1_024;

export class ConnectionLimit {
  readonly #reject: (socket: ServerSocket) => void;
  /** Oldest first. */
  readonly #pending = new Set<ServerSocket>();
  /** `performance.now()` at each connection's latest request. */
  readonly #admitted = new Map<ServerSocket, number>();
  #limit = Number.POSITIVE_INFINITY;

  /** @param reject writes 429 to a displaced connection that has no request, in case one is in transit */
  constructor(reject: (socket: ServerSocket) => void) {
    this.#reject = reject;
  }

  get open(): number {
    return this.#pending.size + this.#admitted.size;
  }

  /** Closes connections above the new limit, busy ones only if there are no others. */
  setLimit(limit: number): void {
    if (limit === this.#limit) return;
    this.#limit = limit;
    const keep = this.#admitted.size < this.#admittedMax ? this.#admittedMax : limit * KEPT_SHARE;
    while (this.#admitted.size > keep) this.#close(this.#findUnused() ?? this.#admitted.keys().next().value!);
    this.#trimPending();
  }

  /** Call again with the TLS socket, which then takes the place of its TCP socket. */
  add(socket: ServerSocket): void {
    this.#pending.delete(tcpSocketOf(socket));
    this.#pending.add(socket);
    socket.once('close', () => this.#forget(socket));
    this.#trimPending();
  }

  /** Call for each request. If it returns false, the response must close the connection. */
  admit(socket: ServerSocket): boolean {
    if (!this.#admitted.has(socket)) {
      if (socket.destroyed) return false;
      if (this.#admitted.size >= this.#admittedMax) {
        const unused = this.#findUnused();
        if (unused === null) return false;
        this.#close(unused);
      }
      this.#pending.delete(socket);
    }
    this.#admitted.set(socket, performance.now());
    return true;
  }

  get #admittedMax(): number {
    return Math.floor(this.#limit * ADMITTED_SHARE);
  }

  #trimPending(): void {
    for (const socket of this.#pending) {
      if (this.open <= this.#limit) return;
      if (socket.writable && !socket._httpMessage) this.#reject(socket);
      this.#close(socket);
    }
  }

  /** Moves connections in use to the end, so that successive searches cover all of them. */
  #findUnused(): ServerSocket | null {
    const nowMs = performance.now();
    let left = Math.min(this.#admitted.size, SEARCH_MAX);
    for (const [socket, requestMs] of this.#admitted) {
      if (left-- === 0) break;
      if (isUnused(socket, nowMs - requestMs)) return socket;
      this.#admitted.delete(socket);
      this.#admitted.set(socket, requestMs);
    }
    return null;
  }

  #close(socket: ServerSocket): void {
    this.#forget(socket);
    socket.destroy();
  }

  #forget(socket: ServerSocket): void {
    this.#pending.delete(socket);
    this.#admitted.delete(socket);
  }
}

/** True if the node is waiting for the client. A request being executed, or a stream, is in use at any age. */
function isUnused({ _httpMessage: response, readableEnded }: ServerSocket, sinceRequestMs: number): boolean {
  // A client that abandons a long poll leaves a half-closed connection behind.
  if (!response || readableEnded) return sinceRequestMs >= IDLE_MS;
  return sinceRequestMs >= STALLED_MS && (!response.req.complete || response.writableEnded);
}
