/** Declares the components that a node creates once and passes to its services. */

import type { Clock, EventSink, GroupId, NodeId, Random, ReplicaHost, Transport } from '../../raft/index.js';
import type { ClusterCapacity } from '../config/resources/cluster-capacity.js';
import type { HeldWrites } from './executor/held-writes.js';
import type { LockQueues } from './executor/lock-queue.js';
import type { ControllerClient } from './map/controller-client.js';
import type { LeaderCache } from './map/leader-cache.js';
import type { NodeLevels } from './map/node-levels.js';
import type { ShardMapCache } from './map/shard-map-cache.js';
import type { ShardOutages } from './outages/shard-outages.js';
import type { AddressBook } from './peers/address-book.js';
import type { NodeHealth } from './peers/node-health.js';
import type { NodeLiveness } from './peers/node-liveness.js';
import type { ShardClient } from './replica/shard-client.js';
import type { Rpc } from './rpc/rpc.js';
import type { Throttle } from './throttle/throttle.js';
import type { ClusterClock } from './time/cluster-clock.js';
import type { ProposalClock } from './time/proposal-clock.js';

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
  readonly isDown: (node: NodeId) => boolean;
  readonly controllerNodes: () => readonly NodeId[];
  readonly proposalClockOf: (group: GroupId) => ProposalClock;
}

/** The named components only, so that the options of a service state what it depends on. */
export type Components<Name extends keyof NodeComponents> = Pick<NodeComponents, Name>;
