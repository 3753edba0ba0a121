/**
 * Creates, starts and stops all services of a node. It performs I/O only through `NodePorts`, so the simulator runs the
 * same code as production.
 */

import type { Admission, GroupId, Identity, ReplicaHost } from '../../raft/index.ts';
import { CONTROLLER_GROUP } from '../../shardctrl/index.ts';
import type { AdminService, KvService } from '../api/index.ts';
import type { Authenticator } from '../auth/authenticator.ts';
import type { OpenAccess } from '../auth/open-access.ts';
import { WriteAudit } from '../auth/write-audit.ts';
import { serveController } from '../cluster/map/controller-service.ts';
import type { ShardMapCache } from '../cluster/map/shard-map-cache.ts';
import type { StopGuard } from '../cluster/membership/stop-guard.ts';
import { transferLeaderships, transferWhileDegraded } from '../cluster/membership/transfer-leaderships.ts';
import type { NodeHealth } from '../cluster/peers/node-health.ts';
import { installRpcRelay } from '../cluster/peers/rpc-relay.ts';
import { ServiceState } from '../cluster/peers/service-state.ts';
import { delay } from '../cluster/rpc/waiting.ts';
import type { RateController } from '../cluster/throttle/rate-controller.ts';
import type { Throttle } from '../cluster/throttle/throttle.ts';
import type { ClusterClock } from '../cluster/time/cluster-clock.ts';
import type { Router } from '../data/routing/router.ts';
import type { SnapshotService } from '../data/snapshot-reads/snapshot-service.ts';
import type { Transactions } from '../data/txn/transactions.ts';
import type { WatchService } from '../data/watch/watch-service.ts';
import { DiskUse } from '../maintenance/compaction/disk-use.ts';
import { serveRecovery } from '../maintenance/recovery/survivor.ts';
import type { LoadMeter } from '../reshard/load/load-meter.ts';
import { rejectWhenRemoved } from '../server/admin/members/removed-node.ts';
import type { Monitor } from '../telemetry/monitor/monitor.ts';
import { AdminServices } from './admin-services.ts';
import { createAuthServices } from './auth-services.ts';
import { KeyServices } from './key-services.ts';
import { bootstrapVoters, type NodeContext, openNodeContext } from './node-context.ts';
import type { NodeHooks, NodePorts, NodeSetup } from './node-options.ts';
import { PeerServices } from './peer-services.ts';
import { ReplicaServices } from './replica-services.ts';
import { ShardServices } from './shard-services.ts';
import { WatchServices } from './watch-services.ts';

/** A transfer takes a round trip or two. If it takes longer, no successor is available. */
const TRANSFER_TIMEOUT_MS = 1_000;

export class ClusterNode {
  readonly kv: KvService;
  readonly admin: AdminService;
  readonly auth: Authenticator;
  readonly service: ServiceState;
  readonly #context: NodeContext;
  readonly #setup: NodeSetup;
  readonly #openAccess: OpenAccess;
  readonly #watches: WatchServices;
  readonly #keys: KeyServices;
  readonly #shards: ShardServices;
  readonly #replicas: ReplicaServices;
  readonly #peers: PeerServices;
  readonly #admin: AdminServices;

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

