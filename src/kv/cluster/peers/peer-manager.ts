/**
 * Keeps this node connected to the right peers. Reacts to heartbeats, transport events and new shard maps by updating
 * the address book, registering joining nodes and detecting this node's own removal.
 */

import type {
  Admission,
  Clock,
  EventSink,
  Identity,
  NodeId,
  PeerAddress,
  PeerEvent,
  PeerRejection,
  ReplicaHost,
  Transport,
} from '../../../raft/index.ts';
import {
  CONTROLLER_GROUP,
  fanOutIntervalMs,
  incarnationOf,
  isIdTaken,
  isKeptOut,
  mayReuseId,
  type NodeEntry,
  reusableId,
  type ShardMap,
  targetLevel,
} from '../../../shardctrl/index.ts';
import type { ClusterCapacity } from '../../config/resources/cluster-capacity.ts';
import type { DiskSpaceGuard } from '../capacity/disk-space-guard.ts';
import type { ControllerClient } from '../map/controller-client.ts';
import type { LeaderCache } from '../map/leader-cache.ts';
import type { MapWatcher } from '../map/map-watcher.ts';
import type { NodeLevels } from '../map/node-levels.ts';
import type { ShardMapCache } from '../map/shard-map-cache.ts';
import { sharedRead } from '../rpc/shared-read.ts';
import { delay } from '../rpc/waiting.ts';
import type { AddressBook, NodeAddress } from './address-book.ts';
import type { CommonSettings } from './common-settings.ts';
import { findControllerNodes } from './controller-nodes.ts';
import { Decommission, DrainedWhileDownError } from './decommission.ts';
import { type FenceKind, Fences } from './fences.ts';
import { IdClaims } from './id-claims.ts';
import { InitialMembers } from './initial-members.ts';
import { JoinRegistrar } from './join-registrar.ts';
import { LossReports } from './loss-reports.ts';
import type { Markers } from './markers.ts';
import type { NodeHealth } from './node-health.ts';
import type { Heartbeat, LocalStatus, NodeLiveness } from './node-liveness.ts';
import { OutdatedPeers } from './outdated-peers.ts';
import { Readmission, replaceHint } from './readmission.ts';
import { RemovedIds } from './removed-ids.ts';
import { SeedDiscovery } from './seed-discovery.ts';

/** The time within which a new map reaches a node that is in contact with the controller's leader. */
const MAP_DELAY_MS = 2_000;

/** Persists what a node must know about its cluster after a restart. Each write must be durable on return. */
export interface MembershipStore {
  readonly saveClusterId: (clusterId: string) => void;
  /** Called for every new map, usually with unchanged peers. Returns false if the disk is full. */
  readonly savePeers: (peers: ReadonlyMap<NodeId, PeerAddress>) => boolean;
  readonly saveFence: (incarnation: string, kind: FenceKind) => void;
}

interface PeerManagerOptions {
  readonly self: NodeEntry;
  /** Null until this node has received its first map. */
  readonly clusterId: string | null;
  /** See the fields of `Heartbeat`. */
  readonly workers: number;
  readonly siblings: readonly NodeEntry[];
  /** What earlier processes have passed to the `store`. */
  readonly savedPeers: ReadonlyMap<NodeId, PeerAddress>;
  readonly savedFences: ReadonlyMap<string, FenceKind>;
  readonly bootstrapAddresses: ReadonlyMap<NodeId, string>;
  readonly joinAddresses: readonly string[];
  /** The voters that the controller was, or would be, created with on this node. */
  readonly initialVoters: () => readonly NodeId[];
  readonly clock: Clock;
  readonly transport: Transport;
  readonly host: ReplicaHost;
  readonly maps: ShardMapCache;
  readonly mapWatcher: MapWatcher;
  readonly leaders: LeaderCache;
  readonly capacity: ClusterCapacity;
  readonly diskGuard: DiskSpaceGuard;
  readonly controller: ControllerClient;
  readonly addressBook: AddressBook;
  readonly liveness: NodeLiveness;
  readonly health: NodeHealth;
  /** Client requests in flight, which are drained and then closed if this node is removed. */
  readonly requests: { readonly active: () => number; readonly close: (reason: string) => void };
  readonly servesClients: () => boolean;
  /** The part of this node's heartbeats that concerns authentication, and a listener for the heartbeats of peers. */
  readonly auth: {
    readonly report: () => Pick<Heartbeat, 'auth' | 'tokensLeftMs'>;
    readonly onHeartbeat: (heartbeat: Heartbeat) => void;
  };
  readonly commonSettings: CommonSettings;
  readonly markers: Markers;
  readonly levels: NodeLevels;
  readonly store: MembershipStore;
  readonly event: EventSink;
  readonly failed: (error: unknown) => void;
  readonly fatal: (error: Error) => void;
}

