/**
 * Whom this node talks to: the nodes of its shard map; and, as long as it has none, or one that others say is old, those it
 * was told of otherwise: by its configuration, by what it kept from an earlier life, by the addresses that it was given to
 * join, and by other nodes, who introduce the controller's members to it. A name of a node that has left is turned away.
 */
import type { DiscoveredNode, NodeId, PeerAddress } from '../../raft/index.js';
import type { ShardMapCache } from '../cluster/shard-map-cache.js';

/** A member of the controller, as other nodes name it. */
export interface Introduced {
  readonly id: NodeId;
  /** `host:port`. */
  readonly peer: string;
}

export interface PeerBookOptions {
  readonly self: NodeId;
  readonly maps: ShardMapCache;
  /** From configuration and earlier lives. */
  readonly known: ReadonlyMap<NodeId, PeerAddress>;
  readonly founders: readonly NodeId[];
  readonly changed: (peers: ReadonlyMap<NodeId, PeerAddress>) => void;
}

export class AddressBook {
  readonly #options: PeerBookOptions;
  /** Found at addresses, or said by others. */
  readonly #told = new Map<NodeId, string>();
  /** Where others said last that the controller's members are. */
  readonly #introduced = new Map<NodeId, string>();
  /** Not in the map yet. */
  readonly #invited = new Map<NodeId, PeerAddress>();
  /** Nodes of the map that are elsewhere by now; `instead` of what the map says, and only as long as it says so. */
  readonly #moved = new Map<NodeId, { readonly address: string; readonly instead: string }>();
  #controllers: readonly NodeId[] = [];
  #toldEpoch = 0;

  constructor(options: PeerBookOptions) {
    this.#options = options;
  }

  peers(): ReadonlyMap<NodeId, PeerAddress> {
    const { self, maps, known } = this.#options;
    const peers = new Map<NodeId, PeerAddress>();
    if (maps.map === null) for (const [node, peer] of known) peers.set(node, peer);
    // Where a node is may have changed since, not which disk it has.
    const told = maps.map === null || this.outdated ? this.#told : [];
    for (const [node, address] of told) peers.set(node, { address, incarnation: peers.get(node)?.incarnation ?? null });
    for (const node of maps.map?.nodes ?? []) {
      const moved = this.#moved.get(node.id);
      const address = moved?.instead === node.peer ? moved.address : node.peer;
      peers.set(node.id, { address, incarnation: node.incarnation });
      this.#invited.delete(node.id);
    }
    for (const [node, address] of this.#invited) peers.set(node, address);
    peers.delete(self);
    return peers;
  }

  /** Others have named the controller's members of a map that this node has not seen. */
  get outdated(): boolean {
    return this.#toldEpoch > this.#options.maps.epoch;
  }

  /** The controller's members, for a node that hosts none of it. */
  controllers(): readonly NodeId[] {
    const { maps, founders } = this.#options;
    if (this.#controllers.length > 0 && (this.outdated || maps.map === null)) return this.#controllers;
    return maps.map === null
      ? [...founders, ...this.#told.keys()]
      : maps.map.controller.members.map(({ node }) => node);
  }

  /** What another node says of the controller. `epoch`: of the map that it says it by. */
  introduce(controllers: readonly Introduced[], epoch: number): void {
    const { maps } = this.#options;
    if (epoch <= maps.epoch || epoch < this.#toldEpoch || controllers.length === 0) return;
    this.#toldEpoch = epoch;
    this.#controllers = controllers.map(({ id }) => id);
    // Once: what a node says of itself later is newer than the map that others say it by, again and again.
    const news = controllers.filter(({ id, peer }) => this.#introduced.get(id) !== peer);
    for (const { id, peer } of news) this.#introduced.set(id, peer);
    this.#tell(news);
  }

  /**
   * A node of the map says, or has shown, that it is at another address. The controller cannot put that into the map as long as its
   * members do not reach each other: so it has to count before.
   */
  moved(node: NodeId, address: string): void {
    if (this.#options.maps.map === null) return this.found(node, address);
    const known = this.#options.maps.map.nodes.find(({ id }) => id === node);
    if (known === undefined || (this.peers().get(node)?.address ?? address) === address) return;
    this.#moved.set(node, { address, instead: known.peer });
    this.#options.changed(this.peers());
  }

  /**
   * A node was found where the configuration says that the cluster is. The map need not name it: who was away for long may know only nodes
   * that have been replaced since.
   */
  sighted({ node, incarnation, clusterId }: DiscoveredNode, address: string): void {
    // Another disk under the same name is not the node that the map means (F25).
    if ((this.peers().get(node)?.incarnation ?? incarnation) !== incarnation) return;
    const { map } = this.#options.maps;
    if (map === null || map.nodes.some(({ id }) => id === node)) this.moved(node, address);
    else if (clusterId !== null && this.admit(node) === null) this.invite(node, { address, incarnation });
  }

  /** A node was found at an address. */
  found(node: NodeId, address: string): void {
    this.#tell([{ id: node, peer: address }]);
  }

  #tell(nodes: readonly Introduced[]): void {
    const news = nodes.filter(({ id, peer }) => id !== this.#options.self && this.#told.get(id) !== peer);
    for (const { id, peer } of news) this.#told.set(id, peer);
    if (news.length > 0) this.#options.changed(this.peers());
  }

  /** A node that is to join, or has while this one was away: until the map names it. */
  invite(node: NodeId, address: PeerAddress): void {
    this.#invited.set(node, address);
    this.#options.changed(this.peers());
  }

  isInvited(node: NodeId): boolean {
    return this.#invited.has(node);
  }

  uninvite(node: NodeId): void {
    if (this.#invited.delete(node)) this.#options.changed(this.peers());
  }

  /** Why a node is not listened to, or null. */
  admit(node: NodeId): string | null {
    if (this.#options.maps.map?.gone.includes(node) !== true) return null;
    return `${node} has left this cluster for good; a node that joins needs a new name and an empty data_dir`;
  }
}
