/** Declares the components that a node creates once and passes to its services. */

import type { Clock, EventSink, GroupId, NodeId, Random, ReplicaHost, Transport } from '../../raft/index.ts';
import type { ClusterCapacity } from '../config/resources/cluster-capacity.ts';
import type { HeldWrites } from './executor/held-writes.ts';
import type { LockQueues } from './executor/lock-queue.ts';
import type { ControllerClient } from './map/controller-client.ts';
import type { LeaderCache } from './map/leader-cache.ts';
import type { NodeLevels } from './map/node-levels.ts';
import type { ShardMapCache } from './map/shard-map-cache.ts';
import type { ShardOutages } from './outages/shard-outages.ts';
import type { AddressBook } from './peers/address-book.ts';
import type { NodeHealth } from './peers/node-health.ts';
import type { NodeLiveness } from './peers/node-liveness.ts';
import type { ShardClient } from './replica/shard-client.ts';
import type { Rpc } from './rpc/rpc.ts';
import type { Throttle } from './throttle/throttle.ts';
import type { ClusterClock } from './time/cluster-clock.ts';
import type { ProposalClock } from './time/proposal-clock.ts';

export interface NodeComponents {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly random: Random;
  readonly transport: Transport;
  readonly event: EventSink;
  readonly rpc: Rpc;
  readonly host: ReplicaHost;
  readonly maps: ShardMapCache;
  readonly levels: NodeLevels;
  readonly clusterClock: ClusterClock;
  readonly addressBook: AddressBook;
  readonly liveness: NodeLiveness;
  readonly health: NodeHealth;
  readonly leaders: LeaderCache;
  readonly capacity: ClusterCapacity;
  readonly controller: ControllerClient;
  readonly shardClient: ShardClient;
  readonly outages: ShardOutages;
  readonly lockQueues: LockQueues;
  readonly heldWrites: HeldWrites;
  readonly throttle: Throttle;
  /** Returns the total time for which the event loop has been busy. */
  readonly busyMs: () => number;
  /** Reports an unexpected exception of a background task. */
  readonly failed: (error: unknown) => void;
  readonly isDown: (node: NodeId) => boolean;
  readonly controllerNodes: () => readonly NodeId[];
  readonly proposalClockOf: (group: GroupId) => ProposalClock;
}

/** The named components only, so that the options of a service state what it depends on. */
export type Components<Name extends keyof NodeComponents> = Pick<NodeComponents, Name>;