export class PeerManager {
  readonly decommission: Decommission;
  readonly registrar: JoinRegistrar;
  readonly losses: LossReports;
  readonly readmission: Readmission;
  readonly removedIds: RemovedIds;
  readonly outdatedPeers: OutdatedPeers;
  readonly initialMembers: InitialMembers;
  readonly #options: PeerManagerOptions;
  readonly #claims: IdClaims;
  readonly #fences: Fences;
  readonly #discovery: SeedDiscovery;
  readonly #announceEpoch: () => Promise<void>;
  readonly #startedMs: number;
  #clusterId: string | null;
  /** The cluster's epoch when this process first heard from a peer with a current map. */
  #firstContactEpoch: number | null = null;

  constructor(options: PeerManagerOptions) {
    const { self, clock, transport, host, maps, leaders, controller, addressBook, liveness, event, failed } = options;
    const { bootstrapAddresses, joinAddresses, requests, store } = options;
    this.#options = options;
    this.#startedMs = clock.wallMs();
    this.#announceEpoch = sharedRead(clock, 0, () => this.#sendEpoch().catch(failed));
    this.#clusterId = options.clusterId;
    this.#fences = new Fences(options.savedFences, (id, kind) => this.#persist(() => store.saveFence(id, kind)));
    this.initialMembers = new InitialMembers({
      self,
      addresses: bootstrapAddresses,
      savedPeers: options.savedPeers,
      initialVoters: options.initialVoters,
      hasClusterId: () => this.#clusterId !== null,
      savePeers: (peers) => this.#persist(() => store.savePeers(peers)) === true,
      host,
      liveness,
      event,
    });
    this.registrar = new JoinRegistrar({ controller, event, failed });
    this.#claims = new IdClaims({ ...options, self: self.id, onClaim: () => this.losses.reportClaim() });
    const reportFrom = (peer: NodeId) => (liveness.isHealthy(peer) ? liveness.lastHeartbeat(peer)?.losses : undefined);
    const { shortage } = options.health;
    this.losses = new LossReports({ self: self.id, host, maps, shortage, claims: this.#claims, reportFrom });
    /** Sends every peer a handshake, also while its link is backing off. */
    const announce = (): void => {
      for (const { address } of addressBook.peers().values()) transport.discover(address).catch(failed);
    };
    this.readmission = new Readmission({
      self,
      clock,
      host,
      maps,
      hasClusterId: () => this.#clusterId !== null,
      saveClusterId: (clusterId) => this.#saveClusterId(clusterId),
      announce,
      fatal: options.fatal,
    });
    this.removedIds = new RemovedIds(clock, maps);
    this.outdatedPeers = new OutdatedPeers(options, () => addressBook.peers());
    this.decommission = new Decommission({
      self: self.id,
      clock,
      host,
      event,
      failed,
      activeRequests: requests.active,
      onDisconnect: (reason) => this.#disconnect(reason),
      onGraceEnded: () => this.#updateTransport(),
      announce,
    });
    this.#discovery = new SeedDiscovery({
      self: self.id,
      joinAddresses,
      seedAddresses: [...bootstrapAddresses.values(), ...joinAddresses].filter((address) => address !== self.peer),
      clock,
      transport,
      maps,
      addressBook,
      liveness,
      failed,
      isIsolated: () =>
        this.decommission.reason === null && this.#clusterId !== null && leaders.leaderOf(CONTROLLER_GROUP) === null,
    });
  }

