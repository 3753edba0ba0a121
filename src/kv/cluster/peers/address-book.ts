/**
 * Tracks which nodes to connect to, and at which addresses. The shard map is authoritative. While this node has no map,
 * or a stale one, the book also uses the configuration, node.json, seed discovery and the controller members that other
 * nodes report.
 */
import type { DiscoveredNode, NodeId, PeerAddress } from '../../../raft/index.ts';
import { isKeptOut } from '../../../shardctrl/index.ts';
import type { ShardMapCache } from '../map/shard-map-cache.ts';

export interface NodeAddress {
  readonly id: NodeId;
  /** `host:port`. */
  readonly peer: string;
}

interface AddressBookOptions {
  readonly self: NodeId;
  readonly maps: ShardMapCache;
  /** Peers from the configuration and from node.json. Used until there is a map. */
  readonly known: ReadonlyMap<NodeId, PeerAddress>;
  readonly initialControllers: readonly NodeId[];
}

export class AddressBook {
  readonly #options: AddressBookOptions;
  /** Addresses found by seed discovery or reported by other nodes. */
  readonly #discovered = new Map<NodeId, string>();
  readonly #reportedControllerAddresses = new Map<NodeId, string>();
  /** Nodes to connect to although the map does not list them yet. */
  readonly #invited = new Map<NodeId, PeerAddress>();
  /** Address overrides. Each applies only while the map still lists the address that it `replaces`. */
  readonly #moved = new Map<NodeId, { readonly address: string; readonly replaces: string }>();
  readonly #listeners: (() => void)[] = [];
  #reportedControllers: readonly NodeId[] = [];
  #reportedEpoch = 0;
  /** The result of `peers`, which every heartbeat needs, and the epoch of the map that it was built from. */
  #cached: { readonly epoch: number; readonly peers: ReadonlyMap<NodeId, PeerAddress> } | null = null;

  constructor(options: AddressBookOptions) {
    this.#options = options;
  }

  /** Calls the listener when `peers()` may have changed for a reason other than a new map. */
  onChange(listener: () => void): void {
    this.#listeners.push(listener);
  }

  #notify(): void {
    this.#cached = null;
    for (const listener of this.#listeners) listener();
  }

  peers(): ReadonlyMap<NodeId, PeerAddress> {
    const { self, maps, known } = this.#options;
    if (this.#cached?.epoch === maps.epoch) return this.#cached.peers;
    const peers = new Map<NodeId, PeerAddress>();
    if (maps.map === null) for (const [node, peer] of known) peers.set(node, peer);
    // A node's address may change, but its incarnation may not.
    const discovered = maps.map === null || this.isMapStale ? this.#discovered : [];
    for (const [node, address] of discovered)
      peers.set(node, { address, incarnation: peers.get(node)?.incarnation ?? null });
    for (const node of maps.map?.nodes ?? []) {
      const moved = this.#moved.get(node.id);
      const address = moved?.replaces === node.peer ? moved.address : node.peer;
      peers.set(node.id, { address, incarnation: node.incarnation });
      this.#invited.delete(node.id);
    }
    for (const [node, address] of this.#invited) peers.set(node, address);
    peers.delete(self);
    this.#cached = { epoch: maps.epoch, peers };
    return peers;
  }

  /** True if another node has reported controller members from a newer map than ours. */
  get isMapStale(): boolean {
    return this.#reportedEpoch > this.#options.maps.epoch;
  }

  /** The best known controller members, for a node without a usable controller replica. */
  controllers(): readonly NodeId[] {
    const { maps, initialControllers } = this.#options;
    if (this.#reportedControllers.length > 0 && (this.isMapStale || maps.map === null))
      return this.#reportedControllers;
    return maps.map === null
      ? [...initialControllers, ...this.#discovered.keys()]
      : maps.map.controller.members.map(({ node }) => node);
  }

  /** Records the controller members that another node reports from its map of `epoch`. */
  learnControllers(controllers: readonly NodeAddress[], epoch: number): void {
    const { maps } = this.#options;
    if (epoch <= maps.epoch || epoch < this.#reportedEpoch || controllers.length === 0) return;
    if (!this.isMapStale) this.#cached = null;
    this.#reportedEpoch = epoch;
    this.#reportedControllers = controllers.map(({ id }) => id);
    // Apply each reported address only once, so that repeated reports do not override a newer address received from the
    // node itself.
    const updated = controllers.filter(({ id, peer }) => this.#reportedControllerAddresses.get(id) !== peer);
    for (const { id, peer } of updated) this.#reportedControllerAddresses.set(id, peer);
    this.#remember(updated);
  }

  /**
   * Overrides a node's address. This cannot wait for the map: the controller cannot commit new addresses until its
   * members reach each other.
   */
  updateAddress(node: NodeId, address: string): void {
    if (this.#options.maps.map === null) return this.addDiscovered(node, address);
    if ((this.peers().get(node)?.address ?? address) === address) return;
    const known = this.#options.maps.map.nodes.find(({ id }) => id === node);
    if (known === undefined) return;
    this.#moved.set(node, { address, replaces: known.peer });
    this.#notify();
  }

  /**
   * Records a node found at a seed address while this node is searching for its cluster. The local map may not list it:
   * after a long outage, every node in that map may have been replaced.
   */
  rediscovered({ node, incarnation, clusterId }: DiscoveredNode, address: string): void {
    // The same id with a different incarnation is a node that has lost its disk.
    if ((this.peers().get(node)?.incarnation ?? incarnation) !== incarnation) return;
    const { map } = this.#options.maps;
    if (map === null || map.nodes.some(({ id }) => id === node)) this.updateAddress(node, address);
    else if (clusterId !== null && !isKeptOut(map, node, incarnation)) this.invite(node, { address, incarnation });
  }

  addDiscovered(node: NodeId, address: string): void {
    this.#remember([{ id: node, peer: address }]);
  }

  #remember(nodes: readonly NodeAddress[]): void {
    const updated = nodes.filter(({ id, peer }) => id !== this.#options.self && this.#discovered.get(id) !== peer);
    for (const { id, peer } of updated) this.#discovered.set(id, peer);
    if (updated.length > 0) this.#notify();
  }

  /** Connects to a node until the map lists it: one that is joining, or that joined while this node was down. */
  invite(node: NodeId, address: PeerAddress): void {
    this.#invited.set(node, address);
    this.#notify();
  }

  isInvited(node: NodeId): boolean {
    return this.#invited.has(node);
  }

  uninvite(node: NodeId): void {
    if (this.#invited.delete(node)) this.#notify();
  }
}
