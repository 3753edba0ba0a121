/**
 * Keeps this node connected to the right peers. Reacts to heartbeats, transport events and new shard maps by updating
 * the address book, registering joining nodes and detecting this node's own removal.
 */

import type {
  Clock,
  EventSink,
  Identity,
  NodeId,
  PeerAddress,
  PeerEvent,
  ReplicaHost,
  Transport,
} from '../../../raft/index.js';
import { CONTROLLER_GROUP, isIdTaken, type NodeEntry, type ShardMap, targetLevel } from '../../../shardctrl/index.js';
import type { ClusterCapacity } from '../../config/resources/cluster-capacity.js';
import type { ControllerClient } from '../map/controller-client.js';
import type { DiskSpaceGuard } from '../map/disk-space-guard.js';
import type { LeaderCache } from '../map/leader-cache.js';
import type { MapWatcher } from '../map/map-watcher.js';
import type { NodeLevels } from '../map/node-levels.js';
import type { ShardMapCache } from '../map/shard-map-cache.js';
import type { AddressBook, NodeAddress } from './address-book.js';
import { findControllerNodes } from './controller-nodes.js';
import { Decommission } from './decommission.js';
import { DuplicateNodeDetector } from './duplicate-node-detector.js';
import { JoinRegistrar } from './join-registrar.js';
import { LossReports } from './loss-reports.js';
import type { NodeHealth } from './node-health.js';
import type { Heartbeat, LocalStatus, NodeLiveness } from './node-liveness.js';
import { Readmission, replaceHint } from './readmission.js';
import { SeedDiscovery } from './seed-discovery.js';

/** Part of the peer protocol: the rejected node recognizes it. */
const REPLACED = 'this data_dir was replaced by a new incarnation of the node';

/** Persists what a node must know about its cluster after a restart. Each write must be durable on return. */
export interface MembershipStore {
  readonly saveClusterId: (clusterId: string) => void;
  /** Called for every new map, usually with unchanged peers. */
  readonly savePeers?: (peers: ReadonlyMap<NodeId, PeerAddress>) => void;
}

interface PeerManagerOptions {
  readonly self: NodeEntry;
  /** Null until this node has received its first map. */
  readonly clusterId: string | null;
  readonly bootstrapAddresses: readonly string[];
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
  readonly requests: { readonly active: number; close(): void };
  readonly levels: NodeLevels;
  readonly store: MembershipStore;
  readonly event: EventSink;
  readonly failed: (error: unknown) => void;
  readonly fatal: (error: Error) => void;
}

export class PeerManager {
  readonly decommission: Decommission;
  readonly duplicates: DuplicateNodeDetector;
  readonly registrar: JoinRegistrar;
  readonly losses: LossReports;
  readonly readmission: Readmission;
  readonly #options: PeerManagerOptions;
  readonly #discovery: SeedDiscovery;
  /** Members whose build lacks the cluster's feature level. Nothing is sent to them. */
  readonly #outdated = new Set<NodeId>();
  readonly #startedMs: number;
  #clusterId: string | null;

  constructor(options: PeerManagerOptions) {
    const { self, clock, transport, host, maps, leaders, controller, addressBook, liveness, event, failed } = options;
    const { bootstrapAddresses, joinAddresses, requests } = options;
    this.#options = options;
    this.#startedMs = clock.wallMs();
    this.#clusterId = options.clusterId;
    this.duplicates = new DuplicateNodeDetector(clock, event);
    this.registrar = new JoinRegistrar({ controller, event, failed });
    const reportFrom = (peer: NodeId) => (liveness.isHealthy(peer) ? liveness.lastHeartbeat(peer)?.losses : undefined);
    this.losses = new LossReports({ self: self.id, clock, host, maps, reportFrom });
    this.readmission = new Readmission({
      self,
      clock,
      host,
      maps,
      hasClusterId: () => this.#clusterId !== null,
      saveClusterId: (clusterId) => this.#saveClusterId(clusterId),
      fatal: options.fatal,
    });
    this.decommission = new Decommission({
      self: self.id,
      clock,
      host,
      event,
      failed,
      activeRequests: () => requests.active,
      onDisconnect: () => this.#disconnect(),
      onGraceEnded: () => this.#updateTransport(),
    });
    this.#discovery = new SeedDiscovery({
      self: self.id,
      joinAddresses,
      seedAddresses: [...bootstrapAddresses, ...joinAddresses].filter((address) => address !== self.peer),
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
    this.#discovery.start();
    liveness.start({
      localStatus: () => this.#localStatus(),
      peers: () => [...this.#peers().keys()],
      onHeartbeat: (heartbeat) => this.#onHeartbeat(heartbeat),
      onUnknownNode: (heartbeat) => this.#onUnknownNode(heartbeat),
    });
    this.#updateTransport();
  }

  /** Returns the reason to reject an incoming connection from the node, or null. */
  admit(peer: Identity): string | null {
    const { node, incarnation } = peer;
    if (this.#options.maps.map?.replaced?.includes(incarnation) === true) return REPLACED;
    this.losses.observeHandshake(peer);
    return this.decommission.isInGracePeriod(node) ? null : this.#options.addressBook.admit(node);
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

  #updateTransport(): void {
    this.#options.transport.setPeers(new Map([...this.#peers()].filter(([node]) => !this.#outdated.has(node))));
  }

  /** A new member raises its minimum level on its first map. Until then, it can be restarted with an older build. */
  #checkLevel({ node: { id }, supportedLevel }: Heartbeat): void {
    const { maps, event } = this.#options;
    const level = targetLevel(maps.map);
    const outdated = supportedLevel < level && maps.map?.nodes.some((node) => node.id === id) === true;
    if (outdated === this.#outdated.has(id)) return;
    if (outdated) {
      this.#outdated.add(id);
      event('warn', `${id} does not support feature level ${level} and is disconnected; upgrade it`, { peer: id });
    } else this.#outdated.delete(id);
    this.#updateTransport();
  }

  #disconnect(): void {
    this.#discovery.close();
    this.#options.requests.close();
    this.#updateTransport();
  }

  #localStatus(): LocalStatus {
    const { self, clock, maps, leaders, diskGuard, initialVoters } = this.#options;
    const losses = this.losses.refresh();
    const problems = this.#options.health.problemsOf(self.id);
    return {
      node: self,
      wallMs: clock.wallMs(),
      clusterId: this.#clusterId,
      epoch: maps.epoch,
      controllerLeader: leaders.leaderOf(CONTROLLER_GROUP),
      controllers: controllerAddresses(maps.map),
      joins: this.#discovery.isJoining,
      initialVoters: initialVoters(),
      startedMs: this.#startedMs,
      supportedLevel: this.#options.levels.supported,
      minLevel: this.#options.levels.min,
      capacity: this.#options.capacity.reportOf(self.id),
      nearlyFull: diskGuard.isNearlyFull(self.id),
      ...(problems.length > 0 && { problems }),
      ...(losses === undefined ? {} : { losses }),
    };
  }

