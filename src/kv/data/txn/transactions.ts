/**
 * Assembles a node's roles in transactions that write. docs/design/transactions.md describes the protocol.
 *
 * A transaction names all of its keys and ranges in advance. Its *anchor* is its smallest key, or the counter of a log
 * that it appends to. The shard that serves the anchor is its *home*, and any other shard with one of its keys
 * is a *participant*. The comparisons and operations on the keys of one shard are that shard's *part*. The home's
 * leader coordinates the commit. Calls go in one direction:
 *
 *     LocalExecutor ──► Coordinator ──┬──► Participant ──► Proposer                        on the home
 *                                     └──► RemoteShards ──► Participant ──► Proposer       on another shard's leader
 *
 * The only call in the other direction is `BeforePart`, a hook that `Participant` runs before it evaluates a part.
 * Separately, `RecoveryTask` completes the transactions whose coordinator has failed.
 */
import type { Clock, ReplicaHost } from '../../../raft/index.ts';
import type { HeldWrites } from '../../cluster/executor/held-writes.ts';
import type { LockQueues } from '../../cluster/executor/lock-queue.ts';
import type { Proposer } from '../../cluster/executor/proposer.ts';
import type { RequestCounter } from '../../cluster/executor/request-counter.ts';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.ts';
import type { ShardOutages } from '../../cluster/outages/shard-outages.ts';
import type { ShardClient } from '../../cluster/replica/shard-client.ts';
import type { Rpc } from '../../cluster/rpc/rpc.ts';
import type { ClusterClock } from '../../cluster/time/cluster-clock.ts';
import { Coordinator } from './coordinator.ts';
import { Finisher } from './finisher.ts';
import { type BeforePart, Participant } from './participant.ts';
import { RecoveryTask } from './recovery-task.ts';
import { RemoteShards, serveTxnCommands } from './txn-rpc.ts';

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
  readonly heldWrites: HeldWrites;
  readonly failed: (error: unknown) => void;
}

export class Transactions {
  readonly coordinator: Coordinator;
  readonly recovery: RecoveryTask;

  constructor(options: TransactionsOptions, proposer: Proposer, load: RequestCounter, beforePart: BeforePart) {
    const { clock, busyMs, clusterClock, host, rpc, maps, shardClient, outages, heldWrites, failed } = options;
    const nowMs = (): number => clusterClock.nowMs();
    const queues = options.lockQueues;
    const participant = new Participant({ clock, host, proposer, load, queues, heldWrites, beforePart, nowMs });
    const remote = new RemoteShards(shardClient, outages);
    const finisher = new Finisher({ remote, maps, failed });
    const services = { clock, busyMs, host, maps, participant, remote, finisher, nowMs, failed };
    const coordinator = new Coordinator(services);
    this.coordinator = coordinator;
    this.recovery = new RecoveryTask({ ...services, coordinator });
    serveTxnCommands({ rpc, host, participant, coordinator });
  }
}
