/**
 * Limits connections that have not yet sent an authenticated request, in number, time and bytes. It works on TCP
 * sockets, so that it also covers TLS handshakes and bytes that never form a request.
 */

import type { Socket } from 'node:net';
import { tcpSocketOf } from '../../../node-internals.ts';
import { MAX_JSON_BODY_BYTES } from '../../api/limits/cluster-limits.ts';

export const ANONYMOUS_LIMITS = {
  /** The oldest is closed for a new one. Rejecting the newest would let silent connections lock out real clients. */
  connections: 1_024,
  ageMs: 10_000,
  /** Lets a client that writes a whole batch before it reads see its 401. Nothing beyond the headers is kept. */
  bytes: MAX_JSON_BODY_BYTES + 1_048_576,
} as const;

/** How often ages and byte counts are checked. A TCP socket below TLS emits no data events, so it must be polled. */
const SWEEP_MS = 50;

export class AnonymousConnections {
  /** Oldest first. Ages advance by sweep, so that a pause of this process is not blamed on the client. */
  readonly #agesMs = new Map<Socket, number>();
  #timer: NodeJS.Timeout | null = null;

  add(socket: Socket): void {
    this.#agesMs.set(socket, 0);
    socket.once('close', () => this.#agesMs.delete(socket));
    if (this.#agesMs.size > ANONYMOUS_LIMITS.connections) this.#close(this.#agesMs.keys().next().value!);
    this.#schedule();
  }

  /** Lifts the limits from a connection. */
  release(socket: Socket): void {
    if (this.#agesMs.size > 0) this.#agesMs.delete(tcpSocketOf(socket));
  }

  #schedule(): void {
    this.#timer ??= setTimeout(() => this.#sweep(), SWEEP_MS).unref();
  }

  #sweep(): void {
    for (const [socket, ageMs] of this.#agesMs) {
      if (ageMs >= ANONYMOUS_LIMITS.ageMs || socket.bytesRead > ANONYMOUS_LIMITS.bytes) this.#close(socket);
      else this.#agesMs.set(socket, ageMs + SWEEP_MS);
    }
    this.#timer = null;
    if (this.#agesMs.size > 0) this.#schedule();
  }

  #close(socket: Socket): void {
    this.#agesMs.delete(socket);
    socket.destroy();
  }
}