  #onUnknownNode(heartbeat: Heartbeat): void {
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
    this.#checkLevel(heartbeat);
    const { node, controllers, controllerLeader, epoch, joins, startedMs } = heartbeat;
    const { self, host, maps, mapWatcher, leaders, addressBook } = this.#options;
    addressBook.learnControllers(controllers, epoch);
    if (this.duplicates.observe(node.id, startedMs)) addressBook.updateAddress(node.id, node.peer);
    if (joins && addressBook.isInvited(node.id)) this.registrar.register(heartbeat);
    const needsHint = host.get(CONTROLLER_GROUP) === undefined || epoch > maps.epoch;
    if (needsHint && controllerLeader !== null && controllerLeader !== self.id) {
      leaders.hint(CONTROLLER_GROUP, controllerLeader);
    }
    mapWatcher.observeEpoch(epoch);
  }

  #onPeerEvent(peer: NodeId, event: PeerEvent): void {
    if (event.kind === 'up') this.#options.liveness.sendHeartbeat(peer);
    if (event.kind !== 'rejected') return;
    // Removal is committed and permanent, so one peer's rejection is enough.
    if (event.reason.startsWith('not_admitted'))
      return this.decommission.markSelfRemoved(event.reason.endsWith(REPLACED) ? 'replaced in' : 'removed from');
    if (event.idTakenIn !== undefined) this.readmission.start(event.idTakenIn);
    const wiped = /^wrong_incarnation: (\S+)/.exec(event.reason)?.[1];
    const hint = wiped === undefined ? '' : `; ${replaceHint(wiped)}`;
    this.#options.event('error', `peer ${peer} refused: ${event.reason}${hint}`, { peer });
  }

  #onMap(map: ShardMap): void {
    const { self, host, maps, addressBook, liveness, store } = this.#options;
    this.#persist(() => this.#options.levels.raiseMin(targetLevel(map)));
    if (map.replaced?.includes(self.incarnation) === true) return this.decommission.markSelfRemoved('replaced in');
    if (isIdTaken(map, self)) this.readmission.start(map.clusterId);
    else if (this.#clusterId === null) this.#saveClusterId(map.clusterId);
    if (map.gone.includes(self.id)) return this.decommission.markSelfRemoved();
    this.decommission.trackRemovedPeers(map);
    const others = map.nodes.filter(({ id }) => id !== self.id);
    const peers = new Map(others.map(({ id, peer, incarnation }) => [id, { address: peer, incarnation }]));
    this.#persist(() => store.savePeers?.(peers));
    this.#updateTransport();
    // Nodes without a controller replica would otherwise learn the new epoch only from the next regular heartbeat.
    if (host.get(CONTROLLER_GROUP)?.isLeader !== true) return;
    const informed = new Set(findControllerNodes(host, maps, addressBook));
    for (const peer of this.#peers().keys()) if (!informed.has(peer)) liveness.sendHeartbeat(peer);
  }

  #saveClusterId(clusterId: string): void {
    this.#clusterId = clusterId;
    this.#persist(() => this.#options.store.saveClusterId(clusterId));
  }

  /** A failed write is fatal: the node must not act on membership that it would forget after a restart. */
  #persist(write: () => void): void {
    try {
      write();
    } catch (error) {
      this.#options.fatal(error instanceof Error ? error : new Error(String(error)));
    }
  }
}

const controllerAddresses = (map: ShardMap | null): readonly NodeAddress[] =>
  (map?.controller.members ?? []).flatMap((member) => {
    const node = map?.nodes.find((entry) => entry.id === member.node);
    return node === undefined ? [] : [{ id: node.id, peer: node.peer }];
  });
