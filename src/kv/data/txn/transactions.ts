/** Assembles a node's roles in transactions: coordinator, participant and recovery. */
import type { Clock, ReplicaHost } from '../../../raft/index.js';
import type { ClusterClock } from '../../cluster/map/cluster-clock.js';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.js';
import type { LocalExecutor } from '../../cluster/replica/local-executor.js';
import type { LockQueues } from '../../cluster/replica/lock-queue.js';
import type { ShardClient } from '../../cluster/replica/shard-client.js';
import type { ShardOutages } from '../../cluster/replica/shard-outages.js';
import type { Rpc } from '../../cluster/rpc/rpc.js';
import type { TxnId } from '../../storage/store/index.js';
import { Coordinator } from './coordinator.js';
import { Finisher } from './finisher.js';
import { type BeforePart, Participant } from './participant.js';
import { RecoveryTask } from './recovery-task.js';
import { RemoteShards, serveTxnCommands } from './txn-rpc.js';

interface TransactionsOptions {
  readonly clock: Clock;
  readonly clusterClock: ClusterClock;
  readonly busyMs: () => number;
  readonly host: ReplicaHost;
  readonly rpc: Rpc;
  readonly maps: ShardMapCache;
  readonly shardClient: ShardClient;
  readonly outages: ShardOutages;
  readonly lockQueues: LockQueues;
  readonly failed: (error: unknown) => void;
}

export class Transactions {
  readonly coordinator: Coordinator;
  readonly recovery: RecoveryTask;

  constructor(
    { clock, busyMs, clusterClock, host, rpc, maps, shardClient, outages, lockQueues, failed }: TransactionsOptions,
    executor: LocalExecutor,
    beforePart: BeforePart,
  ) {
    const nowMs = (): number => clusterClock.nowMs();
    const participant = new Participant({ clock, executor, queues: lockQueues, beforePart, nowMs });
    const remote = new RemoteShards(shardClient, outages);
    const finisher = new Finisher({ remote, maps, failed });
    const services = { clock, busyMs, host, maps, participant, remote, finisher, nowMs, failed };
    const isRunning = (id: TxnId): boolean => this.coordinator.isRunning(id);
    this.coordinator = new Coordinator(services);
    this.recovery = new RecoveryTask({ ...services, isRunning });
    serveTxnCommands({ rpc, host, participant, isRunning });
  }
}
