/**
 * Limits the memory held by large responses that clients have not read. As it grows, connections of stalled readers
 * are destroyed; otherwise a few hundred of them could exhaust memory before the socket timeout. At the limit, new
 * requests are rejected.
 */
import type { ServerResponse } from 'node:http';
import { PROGRESS_BYTES, STALLED_MS } from './body-reader.js';
import { type ServerSocket, tcpSocketOf } from './connections.js';

/** Smaller responses are not tracked. */
export const LARGE_BYTES = 65_536;
const STALLED_BYTES_MAX = 256 * 1_048_576;

interface Unread {
  readonly socket: ServerSocket;
  readonly bytes: number;
  leftBytes: number;
  /** `performance.now()` at the last observed progress. */
  lastProgressMs: number;
}

export class UnreadResponses {
  readonly #unread = new Set<Unread>();
  readonly #limitBytes: number;
  readonly #evictAboveBytes: number;
  #bytes = 0;

  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes;
    this.#evictAboveBytes = Math.min(STALLED_BYTES_MAX, limitBytes / 2);
  }

  /** True if the limit is exceeded even after disconnecting stalled readers. */
  isFull(): boolean {
    if (this.#bytes > this.#limitBytes) this.#evictStalled();
    return this.#bytes > this.#limitBytes;
  }

  /** Tracks a response that has just been ended with a body of `bytes`. */
  add(res: ServerResponse, bytes: number): void {
    const socket: ServerSocket | null = res.socket;
    if (socket === null || res.destroyed) return;
    const response = { socket, bytes, leftBytes: unsentBytes(socket), lastProgressMs: performance.now() };
    this.#unread.add(response);
    this.#bytes += bytes;
    res.once('close', () => this.#drop(response));
    if (this.#bytes > this.#evictAboveBytes) this.#evictStalled();
  }

  #drop(response: Unread): void {
    if (this.#unread.delete(response)) this.#bytes -= response.bytes;
  }

  #evictStalled(): void {
    const nowMs = performance.now();
    for (const response of this.#unread) {
      const leftBytes = unsentBytes(response.socket);
      if (response.leftBytes - leftBytes >= PROGRESS_BYTES) {
        response.leftBytes = leftBytes;
        response.lastProgressMs = nowMs;
      } else if (nowMs - response.lastProgressMs >= STALLED_MS) {
        this.#drop(response);
        response.socket.destroy();
        if (this.#bytes <= this.#evictAboveBytes) return;
      }
    }
  }
}

const unsentBytes = (socket: ServerSocket): number => tcpSocketOf(socket)._handle?.writeQueueSize ?? 0;
