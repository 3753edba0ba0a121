/**
 * A fixed pool of hosts, each a pair of HTTP and peer addresses. New nodes reuse the hosts of removed ones, so client
 * endpoints never change.
 */
import type { NodeAddresses } from '../../e2e/support/local-cluster.js';

export class Seats {
  readonly #places: readonly NodeAddresses[];
  /** Node ID by host index. */
  readonly #occupants = new Map<number, string>();

  constructor(places: readonly NodeAddresses[]) {
    this.#places = places;
  }

  /** Includes vacant hosts. */
  get endpoints(): readonly string[] {
    return this.#places.map(({ http }) => `http://${http}`);
  }

  /** Index of the first vacant host, or null. */
  get vacant(): number | null {
    const free = this.#places.findIndex((_, number) => !this.#occupants.has(number));
    return free === -1 ? null : free;
  }

  placeOf(number: number): NodeAddresses {
    const place = this.#places[number];
    if (place === undefined) throw new Error(`invariant: there is no host ${number}`);
    return place;
  }

  /** Advertised peer addresses of the current nodes. */
  get peers(): readonly string[] {
    return [...this.#occupants.keys()].map((number) => {
      const { peer, advertisedPeer = peer } = this.placeOf(number);
      return advertisedPeer;
    });
  }

  sit(id: string, number: number): void {
    const other = this.#occupants.get(number);
    if (other !== undefined) throw new Error(`invariant: cannot attach ${id}: host is used by ${other}`);
    this.#occupants.set(number, id);
  }

  leave(id: string): void {
    for (const [number, occupant] of this.#occupants) if (occupant === id) this.#occupants.delete(number);
  }

  /** The node's host index, or null. */
  seatOf(id: string): number | null {
    for (const [number, occupant] of this.#occupants) if (occupant === id) return number;
    return null;
  }
}
