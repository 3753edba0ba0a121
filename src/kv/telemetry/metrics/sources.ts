/** The components that the metrics of a node read, and helpers for series per replica. */

import type { Replica } from '../../../raft/index.ts';
import { CONTROLLER_GROUP, groupLabel } from '../../../shardctrl/index.ts';
import type { AdminService } from '../../api/index.ts';
import type { Authenticator } from '../../auth/authenticator.ts';
import type { Components } from '../../cluster/components.ts';
import type { StopGuard } from '../../cluster/membership/stop-guard.ts';
import { kvMachineOf } from '../../cluster/replica/state-access.ts';
import type { RateController } from '../../cluster/throttle/rate-controller.ts';
import type { Coordination } from '../../data/lease/coordination.ts';
import type { Router } from '../../data/routing/router.ts';
import type { SnapshotService } from '../../data/snapshot-reads/snapshot-service.ts';
import type { QuotaUsage } from '../../data/space/quota-usage.ts';
import type { Transactions } from '../../data/txn/transactions.ts';
import type { SnapshotTable } from '../../data/views/snapshot-table.ts';
import type { ViewHolder } from '../../data/views/view-holder.ts';
import type { WatchService } from '../../data/watch/watch-service.ts';
import type { LoadMeter } from '../../reshard/load/load-meter.ts';
import type { KvStateMachine } from '../../storage/store/index.ts';
import type { Monitor } from '../monitor/monitor.ts';
import type { Series } from './metric.ts';

export interface MetricSources
  extends Components<'health' | 'clusterClock' | 'host' | 'maps' | 'outages' | 'throttle'> {
  readonly admin: AdminService;
  readonly auth: Authenticator;
  readonly cacheReads: Readonly<Record<string, number>>;
  readonly idempotencyChecks: Readonly<Record<'filtered' | 'missing' | 'found', number>>;
  readonly monitor: Monitor;
  readonly router: Router;
  readonly stopGuard: StopGuard;
  readonly rateController: RateController;
  readonly load: LoadMeter;
  readonly snapshots: SnapshotService;
  readonly openSnapshots: SnapshotTable;
  readonly viewHolder: ViewHolder;
  readonly quotaUsage: QuotaUsage;
  readonly transactions: Transactions;
  readonly watches: WatchService;
  readonly coordination: Coordination;
}

/** Omits retired shards, whose replicas remain to serve their change history, and those that await their split. */
export const activeReplicas = ({ host, maps }: MetricSources): Replica[] =>
  host.groups().flatMap((group) => (maps.isActive(group) ? (host.get(group) ?? []) : []));

/** Reads one series per local replica, labelled `group`. */
export const perReplica = (node: MetricSources, read: (replica: Replica) => number | Promise<number>) => () =>
  Promise.all(
    activeReplicas(node).map(
      async (replica): Promise<Series> => [{ group: groupLabel(replica.group) }, await read(replica)],
    ),
  );

/** Reads one series per running local replica of a shard, labelled `group`. */
export const perShard = (node: MetricSources, read: (machine: KvStateMachine, replica: Replica) => number) => () =>
  activeReplicas(node)
    .filter(({ group, failure }) => group !== CONTROLLER_GROUP && failure === null)
    .map((replica): Series => [{ group: groupLabel(replica.group) }, read(kvMachineOf(replica), replica)]);