  /** Creates the services, lowest layer first. A service reaches a later one only through a callback. */
  private constructor(context: NodeContext, setup: NodeSetup, ports: NodePorts, hooks: NodeHooks) {
    this.#context = context;
    this.#setup = setup;
    const isRemoved = (): boolean => this.#peers.manager.decommission.reason !== null;
    const blocksWork = (shard: GroupId): boolean => this.#replicas.compactor.needsSnapshotsClosed(shard);
    const readiness = () => this.admin.readiness();

    installRpcRelay(context);
    transferWhileDegraded(context);
    const diskUse = new DiskUse({ ...context, diskSpace: ports.diskSpace });
    serveController({
      ...context,
      proposalClock: context.proposalClockOf(CONTROLLER_GROUP),
      prepareCheck: diskUse.prepareCheck.bind(diskUse),
    });
    this.service = new ServiceState({ ...context, isRemoved });
    const { auth, openAccess } = createAuthServices(context, setup, hooks, isRemoved);
    [this.auth, this.#openAccess] = [auth, openAccess];
    serveRecovery({ ...context, self: setup.self, clusterId: setup.clusterId });

    this.#watches = new WatchServices(context, setup);
    const audit = new WriteAudit({
      maps: context.maps,
      observedEpoch: () => this.#peers.mapWatcher.observedEpoch,
      randomBytes: ports.secretBytes,
    });
    this.#keys = new KeyServices(context, setup, this.#watches.service, audit, ports);
    this.#shards = new ShardServices(context, this.#watches, this.#keys, blocksWork);
    const { service } = this;
    const lower = {
      diskUse,
      service,
      auth,
      openAccess,
      watches: this.#watches,
      keys: this.#keys,
      shards: this.#shards,
    };
    this.#replicas = new ReplicaServices(context, setup, ports, lower);
    this.#peers = new PeerServices(context, setup, hooks, lower);
    const { manager: peers, commonSettings } = this.#peers;
    const { stopGuard } = this.#replicas;
    const upper = { stopGuard, peers, commonSettings, readiness };
    this.#admin = new AdminServices(context, setup, ports, hooks, { ...lower, ...upper });

    const entryPoints = { kv: this.#keys.kv, admin: this.#admin.service };
    ({ kv: this.kv, admin: this.admin } = rejectWhenRemoved(entryPoints, context.self, peers.decommission));
  }

  get monitor(): Monitor {
    return this.#admin.monitor;
  }

  get stopGuard(): StopGuard {
    return this.#replicas.stopGuard;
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

  get openSnapshots(): KeyServices['openSnapshots'] {
    return this.#keys.openSnapshots;
  }

  get quotaUsage(): KeyServices['quotaUsage'] {
    return this.#keys.quotaUsage;
  }

  get viewHolder(): KeyServices['viewHolder'] {
    return this.#keys.viewHolder;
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
  prepareStop(limitMs: number, waitsForMembers = false): Promise<void> {
    return this.stopGuard.prepare(limitMs, waitsForMembers).catch(this.#context.failed);
  }

  /** Tells the peers that this worker is about to stop, while another worker of its node runs `prepareStop`. */
  announceStop(): void {
    this.#context.liveness.markStopping();
  }

  /** Returns the reason to reject an incoming connection from the node, or null. */
  admit(peer: Identity): Admission {
    return this.#peers.manager.admit(peer);
  }

  async #start(): Promise<void> {
    this.#openAccess.start();
    this.#keys.start();
    this.#context.rateController.start();
    this.#peers.mapWatcher.start();
    this.#peers.manager.start();
    this.#context.health.start();
    this.auth.start();
    this.#admin.controllerTasks.start();
    this.#admin.finalizer.start();
    this.#shards.start();
    this.#replicas.cleaner.start();
    this.#replicas.compactor.start();
    this.monitor.start();
    // This publishes the stored map, so all of its listeners must be registered by now.
    this.#peers.mapWatcher.controllerChanged();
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
      this.#peers.mapWatcher.controllerChanged();
      this.#admin.controllerTasks.check();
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
    await this.#replicas.compactor.compactForRestart();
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
    this.#admin.verifier.close();
    this.stopGuard.close();
    this.monitor.close();
    this.#shards.close();
    this.#replicas.cleaner.close();
    this.#replicas.compactor.close();
    this.#admin.controllerTasks.close();
    this.#admin.finalizer.close();
    this.#peers.mapWatcher.close();
    this.#replicas.reconciler.close();
    this.auth.close();
    this.#peers.manager.close();
    this.#context.health.close();
    this.#context.rateController.close();
    this.#keys.close();
  }
}
