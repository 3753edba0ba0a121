/**
 * A fixed pool of hosts, each with HTTP, Redis and peer addresses. New nodes reuse the hosts of removed ones, so client
 * endpoints never change.
 */
import type { NodeAddresses } from './process-cluster.ts';

export class HostPool {
  readonly #hosts: readonly NodeAddresses[];
  /** Node ID by host index. */
  readonly #occupants = new Map<number, string>();

  constructor(hosts: readonly NodeAddresses[]) {
    this.#hosts = hosts;
  }

  /** Includes vacant hosts. */
  get endpoints(): readonly string[] {
    return this.#hosts.map(({ http }) => `http://${http}`);
  }

  /** Index of the first vacant host, or null. */
  get vacant(): number | null {
    const free = this.#hosts.findIndex((_, index) => !this.#occupants.has(index));
    return free === -1 ? null : free;
  }

  addressesOf(index: number): NodeAddresses {
    const host = this.#hosts[index];
    if (host === undefined) throw new Error(`invariant: there is no host ${index}`);
    return host;
  }

  /** Advertised peer addresses of the current nodes. */
  get peers(): readonly string[] {
    return [...this.#occupants.keys()].map((index) => {
      const { peer, advertisedPeer = peer } = this.addressesOf(index);
      return advertisedPeer;
    });
  }

  attach(id: string, index: number): void {
    const other = this.#occupants.get(index);
    if (other !== undefined) throw new Error(`invariant: cannot attach ${id}: host is used by ${other}`);
    this.#occupants.set(index, id);
  }

  detach(id: string): void {
    for (const [index, occupant] of this.#occupants) if (occupant === id) this.#occupants.delete(index);
  }

  /** The node that now has this HTTP endpoint, if any. */
  nodeAt(endpoint: string): string | undefined {
    return this.#occupants.get(this.endpoints.indexOf(endpoint));
  }
}
