/**
 * One node without the outside: replicas, routing, the controller's driver and the chores, wired over ports. The
 * composition root gives it real ones; HTTP stands in front of it.
 */

import type { GroupId, NodeId, ReplicaHost } from '../../raft/index.js';
import { AdminServiceImpl } from '../admin/admin-service.js';
import type { AdminService, KvService } from '../api/index.js';
import { CONTROLLER, ControllerClient } from '../cluster/controller-client.js';
import type { MapResponse } from '../cluster/controller-methods.js';
import { serveController } from '../cluster/controller-service.js';
import { MapWatcher } from '../cluster/map-watcher.js';
import type { ShardMapCache } from '../cluster/shard-map-cache.js';
import { BalanceService } from '../load/balance-service.js';
import type { LoadMeter } from '../load/load-meter.js';
import { LoadService } from '../load/load-service.js';
import { untilDeparted } from '../peers/decommission.js';
import { PeerManager } from '../peers/peer-manager.js';
import { openDetours } from '../peers/rpc-relay.js';
import { ReplicaReconciler } from '../replica/replica-reconciler.js';
import { transferLeaderships } from '../replica/transfer-leaderships.js';
import type { Router } from '../routing/router.js';
import { delay } from '../rpc/waiting.js';
import { PairWatch } from '../telemetry/two-replica-warning.js';
import { VerifyAdmin } from '../verify/verify-admin.js';
import { ClientWork } from './client-work.js';
import { ControllerLeaderTasks } from './controller-leader-tasks.js';
import { type NodeContext, type NodeHooks, type NodePorts, type NodeSetup, openBasis } from './node-context.js';
import { ShardWork } from './shard-work.js';

/** A transfer takes a round trip or two; longer than this nobody is there to take over. */
const HAND_OVER_MS = 1_000;

export class ClusterNode {
  readonly kv: KvService;
  readonly admin: AdminService;
  readonly #basis: NodeContext;
  readonly #setup: NodeSetup;
  readonly #controller: ControllerClient;
  readonly #shards: ShardWork;
  readonly #clients: ClientWork;
  readonly #groups: ReplicaReconciler;
  readonly #watcher: MapWatcher;
  readonly #neighbours: PeerManager;
  readonly #controllerKeeper: ControllerLeaderTasks;
  readonly #verifier: VerifyAdmin;

