/** Wires the services that act on the whole cluster: monitoring, the controller leader's tasks and the admin routes. */

import { CONTROLLER_GROUP, isRecovering } from '../../shardctrl/index.ts';
import type { AdminService } from '../api/index.ts';
import type { Authenticator } from '../auth/authenticator.ts';
import type { OpenAccess } from '../auth/open-access.ts';
import { AutoFinalizer } from '../cluster/map/auto-finalizer.ts';
import type { StopGuard } from '../cluster/membership/stop-guard.ts';
import type { CommonSettings } from '../cluster/peers/common-settings.ts';
import type { PeerManager } from '../cluster/peers/peer-manager.ts';
import type { ServiceState } from '../cluster/peers/service-state.ts';
import { CutCoordinator } from '../maintenance/backup/cut-coordinator.ts';
import type { DiskUse } from '../maintenance/compaction/disk-use.ts';
import { recover } from '../maintenance/recovery/coordinator.ts';
import { serveRestores } from '../maintenance/restore/restore-driver.ts';
import { startVerifyDriver } from '../maintenance/verify/verify-driver.ts';
import { VerifyService } from '../maintenance/verify/verify-service.ts';
import { BalanceService } from '../reshard/load/balance-service.ts';
import { LoadService } from '../reshard/load/load-service.ts';
import type { AdminContext } from '../server/admin/admin-context.ts';
import { createAdminService } from '../server/admin/admin-service.ts';
import { prepareAutoSplit } from '../server/admin/plans/auto-split.ts';
import { Monitor } from '../telemetry/monitor/monitor.ts';
import { ControllerLeaderTasks } from './controller-leader-tasks.ts';
import type { KeyServices } from './key-services.ts';
import type { NodeContext } from './node-context.ts';
import type { NodeHooks, NodePorts, NodeSetup } from './node-options.ts';
import type { ShardServices } from './shard-services.ts';
import type { WatchServices } from './watch-services.ts';

interface Dependencies {
  readonly diskUse: DiskUse;
  readonly service: ServiceState;
  readonly auth: Authenticator;
  readonly openAccess: OpenAccess;
  readonly commonSettings: CommonSettings;
  readonly watches: WatchServices;
  readonly keys: KeyServices;
  readonly shards: ShardServices;
  readonly stopGuard: StopGuard;
  readonly peers: PeerManager;
  /** The readiness that clients see. Unlike `AdminServices.service`, it reports a removed node as not ready. */
  readonly readiness: AdminService['readiness'];
}

export class AdminServices {
  readonly monitor: Monitor;
  readonly controllerTasks: ControllerLeaderTasks;
  readonly finalizer: AutoFinalizer;
  readonly verifier: VerifyService;
  readonly service: AdminService;
  readonly #loads: LoadService;
  readonly #balance: BalanceService;
  readonly #adminContext: AdminContext;

  constructor(context: NodeContext, setup: NodeSetup, ports: NodePorts, hooks: NodeHooks, dependencies: Dependencies) {
    const { host, rpc, maps, leaders, shardClient, isDown } = context;
    const { keys, shards } = dependencies;
    this.monitor = this.#createMonitor(context, ports, hooks, dependencies);
    this.#loads = new LoadService({ host, rpc, meter: keys.meter, down: isDown });
    this.controllerTasks = this.#createControllerTasks(context, setup, ports, dependencies);
    maps.onChange(() => {
      if (isRecovering(maps.map)) this.controllerTasks.check();
    });
    this.finalizer = new AutoFinalizer(context);
    this.#balance = new BalanceService({ ...context, caller: shardClient, driver: () => this.controllerTasks.balance });
    this.verifier = new VerifyService({
      ...context,
      shards: shards.port,
      leaderOf: (shard) => leaders.leaderOf(shard),
    });
    this.#adminContext = this.#createAdminContext(context, setup, ports, dependencies);
    this.service = createAdminService(this.#adminContext);
  }

  #createMonitor(
    context: NodeContext,
    ports: NodePorts,
    hooks: NodeHooks,
    { keys, peers, readiness }: Dependencies,
  ): Monitor {
    const { meter, router } = keys;
    return new Monitor({
      ...context,
      losses: peers.losses,
      log: ports.log,
      diskSpace: ports.diskSpace,
      resourceUse: ports.resourceUse,
      operations: () => {
        const { reads, writes } = meter.recent.totals;
        return { operations: router.admitted, keyReads: reads, keyWrites: writes };
      },
      readiness,
      recentEvents: hooks.recentEvents,
    });
  }

  #createControllerTasks(context: NodeContext, setup: NodeSetup, ports: NodePorts, dependencies: Dependencies) {
    const { self, clusterClock, liveness, isDown } = context;
    const { diskUse, service, shards, peers } = dependencies;
    const proposalClock = context.proposalClockOf(CONTROLLER_GROUP);
    const nowMs = () => (proposalClock.isSynced ? clusterClock.nowMs() : null);
    return new ControllerLeaderTasks({
      ...context,
      self: setup.self,
      workers: setup.workers ?? 1,
      bootstrap: setup.bootstrap,
      defaultRebuildAfterMs: setup.defaultRebuildAfterMs,
      supportedLevel: context.levels.supported,
      initialMembers: peers.initialMembers,
      prepareSplit: (spec) => prepareAutoSplit(this.#adminContext, spec),
      drivers: [
        serveRestores(context),
        (options) => startVerifyDriver({ ...options, verifier: this.verifier, isDown, nowMs }),
      ],
      proposalClock,
      shards: shards.port,
      loads: this.#loads,
      diskUse,
      losses: peers.losses,
      servesClients: (node) => (node === self ? service.servesClients : liveness.servesClients(node)),
      pauses: this.monitor.migrationPauses,
      tracer: ports.tracer,
    });
  }

  #createAdminContext(
    context: NodeContext,
    setup: NodeSetup,
    ports: NodePorts,
    dependencies: Dependencies,
  ): AdminContext {
    const { clock, rpc, event, clusterClock } = context;
    const { diskUse, service, auth, watches, keys, shards, stopGuard, peers } = dependencies;
    return {
      ...context,
      losses: peers.losses,
      auth,
      openAccess: dependencies.openAccess,
      commonSettings: dependencies.commonSettings,
      secretBytes: ports.secretBytes,
      valueBytes: setup.valueBytes,
      workers: setup.workers ?? 1,
      kv: keys.kv,
      quotaUsage: keys.quotaUsage,
      folderSizes: keys.folderSizes,
      diskSpace: context.diskGuard,
      diskUse,
      automation: () => this.controllerTasks.automation,
      stopGuard,
      shards: shards.port,
      registrar: peers.registrar,
      readmission: peers.readmission,
      outdatedPeers: peers.outdatedPeers,
      removedIds: peers.removedIds,
      service,
      meter: keys.meter,
      monitor: this.monitor,
      loads: this.#loads,
      backups: new CutCoordinator({ ...context, history: watches.history }),
      balance: this.#balance,
      verifier: this.verifier,
      recover: (request, timeoutMs, _principal, isCancelled) =>
        recover({ clock, rpc, event, clusterClock }, request, timeoutMs, isCancelled),
    };
  }
}
