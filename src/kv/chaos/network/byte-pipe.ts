/**
 * One direction of a proxied connection. Like TCP, it never drops bytes: a cut buffers them and packet loss delays
 * them.
 */
import type { Socket } from 'node:net';
import type { LinkConditions } from './links.ts';

/** Buffer limit, above which the sender gets backpressure. */
const MAX_HELD_BYTES = 256 * 1024;
/** TCP's retransmission delay after one to two losses. */
const RETRANSMIT_MS = { min: 200, max: 600 } as const;

interface Held {
  readonly bytes: Buffer;
  readonly dueMs: number;
}

export interface PipePorts {
  readonly conditions: () => LinkConditions;
  readonly chance: () => number;
  /** Resets the connection. */
  readonly reset: () => void;
}

export class BytePipe {
  readonly #from: Socket;
  readonly #to: Socket;
  readonly #ports: PipePorts;
  readonly #held: Held[] = [];
  #heldBytes = 0;
  #lastMs = 0;
  #timer: NodeJS.Timeout | null = null;
  #full = false;

  constructor(from: Socket, to: Socket, ports: PipePorts) {
    this.#from = from;
    this.#to = to;
    this.#ports = ports;
    to.on('drain', () => {
      this.#full = false;
      this.flush();
    });
  }

  push(bytes: Buffer): void {
    const { delayMs, jitterMs, loss, reset } = this.#ports.conditions();
    const { chance } = this.#ports;
    if (reset > 0 && chance() < reset) {
      this.#ports.reset();
      return;
    }
    const lateMs =
      loss > 0 && chance() < loss ? RETRANSMIT_MS.min + chance() * (RETRANSMIT_MS.max - RETRANSMIT_MS.min) : 0;
    const dueMs = performance.now() + delayMs + chance() * jitterMs + lateMs;
    // Preserve byte order.
    this.#lastMs = Math.max(this.#lastMs, dueMs);
    this.#held.push({ bytes, dueMs: this.#lastMs });
    this.#heldBytes += bytes.length;
    if (this.#heldBytes > MAX_HELD_BYTES) this.#from.pause();
    this.flush();
  }

  /** Forwards the chunks that are due. Call it when link conditions change. */
  flush(): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#timer = null;
    if (this.#to.destroyed) return;
    while (!this.#ports.conditions().cut && !this.#full) {
      const next = this.#held[0];
      if (next === undefined) break;
      const waitMs = next.dueMs - performance.now();
      if (waitMs > 0.5) {
        this.#timer = setTimeout(() => this.flush(), waitMs);
        break;
      }
      this.#held.shift();
      this.#heldBytes -= next.bytes.length;
      this.#full = !this.#to.write(next.bytes);
    }
    if (this.#heldBytes <= MAX_HELD_BYTES && this.#from.isPaused()) this.#from.resume();
  }

  close(): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#held.length = 0;
  }
}