  private constructor(basis: NodeContext, setup: NodeSetup, ports: NodePorts, hooks: NodeHooks) {
    const { self, stampOf, maps, clusterClock } = basis;
    this.#basis = basis;
    this.#setup = setup;
    const down = (node: NodeId): boolean => this.#neighbours.isDown(node);
    const controllerNodes = (): readonly NodeId[] => this.#neighbours.controllerNodes();
    const controller = new ControllerClient({ ...basis, members: controllerNodes });
    serveController({ ...basis, proposalClock: stampOf(CONTROLLER) });
    this.#controller = controller;
    this.#shards = new ShardWork({
      ...basis,
      controller,
      work: { requests: () => this.#clients.taken, busyMs: ports.busyMs },
      wake: () => this.#clients.router.wake(),
      down,
    });
    this.#clients = new ClientWork({
      ...basis,
      ...setup,
      self,
      attemptMs: Math.max(500, setup.raft.electionTimeoutMs),
      away: (shard) => this.#neighbours.hello.away(maps.membersOf(shard)),
    });
    const { meter, router } = this.#clients;
    const { caller, port: shards, views } = this.#shards;
    const loads = new LoadService({ ...basis, meter, down });
    const balance = new BalanceService({ ...basis, caller, driver: () => this.#controllerKeeper.balance });
    this.#groups = new ReplicaReconciler({ ...basis, newestMap: (timeoutMs) => this.#newestMap(timeoutMs) });
    this.#watcher = new MapWatcher({ ...basis, controller });
    this.#neighbours = new PeerManager({
      ...basis,
      setup,
      hooks,
      controller,
      underWay: () => router.active,
      parted: () => router.close(),
      heardOf: (epoch) => this.#watcher.observeEpoch(epoch),
    });
    const { hello, twins, book, joiner, departure } = this.#neighbours;
    openDetours({ ...basis, hello });
    this.#controllerKeeper = new ControllerLeaderTasks({
      ...basis,
      self: setup.self,
      stamp: stampOf(CONTROLLER),
      shards,
      loads,
      hello,
      bootstrap: setup.bootstrap,
      begunWith: () => this.#neighbours.begunWith(),
      twins,
    });
    this.#verifier = new VerifyAdmin({ ...basis, controller, caller, shards, views, down });
    const admin = new AdminServiceImpl({
      ...basis,
      nowMs: () => clusterClock.nowMs(),
      controller,
      hello,
      shards,
      book,
      joiner,
      meter,
      loads,
      balance,
      controllerNodes,
      verifier: this.#verifier,
    });
    ({ kv: this.kv, admin: this.admin } = untilDeparted({ kv: this.#clients.kv, admin }, departure));
  }

  /** Rejects where the node must not go on with what its disk holds. */
  static async start(setup: NodeSetup, ports: NodePorts, hooks: NodeHooks): Promise<ClusterNode> {
    let node: ClusterNode | null = null;
    const there = (): ClusterNode => {
      if (node === null) throw new Error('invariant: the basis asks before anything stands on it');
      return node;
    };
    const basis = await openBasis(setup, ports, hooks, {
      silent: (other) => !there().#neighbours.hello.isThere(other),
      cutOff: (other) => there().#neighbours.hello.waysTo(other).length > 0,
      toldNearlyFull: (other) => there().#neighbours.hello.of(other)?.nearlyFull === true,
      controllerNodes: () => there().#neighbours.controllerNodes(),
      changed: (group) => {
        if (node !== null) node.#changed(group);
      },
    });
    node = new ClusterNode(basis, setup, ports, hooks);
    await node.#begin();
    return node;
  }

  get host(): ReplicaHost {
    return this.#basis.host;
  }

  get maps(): ShardMapCache {
    return this.#basis.maps;
  }

  get router(): Router {
    return this.#clients.router;
  }

  get load(): LoadMeter {
    return this.#clients.meter;
  }

  /** Why a peer that dials us must not be listened to, or null. */
  admit(node: NodeId): string | null {
    return this.#neighbours.admit(node);
  }

  async #begin(): Promise<void> {
    const { self, maps, event } = this.#basis;
    this.#shards.keep();
    new PairWatch(self, maps, event);
    this.#neighbours.dial();
    this.#watcher.controllerChanged();
    await this.#neighbours.found();
  }

  #changed(group: GroupId): void {
    if (group === CONTROLLER) {
      this.#watcher.controllerChanged();
      this.#controllerKeeper.check();
    }
    this.#clients.router.wake();
  }

  async #newestMap(timeoutMs: number): Promise<MapResponse | null> {
    const answer = await this.#controller.map(null, timeoutMs);
    return answer === 'missing' ? null : answer;
  }

  /** Gives leaderships to other nodes while this one still answers; the first step of a planned stop. */
  handOver(): Promise<void> {
    const { host, clock, self } = this.#basis;
    return transferLeaderships(host, clock, self, (node) => this.#neighbours.isHealthy(node), HAND_OVER_MS);
  }

  /** Ends what runs here. Transport, log and engines belong to the caller. */
  async close(): Promise<void> {
    // While requests under way were finished the controller may have given a leadership back: this node still looked well.
    await this.handOver();
    this.#verifier.close();
    this.#shards.close();
    this.#controllerKeeper.close();
    this.#watcher.close();
    this.#groups.close();
    this.#neighbours.close();
    this.#clients.close();
    const { host, clock, rpc } = this.#basis;
    try {
      await host.close();
    } finally {
      // Last: who still passes requests on to this node is told that it does not lead, and asks another one.
      await delay(clock, this.#setup.raft.heartbeatMs);
      rpc.close();
    }
  }
}
