/**
 * Creates, starts and stops all services of a node. It performs I/O only through `NodePorts`, so the simulator runs the
 * same code as production.
 */

import type { Admission, GroupId, Identity, ReplicaHost } from '../../raft/index.js';
import { CONTROLLER_GROUP, isRecovering } from '../../shardctrl/index.js';
import type { AdminService, KvService } from '../api/index.js';
import type { Authenticator } from '../auth/authenticator.js';
import type { ClusterClock } from '../cluster/map/cluster-clock.js';
import { serveController } from '../cluster/map/controller-service.js';
import { MapWatcher } from '../cluster/map/map-watcher.js';
import type { ShardMapCache } from '../cluster/map/shard-map-cache.js';
import type { NodeHealth } from '../cluster/peers/node-health.js';
import { PeerManager } from '../cluster/peers/peer-manager.js';
import { installRpcRelay } from '../cluster/peers/rpc-relay.js';
import { ServiceState } from '../cluster/peers/service-state.js';
import { ReplicaReconciler } from '../cluster/replica/replica-reconciler.js';
import { StopGuard } from '../cluster/replica/stop-guard.js';
import { transferLeaderships, transferWhileDegraded } from '../cluster/replica/transfer-leaderships.js';
import { delay } from '../cluster/rpc/waiting.js';
import type { RateController } from '../cluster/throttle/rate-controller.js';
import type { Throttle } from '../cluster/throttle/throttle.js';
import type { Router } from '../data/routing/router.js';
import type { SnapshotService } from '../data/snapshot/snapshot-service.js';
import type { Transactions } from '../data/txn/transactions.js';
import type { WatchService } from '../data/watch/watch-service.js';
import { CutCoordinator } from '../maintenance/backup/cut-coordinator.js';
import { Compactor } from '../maintenance/compaction/compactor.js';
import { DiskUse } from '../maintenance/compaction/disk-use.js';
import { recover } from '../maintenance/recovery/coordinator.js';
import { serveRecovery } from '../maintenance/recovery/survivor.js';
import { serveRestores } from '../maintenance/restore/restore-driver.js';
import { startVerifyDriver } from '../maintenance/verify/verify-driver.js';
import { VerifyService } from '../maintenance/verify/verify-service.js';
import { Cleaner } from '../reshard/cleanup/cleaner.js';
import { BalanceService } from '../reshard/load/balance-service.js';
import type { LoadMeter } from '../reshard/load/load-meter.js';
import { LoadService } from '../reshard/load/load-service.js';
import type { AdminContext } from '../server/admin/admin-context.js';
import { createAdminService } from '../server/admin/admin-service.js';
import { rejectWhenRemoved } from '../server/admin/members/removed-node.js';
import { prepareAutoSplit } from '../server/admin/plans/auto-split.js';
import { Monitor } from '../telemetry/monitor/monitor.js';
import { createAuthenticator } from './auth-services.js';
import { ControllerLeaderTasks } from './controller-leader-tasks.js';
import { KeyServices } from './key-services.js';
import { bootstrapVoters, type NodeContext, openNodeContext } from './node-context.js';
import type { NodeHooks, NodePorts, NodeSetup } from './node-options.js';
import { ShardServices } from './shard-services.js';
import { WatchServices } from './watch-services.js';

/** A transfer takes a round trip or two. If it takes longer, no successor is available. */
const TRANSFER_TIMEOUT_MS = 1_000;

export class ClusterNode {
  readonly kv: KvService;
  readonly admin: AdminService;
  readonly auth: Authenticator;
  readonly monitor: Monitor;
  readonly service: ServiceState;
  readonly stopGuard: StopGuard;
  readonly #context: NodeContext;
  readonly #setup: NodeSetup;
  readonly #watches: WatchServices;
  readonly #keys: KeyServices;
  readonly #shards: ShardServices;
  readonly #cleaner: Cleaner;
  readonly #compactor: Compactor;
  readonly #reconciler: ReplicaReconciler;
  readonly #mapWatcher: MapWatcher;
  readonly #peers: PeerManager;
  readonly #controllerTasks: ControllerLeaderTasks;
  readonly #verifier: VerifyService;