  start(): void {
    const { addressBook, liveness, maps, transport } = this.#options;
    addressBook.onChange(() => this.#updateTransport());
    maps.onChange(() => this.#onMap(maps.map!));
    transport.onPeer((peer, event) => this.#onPeerEvent(peer, event));
    this.#stopIfFenced();
    this.#discovery.start();
    liveness.start({
      localStatus: (to) => this.#localStatus(to),
      peers: () => [...this.#peers().keys()],
      isPeer: (node) => this.#isPeer(node),
      onHeartbeat: (heartbeat) => this.#onHeartbeat(heartbeat),
      onUnknownNode: (heartbeat) => this.#onUnknownNode(heartbeat),
    });
    this.#updateTransport();
  }

  /** Returns the reason to reject an incoming connection from the node, or null. */
  admit(peer: Identity): Admission {
    const rejection = this.#fences.rejectionOf(peer);
    if (rejection !== null) {
      this.removedIds.recordRejection(peer);
      return rejection;
    }
    this.#claims.observeHandshake(peer);
    return (
      this.removedIds.admit(peer, this.decommission.isInGracePeriod(peer.node)) ?? this.outdatedPeers.admit(peer.node)
    );
  }

  close(): void {
    this.#discovery.close();
    this.#options.liveness.close();
    this.decommission.close();
    this.readmission.close();
  }

  #peers(): ReadonlyMap<NodeId, PeerAddress> {
    if (this.decommission.disconnected) return new Map();
    return new Map([...this.decommission.peersInGracePeriod, ...this.#options.addressBook.peers()]);
  }

  #isPeer(node: NodeId): boolean {
    const { decommission } = this;
    return (
      !decommission.disconnected && (decommission.isInGracePeriod(node) || this.#options.addressBook.peers().has(node))
    );
  }

  #updateTransport(): void {
    this.#options.transport.setPeers(new Map([...this.#peers()].filter(([node]) => !this.outdatedPeers.has(node))));
  }

  /** Disconnects the sender if its build is too old, and then returns false. */
  #checkBuild(heartbeat: Heartbeat): boolean {
    if (this.outdatedPeers.observe(heartbeat)) this.#updateTransport();
    return !this.outdatedPeers.has(heartbeat.node.id);
  }

  /** Returns true if this node is fenced. */
  #stopIfFenced(): boolean {
    const kind = this.#fences.kindOf(this.#options.self.incarnation);
    if (kind !== undefined) this.decommission.markSelfRemoved(kind);
    return kind !== undefined;
  }

  /** @param drainedEpoch the first epoch without this node, or undefined if its id was removed permanently */
  #onRemoved(drainedEpoch: number | undefined): void {
    if (this.decommission.reason !== null) return;
    if (drainedEpoch !== undefined) return this.#onDrained(drainedEpoch);
    // A node without a cluster id has no data, and may have reached the wrong cluster by a mistake in its settings.
    if (this.#clusterId !== null) this.#fences.add(this.#options.self.incarnation, 'removed');
    this.decommission.markSelfRemoved('removed');
  }

  /** Starting a drained node asks for its return. A process that ran during the drain stays out, or no drain would last. */
  #onDrained(epoch: number): void {
    const { self, fatal } = this.#options;
    this.#fences.add(self.incarnation, 'drained');
    this.decommission.markSelfRemoved('drained');
    const wasMember = this.#firstContactEpoch !== null && this.#firstContactEpoch < epoch;
    if (!wasMember) fatal(new DrainedWhileDownError(`${self.id} was drained while it was down`));
  }

  /**
   * An initial member has no `join` setting, and asks to join once it has the cluster id. A node with replicas never
   * asks: the cluster remembers a limited number of incarnations, and could take a very old data directory for new.
   */
  get #asksToJoin(): boolean {
    const { self, host, maps } = this.#options;
    if (incarnationOf(maps.map, self.id) !== undefined || host.size > 0) return false;
    return this.#discovery.isJoining || this.#clusterId !== null;
  }

