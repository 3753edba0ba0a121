/** Wires the services that look after this node's own replicas: their creation and removal, their files, and a safe stop. */

import { ReplicaReconciler } from '../cluster/membership/replica-reconciler.ts';
import { StopGuard } from '../cluster/membership/stop-guard.ts';
import { Compactor } from '../maintenance/compaction/compactor.ts';
import type { DiskUse } from '../maintenance/compaction/disk-use.ts';
import { Cleaner } from '../reshard/cleanup/cleaner.ts';
import type { NodeContext } from './node-context.ts';
import type { NodePorts, NodeSetup } from './node-options.ts';
import type { ShardServices } from './shard-services.ts';
import type { WatchServices } from './watch-services.ts';

interface Dependencies {
  readonly diskUse: DiskUse;
  readonly watches: WatchServices;
  readonly shards: ShardServices;
}

export class ReplicaServices {
  readonly stopGuard: StopGuard;
  readonly cleaner: Cleaner;
  readonly compactor: Compactor;
  readonly reconciler: ReplicaReconciler;

  constructor(context: NodeContext, setup: NodeSetup, ports: NodePorts, { diskUse, watches, shards }: Dependencies) {
    const { self, host, controller, liveness, diskGuard } = context;
    this.stopGuard = new StopGuard({ ...context, diskUse, shards: shards.port });
    this.cleaner = new Cleaner({ ...context, shortOfSpace: ports.shortOfSpace });
    this.compactor = new Compactor({
      ...context,
      log: ports.log,
      raft: setup.raft,
      shortOfSpace: ports.shortOfSpace,
      isReachable: (node) => node === self || liveness.state(node) === 'healthy',
      onRequested: () => shards.yieldScheduledScan(),
      onPinned: (group) => {
        if (diskGuard.isNearlyFull(self)) shards.releaseSnapshots(group);
      },
    });
    this.reconciler = new ReplicaReconciler({
      ...context,
      incarnation: setup.self.incarnation,
      canCreate: () => setup.budget === undefined || host.size < setup.budget.openReplicas,
      keepsRetired: (shard) => watches.retention.keepsRetired(shard) || shards.isPinned(shard),
      newestMap: async (timeoutMs) => {
        const response = await controller.map(null, timeoutMs);
        return response === 'missing' ? null : response;
      },
    });
  }
}
