/**
 * The other nodes: which there are and where, what each says of itself, and whether this one still belongs to them. They are known
 * from the configuration first, then from what others say, then from the map.
 */
import type { NodeId, PeerAddress, PeerEvent, ReplicaId } from '../../raft/index.js';
import { controllerMembers, type ShardMap } from '../../shardctrl/index.js';
import { CONTROLLER, type ControllerClient } from '../cluster/controller-client.js';
import type { NodeContext, NodeHooks, NodeSetup } from '../node/node-context.js';
import { AddressBook, type Introduced } from './address-book.js';
import { Departure } from './decommission.js';
import { DuplicateNodeDetector } from './duplicate-node-detector.js';
import { Farewells } from './farewells.js';
import { Joiner } from './joiner.js';
import { type Hello, NodeLiveness, type OwnWord } from './node-liveness.js';
import { Seeker } from './seed-discovery.js';

export interface NeighboursOptions extends NodeContext {
  readonly setup: NodeSetup;
  readonly hooks: NodeHooks;
  readonly controller: ControllerClient;
  /** Requests that clients wait for. */
  readonly underWay: () => number;
  /** This node has left the cluster, and talks to nobody any more. */
  readonly parted: () => void;
  /** Somebody knows a map of this epoch. */
  readonly heardOf: (epoch: number) => void;
}

/** Of a node that nobody wants to hear of any more. */
const NO_PEERS: ReadonlyMap<NodeId, PeerAddress> = new Map();

export class PeerManager {
  readonly #options: NeighboursOptions;
  readonly #beganMs: number;
  #clusterId: string | null;
  /** Members of the controller as the configuration has them. */
  readonly founders: readonly { readonly id: number; readonly node: NodeId }[];
  readonly book: AddressBook;
  readonly departure: Departure;
  readonly #farewells: Farewells;
  readonly twins: DuplicateNodeDetector;
  readonly joiner: Joiner;
  readonly hello: NodeLiveness;
  readonly #seeker: Seeker;