  /** @throws if the node cannot safely start from the state on its disk */
  static async start(setup: NodeSetup, ports: NodePorts, hooks: NodeHooks): Promise<ClusterNode> {
    let node: ClusterNode | null = null;
    // Changes during opening can be ignored, because the services read the current state when they start.
    const context = await openNodeContext(setup, ports, hooks, (group) => {
      if (node !== null) node.#onReplicaChange(group);
    });
    node = new ClusterNode(context, setup, ports, hooks);
    try {
      await node.#start();
    } catch (error) {
      // Report the cause, not a follow-up error from closing.
      await node.abort().catch(() => undefined);
      throw error;
    }
    return node;
  }

  private constructor(context: NodeContext, setup: NodeSetup, ports: NodePorts, hooks: NodeHooks) {
    this.#context = context;
    this.#setup = setup;
    const { self, clock, event, failed, rpc, host, maps, leaders, controller } = context;
    const { clusterClock, liveness, diskGuard, shardClient, isDown } = context;
    const proposalClock = context.proposalClockOf(CONTROLLER_GROUP);
    // The log takes precedence, because the configuration may have changed since the replica was created.
    const configuredVoters = bootstrapVoters(setup);
    const initialVoters = () => (host.get(CONTROLLER_GROUP)?.conf.voters ?? configuredVoters).map(({ node }) => node);

    installRpcRelay({ clock, host, rpc, liveness });
    transferWhileDegraded(context);
    const diskUse = new DiskUse({ ...context, diskSpace: ports.diskSpace });
    const prepareCheck = diskUse.prepareCheck.bind(diskUse);
    serveController({ clock, host, rpc, clusterClock, proposalClock, prepareCheck });
    const isRemoved = (): boolean => this.#peers.decommission.reason !== null;
    this.service = new ServiceState({ ...context, isRemoved });
    this.auth = createAuthenticator(context, setup, hooks, isRemoved);
    serveRecovery({ ...context, self: setup.self, clusterId: setup.clusterId });
    this.#watches = new WatchServices(context, setup);
    this.#keys = new KeyServices(context, setup, this.#watches.service, ports.secretBytes);
    const { meter, router, transactions, coordination } = this.#keys;
    const keyTasks = [transactions.recovery, ...coordination.expiry.tasks];
    const blocksWork = (shard: GroupId) => this.#compactor.needsSnapshotsClosed(shard);
    this.#shards = new ShardServices(context, this.#watches, () => router.wake(), keyTasks, blocksWork);
    const shards = this.#shards.port;
    this.stopGuard = new StopGuard({ ...context, diskUse, shards });
    this.#cleaner = new Cleaner({ ...context, shortOfSpace: ports.shortOfSpace });
    this.#compactor = new Compactor({
      ...context,
      log: ports.log,
      raft: setup.raft,
      shortOfSpace: ports.shortOfSpace,
      isReachable: (node) => node === self || liveness.state(node) === 'healthy',
      onRequested: () => this.#shards.yieldScheduledScan(),
      onPinned: (group) => {
        if (diskGuard.isNearlyFull(self)) this.#shards.releaseSnapshots(group);
      },
    });
    this.#reconciler = new ReplicaReconciler({
      ...context,
      incarnation: setup.self.incarnation,
      canCreate: () => setup.budget === undefined || host.size < setup.budget.openReplicas,
      keepsRetired: (shard) => this.#watches.retention.keepsRetired(shard) || this.#shards.isInBackup(shard),
      newestMap: async (timeoutMs) => {
        const response = await controller.map(null, timeoutMs);
        return response === 'missing' ? null : response;
      },
    });
    this.#mapWatcher = new MapWatcher({ clock, host, maps, controller, failed });
    this.#peers = new PeerManager({
      ...context,
      self: setup.self,
      clusterId: setup.clusterId,
      savedPeers: setup.knownPeers ?? new Map(),
      savedFences: setup.fences,
      bootstrapAddresses: setup.bootstrap?.nodes ?? new Map(),
      joinAddresses: setup.join ?? [],
      initialVoters,
      mapWatcher: this.#mapWatcher,
      requests: {
        active: () => router.active,
        close: (detail) => {
          router.close();
          this.#watches.service.close({ code: 'unavailable', detail });
        },
      },
      servesClients: () => this.service.servesClients,
      tokensLeftMs: () => this.auth.tokensLeftMs,
      store: hooks,
      fatal: hooks.fatal,
    });
    const { registrar, decommission, losses, readmission, outdatedPeers } = this.#peers;
    this.monitor = new Monitor({
      ...context,
      log: ports.log,
      diskSpace: ports.diskSpace,
      resourceUse: ports.resourceUse,
      operations: () => {
        const { reads, writes } = meter.recent.totals;
        return { operations: router.admitted, keyReads: reads, keyWrites: writes };
      },
      readiness: () => this.admin.readiness(),
      recentEvents: hooks.recentEvents,
    });
    const loads = new LoadService({ host, rpc, meter, down: isDown });
    this.#controllerTasks = new ControllerLeaderTasks({
      ...context,
      self: setup.self,
      bootstrap: setup.bootstrap,
      defaultRebuildAfterMs: setup.defaultRebuildAfterMs,
      supportedLevel: context.levels.supported,
      initialMembers: this.#peers.initialMembers,
      prepareSplit: (spec) => prepareAutoSplit(adminContext, spec),
      drivers: [
        serveRestores(context),
        (options) =>
          startVerifyDriver({
            ...options,
            verifier: this.#verifier,
            isDown,
            nowMs: () => (proposalClock.isSynced ? clusterClock.nowMs() : null),
          }),
      ],
      proposalClock,
      shards,
      loads,
      diskUse,
      losses,
      servesClients: (node) => (node === self ? this.service.servesClients : liveness.servesClients(node)),
      pauses: this.monitor.migrationPauses,
      tracer: ports.tracer,
    });
    maps.onChange(() => {
      if (isRecovering(maps.map)) this.#controllerTasks.check();
    });
    const balance = new BalanceService({
      ...context,
      caller: shardClient,
      driver: () => this.#controllerTasks.balance,
    });
    this.#verifier = new VerifyService({
      ...context,
      shards,
      leaderOf: (shard) => leaders.leaderOf(shard),
    });
    const adminContext: AdminContext = {
      ...context,
      losses,
      auth: this.auth,
      secretBytes: ports.secretBytes,
      valueBytes: setup.valueBytes,
      kv: this.#keys.kv,
      diskSpace: diskGuard,
      diskUse,
      automation: () => this.#controllerTasks.automation,
      stopGuard: this.stopGuard,
      shards,
      registrar,
      readmission,
      outdatedPeers,
      removedIds: this.#peers.removedIds,
      service: this.service,
      meter,
      monitor: this.monitor,
      loads,
      backups: new CutCoordinator({ ...context, history: this.#watches.history }),
      balance,
      verifier: this.#verifier,
      recover: (request, timeoutMs, _principal, isCancelled) =>
        recover({ clock, rpc, event, clusterClock }, request, timeoutMs, isCancelled),
    };
    const admin = createAdminService(adminContext);
    ({ kv: this.kv, admin: this.admin } = rejectWhenRemoved({ kv: this.#keys.kv, admin }, self, decommission));
  }

  get host(): ReplicaHost {
    return this.#context.host;
  }

  get health(): NodeHealth {
    return this.#context.health;
  }

  get outages(): NodeContext['outages'] {
    return this.#context.outages;
  }

  get clusterClock(): ClusterClock {
    return this.#context.clusterClock;
  }

  get maps(): ShardMapCache {
    return this.#context.maps;
  }

  get snapshots(): SnapshotService {
    return this.#keys.snapshots;
  }

  get transactions(): Transactions {
    return this.#keys.transactions;
  }

  get coordination(): KeyServices['coordination'] {
    return this.#keys.coordination;
  }

  get broadcaster(): KeyServices['broadcaster'] {
    return this.#keys.broadcaster;
  }

  get idempotencyChecks(): NodeContext['idempotencyChecks'] {
    return this.#context.idempotencyChecks;
  }

  get cacheReads(): KeyServices['cacheReads'] {
    return this.#keys.cacheReads;
  }

  get router(): Router {
    return this.#keys.router;
  }

  get watches(): WatchService {
    return this.#watches.service;
  }

  get throttle(): Throttle {
    return this.#context.throttle;
  }

  get rateController(): RateController {
    return this.#context.rateController;
  }

  get load(): LoadMeter {
    return this.#keys.meter;
  }

  /** Has the groups repaired whose majority depends on this node, for at most `limitMs`. A shutdown must follow. */
  prepareStop(limitMs: number): Promise<void> {
    return this.stopGuard.prepare(limitMs).catch(this.#context.failed);
  }

  /** Returns the reason to reject an incoming connection from the node, or null. */
  admit(peer: Identity): Admission {
    return this.#peers.admit(peer);
  }

  async #start(): Promise<void> {
    this.#keys.start();
    this.#context.rateController.start();
    this.#mapWatcher.start();
    this.#peers.start();
    this.#context.health.start();
    this.auth.start();
    this.#controllerTasks.start();
    this.#shards.start();
    this.#cleaner.start();
    this.#compactor.start();
    this.monitor.start();
    // This publishes the stored map, so all of its listeners must be registered by now.
    this.#mapWatcher.controllerChanged();
    await this.#bootstrapController();
  }

  /** Creates the local controller replica if this node is an initial voter of a cluster that does not exist yet. */
  async #bootstrapController(): Promise<void> {
    const { self, host } = this.#context;
    const voters = bootstrapVoters(this.#setup);
    const local = voters.find(({ node }) => node === self);
    if (local === undefined || this.#setup.clusterId !== null || host.has(CONTROLLER_GROUP)) return;
    await host.create(CONTROLLER_GROUP, local.id, voters, local.id === 1);
  }

  #onReplicaChange(group: GroupId): void {
    if (group === CONTROLLER_GROUP) {
      this.#mapWatcher.controllerChanged();
      this.#controllerTasks.check();
    }
    this.monitor.onReplicaChange(group);
    this.router.wake();
  }

  /** Moves leaderships to other nodes while this one still serves requests. The first step of a graceful shutdown. */
  transferLeaderships(): Promise<void> {
    return transferLeaderships(this.#context, TRANSFER_TIMEOUT_MS);
  }

  /** Shuts down gracefully. The caller closes the ports afterwards. */
  async close(): Promise<void> {
    await this.#compactor.compactForRestart();
    // The controller may have moved a leadership back while the caller was draining requests.
    await transferLeaderships(this.#context, TRANSFER_TIMEOUT_MS, this.#keys.hasForwardedWrites);
    this.#stopServices();
    const { host, clock, rpc } = this.#context;
    try {
      await host.close();
    } finally {
      // Keep responding "not the leader" briefly, so that peers retry elsewhere instead of timing out.
      await delay(clock, this.#setup.raft.heartbeatMs);
      rpc.close();
    }
  }

  /** Stops without transferring leaderships or responding to peers. Used after a fatal error. */
  abort(): Promise<void> {
    this.#stopServices();
    this.#context.rpc.close();
    return this.#context.host.close();
  }

  #stopServices(): void {
    this.#watches.close();
    this.#verifier.close();
    this.stopGuard.close();
    this.monitor.close();
    this.#shards.close();
    this.#cleaner.close();
    this.#compactor.close();
    this.#controllerTasks.close();
    this.#mapWatcher.close();
    this.#reconciler.close();
    this.auth.close();
    this.#peers.close();
    this.#context.health.close();
    this.#context.rateController.close();
    this.#keys.close();
  }
}
