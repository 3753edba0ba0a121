/**
 * Allocates free ports on loopback. Another process can still take a port after it was probed, so callers must handle
 * EADDRINUSE.
 */
import { createServer } from 'node:net';

const HOST = '127.0.0.1';
const MAX_ATTEMPTS = 200;

function isFree(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once('error', () => resolve(false));
    server.listen({ host: HOST, port, exclusive: true }, () => server.close(() => resolve(true)));
  });
}

/** Choose a range below the ephemeral ports. Otherwise an outgoing connection can take the port of a stopped node. */
export class PortRange {
  readonly #first: number;
  readonly #count: number;
  #next: number;

  constructor(first: number, count: number) {
    this.#first = first;
    this.#count = count;
    this.#next = Math.floor(Math.random() * count);
  }

  /** Returns a port P such that P + offset is free for each of `offsets`. Throws if it finds none. */
  async freePortWith(offsets: readonly number[]): Promise<number> {
    const span = Math.max(...offsets) + 1;
    for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
      if (this.#next + span > this.#count) this.#next = 0;
      const port = this.#first + this.#next;
      this.#next += span;
      const free = await Promise.all(offsets.map((offset) => isFree(port + offset)));
      if (free.every(Boolean)) return port;
    }
    throw new Error(`no ${offsets.length} free ports between ${this.#first} and ${this.#first + this.#count}`);
  }

  /** Returns `count` consecutive free ports. */
  async freePorts(count: number): Promise<number[]> {
    const offsets = Array.from({ length: count }, (_, i) => i);
    const first = await this.freePortWith(offsets);
    return offsets.map((offset) => first + offset);
  }
}
