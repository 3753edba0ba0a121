/**
 * Probes the addresses in the configuration to learn which nodes listen there. This is needed to join a cluster, and
 * to find it again if its nodes were restarted at addresses that are not in the shard map.
 */
import type { Clock, DiscoveredNode, NodeId, Timer, Transport } from '../../../raft/index.ts';
import type { ShardMapCache } from '../map/shard-map-cache.ts';
import type { AddressBook } from './address-book.ts';
import type { NodeLiveness } from './node-liveness.ts';

const JOIN_INTERVAL_MS = 1_000;
const REDISCOVERY_INTERVAL_MS = 2_000;

interface SeedDiscoveryOptions {
  readonly self: NodeId;
  /** The `join` setting, as `host:port`. */
  readonly joinAddresses: readonly string[];
  /** All `bootstrap` and `join` addresses except this node's own. */
  readonly seedAddresses: readonly string[];
  readonly clock: Clock;
  readonly transport: Transport;
  readonly maps: ShardMapCache;
  readonly addressBook: AddressBook;
  readonly liveness: NodeLiveness;
  /** True if this node belongs to a cluster but knows no controller leader. */
  readonly isIsolated: () => boolean;
  readonly failed: (error: unknown) => void;
}

export class SeedDiscovery {
  readonly #options: SeedDiscoveryOptions;
  #joinTimer: Timer | null = null;
  #rediscoveryTimer: Timer | null = null;
  #closed = false;

  constructor(options: SeedDiscoveryOptions) {
    this.#options = options;
  }

  start(): void {
    this.#probeUntilJoined();
    if (this.#options.seedAddresses.length > 0) this.#scheduleRediscovery();
  }

  /** True if this node is configured to join a cluster and its map does not list it yet. */
  get isJoining(): boolean {
    const { joinAddresses, maps, self } = this.#options;
    return joinAddresses.length > 0 && maps.map?.nodes.some((node) => node.id === self) !== true;
  }

  #probeUntilJoined(): void {
    if (this.#closed || !this.isJoining) return;
    const { joinAddresses, clock, addressBook } = this.#options;
    this.#probe(joinAddresses, ({ node }, address) => addressBook.addDiscovered(node, address));
    this.#joinTimer = clock.after(JOIN_INTERVAL_MS, () => this.#probeUntilJoined());
  }

  #scheduleRediscovery(): void {
    this.#rediscoveryTimer = this.#options.clock.after(REDISCOVERY_INTERVAL_MS, () => {
      if (this.#closed) return;
      if (this.#options.isIsolated()) this.#rediscover();
      this.#scheduleRediscovery();
    });
  }

  /** Probes known addresses too, since nodes may have swapped them. */
  #rediscover(): void {
    const { seedAddresses, addressBook, liveness } = this.#options;
    this.#probe(seedAddresses, (found, address) => {
      // A healthy node advertises its own address, for which the seed may be just an alias.
      if (!liveness.isHealthy(found.node)) addressBook.rediscovered(found, address);
    });
  }

  #probe(addresses: readonly string[], onFound: (found: DiscoveredNode, address: string) => void): void {
    const { transport, failed } = this.#options;
    for (const address of addresses) {
      transport.discover(address).then((found) => {
        if (found !== null && !this.#closed) onFound(found, address);
      }, failed);
    }
  }

  close(): void {
    this.#closed = true;
    this.#joinTimer?.cancel();
    this.#rediscoveryTimer?.cancel();
  }
}
