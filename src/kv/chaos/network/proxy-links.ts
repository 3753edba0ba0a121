/** Links built from in-process TCP proxies, one per peer port. Each node advertises its proxy's address. */
import { createServer, type Server } from 'node:net';
import type { SeededRandom } from '../../../seeded-random.ts';
import {
  type Direction,
  directionName,
  directionOf,
  HEALTHY,
  type LinkConditions,
  type Links,
  touches,
} from './links.ts';
import { ProxiedConnection, type Tap } from './proxied-connection.ts';

export interface ProxiedHost {
  readonly proxyPort: number;
  /** The port of the node behind the proxy. */
  readonly peerPort: number;
  /** The number of consecutive ports from each of the two. Default: 1. */
  readonly workers?: number;
}

const HOST = '127.0.0.1';
const NO_TAP: Tap = () => () => undefined;

export class ProxyLinks implements Links {
  readonly kind = 'proxy';
  readonly shapes = true;
  readonly #conditions = new Map<string, LinkConditions>();
  readonly #connections = new Set<ProxiedConnection>();
  readonly #servers: Server[] = [];
  /** Node ID by host index. */
  readonly #occupants = new Map<number, string>();
  readonly #random: SeededRandom;
  readonly #tap: Tap;

  private constructor(random: SeededRandom, tap: Tap) {
    this.#tap = tap;
    this.#random = random;
  }

  static async open(hosts: readonly ProxiedHost[], random: SeededRandom, tap: Tap = NO_TAP): Promise<ProxyLinks> {
    const links = new ProxyLinks(random, tap);
    try {
      for (const [index, { proxyPort, peerPort, workers = 1 }] of hosts.entries()) {
        for (let i = 0; i < workers; i++)
          await links.#listen(index, { proxyPort: proxyPort + i, peerPort: peerPort + i });
      }
    } catch (error) {
      await links.close();
      throw error;
    }
    return links;
  }

  async #listen(index: number, { proxyPort, peerPort }: ProxiedHost): Promise<void> {
    const server = createServer((socket) => {
      const target = this.#occupants.get(index);
      if (target === undefined) {
        socket.resetAndDestroy();
        return;
      }
      this.#connections.add(
        new ProxiedConnection(socket, {
          target,
          host: HOST,
          port: peerPort,
          conditions: (direction) => this.#conditions.get(directionName(direction)) ?? HEALTHY,
          chance: () => this.#random.next(),
          tap: this.#tap,
          closed: (connection) => this.#connections.delete(connection),
        }),
      );
    });
    this.#servers.push(server);
    await new Promise<void>((resolve, reject) => {
      server.once('error', reject);
      server.listen(proxyPort, HOST, resolve);
    });
  }

  attach(id: string, host: number): void {
    this.#occupants.set(host, id);
  }

  detach(id: string): void {
    for (const [host, occupant] of this.#occupants) if (occupant === id) this.#occupants.delete(host);
    for (const name of this.#conditions.keys()) if (touches(id, directionOf(name))) this.#conditions.delete(name);
    // Buffered bytes must not leak to the next node on this host.
    for (const connection of [...this.#connections]) {
      if (connection.target === id || connection.from === id) connection.end();
    }
  }

  async set(directions: readonly Direction[], conditions: Partial<LinkConditions>): Promise<void> {
    for (const direction of directions) {
      const name = directionName(direction);
      this.#conditions.set(name, { ...(this.#conditions.get(name) ?? HEALTHY), ...conditions });
    }
    this.#changed();
  }

  async heal(): Promise<void> {
    this.#conditions.clear();
    this.#changed();
  }

  #changed(): void {
    for (const connection of this.#connections) connection.flush();
  }

  async close(): Promise<void> {
    for (const connection of [...this.#connections]) connection.end();
    await Promise.all(this.#servers.map((server) => new Promise<void>((done) => server.close(() => done()))));
  }
}