  #disconnect(reason: string): void {
    this.#discovery.close();
    this.#options.requests.close(reason);
    this.#updateTransport();
  }

  #localStatus(to: NodeId): LocalStatus {
    const { self, maps, leaders, liveness, diskGuard, initialVoters, workers, siblings } = this.#options;
    const hasOurMap = liveness.isHealthy(to) && liveness.lastHeartbeat(to)!.epoch >= maps.epoch;
    const losses = this.losses.refresh();
    const incarnations = this.#incarnationsFor(to);
    return {
      node: self,
      clusterId: this.#clusterId,
      epoch: maps.epoch,
      controllerLeader: leaders.leaderOf(CONTROLLER_GROUP),
      controllers: hasOurMap ? [] : controllerAddresses(maps.map),
      joins: this.#asksToJoin,
      initialVoters: initialVoters(),
      ...(incarnations === undefined ? {} : { incarnations }),
      ...(workers > 1 && { workers }),
      ...(this.#clusterId === null && siblings.length > 0 && { siblings }),
      startedMs: this.#startedMs,
      supportedLevel: this.#options.levels.supported,
      minLevel: this.#options.levels.min,
      capacity: this.#options.capacity.reportOf(self.id),
      nearlyFull: diskGuard.isNearlyFull(self.id),
      ...(this.#options.servesClients() && { servesClients: true }),
      ...this.#options.auth.report(),
      ...this.#options.commonSettings.reportFor(to),
      ...this.#options.health.report(),
      ...(losses === undefined ? {} : { losses }),
      ...this.#ipsFor(to),
    };
  }

  /**
   * Returns the members' incarnations if either side lacks the cluster id. An initial member that missed the creation
   * of the cluster needs them before it can vote, and the controller's majority may depend on its vote.
   */
  #incarnationsFor(receiver: NodeId): Heartbeat['incarnations'] {
    const { maps, liveness } = this.#options;
    if (this.#clusterId !== null && liveness.lastHeartbeat(receiver)?.clusterId !== null) return undefined;
    if (maps.map === null) return this.initialMembers.incarnations;
    return Object.fromEntries(maps.map.nodes.map(({ id, incarnation }) => [id, incarnation]));
  }

  /** Two pods that start at about the same time can both lack the other's DNS record, so that neither can connect. */
  #ipsFor(receiver: NodeId): Pick<Heartbeat, 'ips'> {
    const { maps, liveness, transport } = this.#options;
    const reached = liveness.reachedBy(receiver);
    const unreached = (maps.map?.nodes ?? []).filter(({ id }) => id !== receiver && reached?.has(id) === false);
    const ips = unreached.flatMap(({ id }) => {
      const ip = transport.ipOf?.(id);
      return ip === undefined ? [] : [[id, ip] as const];
    });
    return ips.length === 0 ? {} : { ips: Object.fromEntries(ips) };
  }

  #onUnknownNode(heartbeat: Heartbeat): void {
    if (!this.#checkBuild(heartbeat)) return;
    const { node, clusterId, controllers, epoch, joins } = heartbeat;
    const { self, maps, mapWatcher, addressBook } = this.#options;
    // Every node that we know may have been replaced while we were down. Then only their successors contact us.
    if (clusterId !== null && clusterId === this.#clusterId) {
      addressBook.learnControllers(controllers, epoch);
      mapWatcher.observeEpoch(epoch);
      // If the controller has lost its majority, no map will tell us about a member that joined meanwhile.
      if (epoch > maps.epoch) addressBook.addDiscovered(node.id, node.peer);
    }
    const isMember = maps.map?.nodes.some(({ id }) => id === self.id) === true;
    if (isMember && joins) this.registrar.register(heartbeat);
    // A member is inviting us, and its heartbeat may be our only source for its address.
    else if (this.#discovery.isJoining && clusterId !== null) addressBook.addDiscovered(node.id, node.peer);
  }

  #onHeartbeat(heartbeat: Heartbeat): void {
    if (!this.#checkBuild(heartbeat)) return;
    this.#options.auth.onHeartbeat(heartbeat);
    this.initialMembers.onHeartbeat(heartbeat);
    this.#claims.onHeartbeat(heartbeat);
    const { node, controllers, controllerLeader, epoch, joins } = heartbeat;
    const { self, host, maps, mapWatcher, leaders, addressBook } = this.#options;
    addressBook.learnControllers(controllers, epoch);
    addressBook.updateAddress(node.id, node.peer);
    for (const [peer, ip] of Object.entries(heartbeat.ips ?? {})) this.#options.transport.suggestIp?.(peer, ip);
    if (joins && addressBook.isInvited(node.id)) this.registrar.register(heartbeat);
    this.#firstContactEpoch ??= this.#hasCurrentMap(heartbeat) ? epoch : null;
    const needsHint = host.get(CONTROLLER_GROUP) === undefined || epoch > maps.epoch;
    if (needsHint && controllerLeader !== null && controllerLeader !== self.id) {
      leaders.hint(CONTROLLER_GROUP, controllerLeader);
    }
    mapWatcher.observeEpoch(epoch);
  }

  /** True if the sender's map includes every change from before this process started. */
  #hasCurrentMap({ node, controllerLeader, epoch }: Heartbeat): boolean {
    if (controllerLeader === null || epoch === 0) return false;
    const { self, liveness } = this.#options;
    return (
      controllerLeader === node.id || controllerLeader === self.id || liveness.healthyForMs(node.id) > MAP_DELAY_MS
    );
  }

  #onPeerEvent(peer: NodeId, event: PeerEvent): void {
    if (event.kind === 'up') this.#options.liveness.sendHeartbeat(peer);
    else if (event.kind === 'rejected') this.#onRejected(peer, event);
  }

  #onRejected(peer: NodeId, { reason, wiped, idTakenIn, removal }: PeerRejection): void {
    const { self, event } = this.#options;
    // The removal of an incarnation is committed and final, so one peer's rejection is enough.
    if (removal?.code === 'removed') return this.#onRemoved(undefined);
    if (removal?.code === 'drained') return this.#onRemoved(removal.epoch);
    if (removal?.code === 'replaced') {
      this.#fences.addReplaced(removal.incarnations);
      this.#stopIfFenced();
      return;
    }
    const isIdFree = removal?.code === 'id_free';
    if (idTakenIn !== undefined) this.readmission.start(idTakenIn, isIdFree);
    // Both are normal steps in the return of a drained node.
    if (isIdFree || this.decommission.isInGracePeriod(peer)) return;
    const hint = wiped === undefined ? '' : `; ${replaceHint(wiped === 'self' ? self.id : peer)}`;
    event('error', `peer ${peer} refused: ${reason}${hint}`, { peer });
  }

  #onMap(map: ShardMap): void {
    const { self, host, store } = this.#options;
    this.#persist(() => this.#options.levels.raiseMin(targetLevel(map)));
    this.#fences.addReplaced(map.replaced ?? []);
    if (this.#stopIfFenced()) return;
    const isIdFree = mayReuseId(map, self.id, self.incarnation);
    if (isIdFree || isIdTaken(map, self)) this.readmission.start(map.clusterId, isIdFree);
    else if (this.#clusterId === null) this.#saveClusterId(map.clusterId);
    if (isKeptOut(map, self.id, self.incarnation)) return this.#onRemoved(reusableId(map, self.id)?.removedEpoch);
    this.decommission.trackRemovedPeers(map);
    const others = map.nodes.filter(({ id }) => id !== self.id);
    const peers = new Map(others.map(({ id, peer, incarnation }) => [id, { address: peer, incarnation }]));
    // A wiped node must not save peers before it has the cluster id. After a restart, `InitialMembers` would take them
    // as permission to vote with the controller replica that the node was about to delete.
    if (this.#clusterId !== null) this.#persist(() => store.savePeers(peers));
    this.#updateTransport();
    if (host.get(CONTROLLER_GROUP)?.isLeader) void this.#announceEpoch();
  }

  /**
   * Nodes without a controller replica would otherwise learn a new epoch only from the next regular heartbeat. Resolves
   * when they may fetch a map again: an earlier announcement would be wasted, and there can be dozens of epochs a second.
   */
  async #sendEpoch(): Promise<void> {
    const { clock, host, maps, addressBook, liveness } = this.#options;
    const informed = new Set(findControllerNodes(host, maps, addressBook));
    for (const peer of this.#peers().keys()) if (!informed.has(peer)) liveness.sendHeartbeat(peer);
    await delay(clock, fanOutIntervalMs(maps.map));
  }

  #saveClusterId(clusterId: string): void {
    this.#clusterId = clusterId;
    this.#persist(() => this.#options.store.saveClusterId(clusterId));
  }

  /** A failed write is fatal: the node must not act on membership that it would forget after a restart. */
  #persist<T>(write: () => T): T | undefined {
    try {
      return write();
    } catch (error) {
      this.#options.fatal(error instanceof Error ? error : new Error(String(error)));
      return undefined;
    }
  }
}

const controllerAddresses = (map: ShardMap | null): readonly NodeAddress[] =>
  (map?.controller.members ?? []).flatMap((member) => {
    const node = map?.nodes.find((entry) => entry.id === member.node);
    return node === undefined ? [] : [{ id: node.id, peer: node.peer }];
  });