  constructor(options: NeighboursOptions) {
    this.#options = options;
    const { clock, event, setup, maps, transport } = options;
    const founding = setup.bootstrap?.nodes ?? new Map<NodeId, string>();
    this.#beganMs = clock.wallMs();
    this.#clusterId = setup.clusterId;
    this.founders = controllerMembers(founding.keys()).map(({ node, replica }) => ({ id: replica, node }));
    this.book = new AddressBook({
      ...options,
      known: new Map([
        ...[...founding].map(([node, address]) => [node, { address, incarnation: null }] as const),
        ...(setup.knownPeers ?? []),
      ]),
      founders: this.founders.map(({ node }) => node),
      changed: () => this.dial(),
    });
    this.departure = new Departure({ ...options, left: () => this.#left() });
    this.#farewells = new Farewells(clock, () => this.dial());
    this.twins = new DuplicateNodeDetector(clock, event);
    this.joiner = new Joiner({ ...options, addresses: setup.join ?? [], book: this.book });
    this.hello = new NodeLiveness({
      ...options,
      own: () => this.#own(),
      peers: () => [...this.peers().keys()],
      stranger: (word) => this.#meet(word),
      heard: (word) => this.#hear(word),
    });
    this.#seeker = new Seeker({
      ...options,
      addresses: [...founding.values(), ...(setup.join ?? [])].filter((address) => address !== setup.self.peer),
      book: this.book,
      isLost: () =>
        this.departure.reason === null && this.#clusterId !== null && options.leaders.leaderOf(CONTROLLER) === null,
      isHeard: (node) => this.isHealthy(node),
    });
    maps.onChange(() => this.#learn(maps.map!));
    transport.onPeer((peer, what) => this.#onPeer(peer, what));
  }

  peers(): ReadonlyMap<NodeId, PeerAddress> {
    return this.departure.parted ? NO_PEERS : new Map([...this.#farewells.peers, ...this.book.peers()]);
  }

  /** Has the transport connect to those that there are now. */
  dial(): void {
    this.#options.transport.setPeers(this.peers());
  }

  /** Why a peer that dials us must not be listened to, or null. */
  admit(node: NodeId): string | null {
    return this.#farewells.includes(node) ? null : this.book.admit(node);
  }

  isHealthy(node: NodeId): boolean {
    return this.hello.state(node) === 'healthy';
  }

  /** Silent for so long that nobody should wait for it. */
  isDown(node: NodeId): boolean {
    return node !== this.#options.self && this.hello.state(node) === 'down';
  }

  controllerNodes(): readonly NodeId[] {
    // A replica that is being filled does not know yet with whom it shares the group; one that was left behind, not any more.
    const replica = this.#options.host.get(CONTROLLER);
    const voters = replica?.damage === null && !this.#isLeftBehind(replica.id) ? replica.conf.voters : [];
    return voters.length === 0 ? this.book.controllers() : voters.map((member) => member.node);
  }

  /** Others know, or the map says, that the controller has gone on without this replica. */
  #isLeftBehind(id: ReplicaId): boolean {
    const { map } = this.#options.maps;
    if (map === null || this.book.outdated) return this.book.outdated;
    return [...map.controller.members, ...map.controller.joining].every(({ replica }) => replica !== id);
  }

  /** What the log says counts: the configuration may have been another one when the controller's replica was made. */
  begunWith(): readonly NodeId[] {
    return (this.#options.host.get(CONTROLLER)?.conf.voters ?? this.founders).map((member) => member.node);
  }

  /** It founds the controller, and has not done so yet. */
  async found(): Promise<void> {
    const { self, host } = this.#options;
    const own = this.founders.find((member) => member.node === self);
    if (own === undefined || this.#clusterId !== null || host.has(CONTROLLER)) return;
    await host.create(CONTROLLER, own.id, this.founders, own.id === 1);
  }

  close(): void {
    this.joiner.close();
    this.#seeker.close();
    this.hello.close();
    this.#farewells.close();
  }

  #left(): void {
    this.joiner.close();
    this.#options.parted();
    this.dial();
  }

  // ------------------------------------------------------------------------------------------------------- what they say

  #own(): OwnWord {
    const { setup, clock, maps, leaders, room } = this.#options;
    return {
      node: setup.self,
      wall_ms: clock.wallMs(),
      clusterId: this.#clusterId,
      epoch: maps.epoch,
      controllerLeader: leaders.leaderOf(CONTROLLER),
      controllers: introduction(maps.map),
      joins: this.joiner.joins,
      founders: this.begunWith(),
      began_ms: this.#beganMs,
      nearlyFull: room.isNearlyFull(setup.self.id),
    };
  }

  /** Of somebody who is no peer. */
  #meet(word: Hello): void {
    const { self, maps, heardOf } = this.#options;
    // All whom this node knows may have been replaced while it was away: then only those who came since look for it.
    if (word.clusterId !== null && word.clusterId === this.#clusterId) {
      this.book.introduce(word.controllers, word.epoch);
      heardOf(word.epoch);
    }
    const isMember = maps.map?.nodes.some((node) => node.id === self) === true;
    if (isMember && word.joins) this.joiner.register(word.node);
    // It has come to fetch us: its word is all we have.
    else if (this.joiner.joins && word.clusterId !== null) this.book.found(word.node.id, word.node.peer);
  }

  #hear(word: Hello): void {
    const { self, host, maps, leaders, heardOf } = this.#options;
    this.book.introduce(word.controllers, word.epoch);
    if (this.twins.heard(word.node.id, word.began_ms)) this.book.moved(word.node.id, word.node.peer);
    if (word.joins && this.book.isInvited(word.node.id)) this.joiner.register(word.node);
    const knowsBetter = host.get(CONTROLLER) === undefined || word.epoch > maps.epoch;
    if (word.controllerLeader !== null && word.controllerLeader !== self && knowsBetter)
      leaders.hint(CONTROLLER, word.controllerLeader);
    heardOf(word.epoch);
  }

  #onPeer(peer: NodeId, event: PeerEvent): void {
    if (event.kind === 'up') this.hello.sayTo(peer);
    if (event.kind !== 'refused') return;
    // What one of them says all will say, and for good.
    if (event.reason.startsWith('not_admitted')) return this.departure.learn();
    const other = /^wrong_incarnation: (\S+) shows/.exec(event.reason)?.[1];
    const hint = other === undefined ? '' : `. ${newDisk(other)}`;
    this.#options.event('error', `peer ${peer} refused: ${event.reason}${hint}`, { peer });
  }

  // ------------------------------------------------------------------------------------------------- what the map says

  #learn(map: ShardMap): void {
    const { self, host, hooks } = this.#options;
    if (this.#clusterId === null) {
      const { clusterId } = map;
      this.#clusterId = clusterId;
      this.#keep(() => hooks.joined(clusterId));
    }
    if (map.gone.includes(self)) return this.departure.learn();
    this.#farewells.learn(map);
    const others = map.nodes.filter((node) => node.id !== self);
    this.#keep(() =>
      hooks.peers?.(new Map(others.map(({ id, peer, incarnation }) => [id, { address: peer, incarnation }]))),
    );
    this.dial();
    // Nodes without a replica of the controller would hear of the new map only with the next second's word.
    if (host.get(CONTROLLER)?.isLeader !== true) return;
    const informed = new Set(this.controllerNodes());
    for (const peer of this.peers().keys()) if (!informed.has(peer)) this.hello.sayTo(peer);
  }

  /** What cannot be made durable must not be built on. */
  #keep(keep: () => void): void {
    try {
      keep();
    } catch (error) {
      this.#options.hooks.fatal(error instanceof Error ? error : new Error(String(error)));
    }
  }
}

/** Nothing heals this: the cluster waits for the votes that were on the lost disk. */
const newDisk = (node: NodeId): string =>
  `If the data of ${node} is lost, start a new node with another id and join instead of bootstrap, and then run 'quorate nodes drain ${node}'`;

/** What this node tells others of the controller. */
const introduction = (map: ShardMap | null): readonly Introduced[] =>
  (map?.controller.members ?? []).flatMap((member) => {
    const node = map?.nodes.find((entry) => entry.id === member.node);
    return node === undefined ? [] : [{ id: node.id, peer: node.peer }];
  });
