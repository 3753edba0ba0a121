/** The components that the metrics of a node read, and helpers for series per replica. */
import type { Replica } from '../../../raft/index.js';
import { CONTROLLER_GROUP, groupLabel } from '../../../shardctrl/index.js';
import type { AdminService } from '../../api/index.js';
import type { Authenticator } from '../../auth/authenticator.js';
import type { Components } from '../../cluster/components.js';
import type { StopGuard } from '../../cluster/membership/stop-guard.js';
import { kvMachineOf } from '../../cluster/replica/state-access.js';
import type { RateController } from '../../cluster/throttle/rate-controller.js';
import type { Coordination } from '../../data/lease/coordination.js';
import type { Router } from '../../data/routing/router.js';
import type { SnapshotService } from '../../data/snapshot-reads/snapshot-service.js';
import type { Transactions } from '../../data/txn/transactions.js';
import type { WatchService } from '../../data/watch/watch-service.js';
import type { LoadMeter } from '../../reshard/load/load-meter.js';
import type { KvStateMachine } from '../../storage/store/index.js';
import type { Monitor } from '../monitor/monitor.js';
import type { Series } from './metric.js';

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
