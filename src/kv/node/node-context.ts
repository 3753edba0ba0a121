/** What all services of a node stand on. Each takes from it what its own options name. */
import {
  type Clock,
  type EventSink,
  type GroupId,
  type LogStorage,
  type NodeId,
  type PeerAddress,
  type RaftSettings,
  type Random,
  ReplicaHost,
  type StateEngines,
  type Transport,
} from '../../raft/index.js';
import { ControllerStateMachine, type NodeEntry } from '../../shardctrl/index.js';
import { ClusterClock } from '../cluster/cluster-clock.js';
import { CONTROLLER } from '../cluster/controller-client.js';
import { DiskSpaceGuard } from '../cluster/disk-space-guard.js';
import { LeaderCache } from '../cluster/leader-cache.js';
import { ProposalClock } from '../cluster/proposal-clock.js';
import { ShardMapCache } from '../cluster/shard-map-cache.js';
import { Rpc } from '../rpc/rpc.js';
import { type JournalSize, KvStateMachine } from '../store/index.js';

export interface NodePorts {
  readonly clock: Clock;
  readonly random: Random;
  readonly log: LogStorage;
  readonly transport: Transport;
  readonly engines: StateEngines;
  /** For how long this process's event loop has been at work, milliseconds. */
  readonly busyMs: () => number;
  /** So little is free on the node's disk that it should take no more data. */
  readonly nearlyFull: () => boolean;
}

export interface NodeSetup {
  readonly self: NodeEntry;
  /** null until the cluster has been made. */
  readonly clusterId: string | null;
  /** The new cluster that this node is a part of; peer addresses by node. Ignored where the log holds one already. */
  readonly bootstrap: {
    readonly nodes: ReadonlyMap<NodeId, string>;
    readonly shards: number;
    /** null: three, or as many as there are nodes, and up to three when more nodes join. */
    readonly replicas: number | null;
  } | null;
  /** Peer addresses `host:port` of a running cluster that this node is to join. */
  readonly join?: readonly string[];
  /** As `NodeHooks.peers` was told them in an earlier life. */
  readonly knownPeers?: ReadonlyMap<NodeId, PeerAddress>;
  readonly raft: RaftSettings;
  readonly maxOperations: number;
  /** Of values of writes under way. */
  readonly inflightBytes: number;
  /** As `KvStateMachine` takes it; left out: its default. */
  readonly journal?: JournalSize;
}

export interface NodeHooks {
  readonly event: EventSink;
  /** The node can't go on. */
  readonly fatal: (error: Error) => void;
  /** Must be durable when it returns. */
  readonly joined: (clusterId: string) => void;
  /** Peer addresses of the cluster's other nodes, with each new map; mostly the same as before. Must be durable when it returns. */
  readonly peers?: (peers: ReadonlyMap<NodeId, PeerAddress>) => void;
}

export interface NodeContext {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly random: Random;
  readonly transport: Transport;
  readonly event: EventSink;
  /** A background task has failed that should not. */
  readonly failed: (error: unknown) => void;
  readonly rpc: Rpc;
  readonly host: ReplicaHost;
  readonly maps: ShardMapCache;
  readonly leaders: LeaderCache;
  readonly clusterClock: ClusterClock;
  readonly room: DiskSpaceGuard;
  readonly stampOf: (group: GroupId) => ProposalClock;
}

/** What only services know that stand on it. Nothing of this is asked before the basis is there. */
export interface Superstructure {
  /** Nothing has been heard of the node for seconds, nor by others. */
  readonly silent: (node: NodeId) => boolean;
  /** The line to the node is broken, and others reach it. */
  readonly cutOff: (node: NodeId) => boolean;
  /** The node says so of its disk. */
  readonly toldNearlyFull: (node: NodeId) => boolean;
  readonly controllerNodes: () => readonly NodeId[];
  /** A replica has come, gone, or changed its role or leader. */
  readonly changed: (group: GroupId) => void;
}

/** Rejects where this node must not go on with what its disk holds. */
export async function openBasis(
  setup: NodeSetup,
  { clock, random, log, transport, engines, nearlyFull }: NodePorts,
  { event, fatal }: NodeHooks,
  { silent, cutOff, toldNearlyFull, controllerNodes, changed }: Superstructure,
): Promise<NodeContext> {
  const self = setup.self.id;
  const failed = (error: unknown): void =>
    event('error', 'a background task failed', { error: error instanceof Error ? error.stack : String(error) });
  const rpc = new Rpc(transport, clock, random, failed);
  const maps = new ShardMapCache();
  const clusterClock = new ClusterClock(clock, () => (maps.map?.nodes.length ?? setup.bootstrap?.nodes.size ?? 1) - 1);
  const host = await ReplicaHost.open({
    clock,
    random,
    log,
    transport,
    engines,
    settings: setup.raft,
    newMachine: (group) => (group === CONTROLLER ? new ControllerStateMachine() : new KvStateMachine(setup.journal)),
    changed,
    fatal,
    event,
  });
  const refusal = refusalToStart(setup, log, host);
  if (refusal !== null) {
    await host.close();
    throw new Error(refusal);
  }
  const stamps = new Map<GroupId, ProposalClock>();
  const stampOf = (group: GroupId): ProposalClock => {
    const members = (): readonly NodeId[] => (group === CONTROLLER ? controllerNodes() : maps.membersOf(group));
    const stamp = stamps.get(group) ?? new ProposalClock(clusterClock, members);
    stamps.set(group, stamp);
    return stamp;
  };
  const leaders = new LeaderCache({ self, clock, host, silent, cutOff });
  const room = new DiskSpaceGuard({ self, clock, maps, nearlyFull, toldNearlyFull });
  return { self, clock, random, transport, event, failed, rpc, host, maps, leaders, clusterClock, room, stampOf };
}

/**
 * Why this node must not go on with what its disk holds, or null. One that belongs to a cluster has had a log before it learned
 * the cluster's id. Without it votes and entries are lost that it has confirmed: an empty one in its place would confirm
 * others (F25).
 */
function refusalToStart(setup: NodeSetup, log: LogStorage, host: ReplicaHost): string | null {
  const { self, clusterId, bootstrap, join, knownPeers } = setup;
  if (clusterId === null) return null;
  if (log.fresh) {
    return `${self.id} belongs to cluster ${clusterId}, but its log is lost. Put the log back, or remove the node from the cluster and let a new one join`;
  }
  const findable = bootstrap !== null || (join?.length ?? 0) > 0 || (knownPeers?.size ?? 0) > 0;
  if (findable || host.get(CONTROLLER) !== undefined) return null;
  return `${self.id} hosts no replica of the controller and knows no other node: it cannot find cluster ${clusterId}. Give bootstrap or join`;
}
