/** Opens a node's replicas and creates the components that most of its services share. */

import { type GroupId, type LogStorage, type NodeId, type PeerAddress, ReplicaHost } from '../../raft/index.ts';
import { nodesOfWorkers } from '../../raft/transport/worker-id.ts';
import {
  CONTROLLER_GROUP,
  ControllerStateMachine,
  controllerMembers,
  groupOf,
  NEWEST_LEVEL,
  nodeIdsOf,
  SlotState,
} from '../../shardctrl/index.ts';
import { DiskSpaceGuard } from '../cluster/capacity/disk-space-guard.ts';
import type { NodeComponents } from '../cluster/components.ts';
import { HeldWrites } from '../cluster/executor/held-writes.ts';
import { LockQueues } from '../cluster/executor/lock-queue.ts';
import { ControllerClient } from '../cluster/map/controller-client.ts';
import { controllerMachineOf } from '../cluster/map/controller-service.ts';
import { LeaderCache } from '../cluster/map/leader-cache.ts';
import { NodeLevels, raiseMinLevelMethod } from '../cluster/map/node-levels.ts';
import { ShardMapCache } from '../cluster/map/shard-map-cache.ts';
import { ShardOutages } from '../cluster/outages/shard-outages.ts';
import { AddressBook } from '../cluster/peers/address-book.ts';
import { findControllerNodes } from '../cluster/peers/controller-nodes.ts';
import { Markers } from '../cluster/peers/markers.ts';
import { NodeHealth } from '../cluster/peers/node-health.ts';
import { NodeLiveness } from '../cluster/peers/node-liveness.ts';
import { ShardClient } from '../cluster/replica/shard-client.ts';
import { filterBytesOf, kvMachineOf, shardReplicas } from '../cluster/replica/state-access.ts';
import { Rpc } from '../cluster/rpc/rpc.ts';
import { RateController } from '../cluster/throttle/rate-controller.ts';
import { Throttle } from '../cluster/throttle/throttle.ts';
import { WorkPriorities } from '../cluster/throttle/work-priorities.ts';
import { ClusterClock } from '../cluster/time/cluster-clock.ts';
import { ProposalClock } from '../cluster/time/proposal-clock.ts';
import { ClusterCapacity } from '../config/resources/cluster-capacity.ts';
import { decodeCommand, IdempotencyChecks, KvStateMachine } from '../storage/store/index.ts';
import type { NodeHooks, NodePorts, NodeSetup } from './node-options.ts';

const PLAN_WORK_TIMEOUT_MS = 2_000;

/** For the wiring in this folder only. The options type of each service names the members that it needs. */
export interface NodeContext extends NodeComponents {
  readonly engines: NodePorts['engines'];
  readonly idempotencyChecks: IdempotencyChecks;
  readonly diskGuard: DiskSpaceGuard;
  readonly markers: Markers;
  readonly rateController: RateController;
}

/**
 * @param onReplicaChange called when a local replica is added or removed, or its role or leader changes
 * @throws if the node cannot safely start from the state on its disk
 */
export async function openNodeContext(
  setup: NodeSetup,
  ports: NodePorts,
  { event, fatal, saveMinLevel, saveClockOffset, saveMarker, beforeResume }: NodeHooks,
  onReplicaChange: (group: GroupId) => void,
): Promise<NodeContext> {
  const { clock, random, log, transport, engines, busyMs, nearlyFull, shortOfSpace, tracer } = ports;
  const { cpuMs, syncDurations, certificateExpiresMs } = ports;
  const self = setup.self.id;
  const failed = (error: unknown): void =>
    event('error', 'a background task failed', { error: error instanceof Error ? error.stack : String(error) });
  const rpc = new Rpc(transport, clock, random, failed, tracer);
  const levels = new NodeLevels(setup.supportedLevel ?? NEWEST_LEVEL, setup.minLevel, saveMinLevel);
  rpc.serve(raiseMinLevelMethod, ({ level }) => {
    levels.raiseMin(level);
    return setup.self.incarnation;
  });
  const maps = new ShardMapCache(levels);
  const clusterClock = new ClusterClock({
    clock,
    self,
    nodeCount: () => (maps.map === null ? nodeCountWithoutMap(setup) : nodeIdsOf(maps.map.nodes).length),
    highestMs: () => highestTimestamp(host),
    savedOffsetMs: setup.clockOffsetMs,
    saveOffset: saveClockOffset,
  });
  const clusterMs = () => clusterClock.medianMs();
  const isCuttingOver = () => hasFrozenSlots(host);
  const rateController = new RateController({
    clock,
    settings: setup.throttle,
    clusterMs,
    busyMs,
    isCuttingOver,
    planLatencyMs: () => priorities.planLatencyMs,
  });
  const priorities: WorkPriorities = new WorkPriorities({
    clock,
    fetchPlanWork: () => controller.planWork(PLAN_WORK_TIMEOUT_MS),
    shortOfSpace,
    lacksMembers: (group) => lacksMembers(maps, group),
    compactingShards: () => compactingShards(host),
    failed,
  });
  const priorityOf = priorities.priorityOf.bind(priorities);
  const throttle = new Throttle({ clock, controller: rateController, isCuttingOver, priorityOf });
  const idempotencyChecks = new IdempotencyChecks();
  const lockQueues = new LockQueues(clock);
  let openHost: ReplicaHost | undefined;
  const freeFilterBytes = (): number =>
    (setup.filterBytes ?? Number.POSITIVE_INFINITY) - (openHost === undefined ? 0 : filterBytesOf(openHost));
  const host: ReplicaHost = await ReplicaHost.open({
    clock,
    random,
    log,
    transport,
    engines,
    throttle,
    maySendFiles: () => !shortOfSpace(),
    settings: setup.raft,
    newMachine: (group) =>
      group === CONTROLLER_GROUP
        ? new ControllerStateMachine(levels.supported)
        : new KvStateMachine({ journal: setup.journal, freeFilterBytes, idempotencyChecks }, levels.supported),
    beforeResume,
    changed(group) {
      lockQueues.onReplicaChange(openHost?.get(group));
      onReplicaChange(group);
    },
    fatal,
    event,
  });
  openHost = host;
  const problem = checkCanStart(setup, log, host);
  if (problem !== null) {
    await host.close();
    throw new Error(problem);
  }

  clusterClock.start();
  const addressBook = createAddressBook(setup, maps);
  const { levelDb } = setup;
  const { electionTimeoutMs } = setup.raft;
  const liveness = new NodeLiveness({
    clock,
    clusterClock,
    rpc,
    rateController,
    failed,
    certificateExpiresMs,
    levelDb,
  });
  const isStarved = (): boolean => log.starved || engines.full === true;
  const health: NodeHealth = new NodeHealth({
    self,
    clock,
    outOfSpace: () => log.full || isStarved(),
    nearlyFull: () => diskGuard.isNearlyFull(self),
    dataBytesOf: (replica) => kvMachineOf(replica).servedTotals().bytes + kvMachineOf(replica).history.bytes,
    host,
    maps,
    liveness,
    electionTimeoutMs,
    slowMarginMs: setup.slowMarginMs,
    cpuMs,
    syncDurations,
    stallTimeoutMs: setup.stallTimeoutMs ?? 0,
    event,
    fatal,
  });
  const controllerNodes = () => findControllerNodes(host, maps, addressBook);
  const leaders = new LeaderCache({
    self,
    clock,
    host,
    isUnreachable: (node) => !liveness.isReachable(node),
    degradation: (node, group) => health.degradation(node, group),
    needsRelay: (node) => liveness.relaysTo(node).length > 0,
  });
  maps.onChange(() => leaders.dropFormerMembers((group) => maps.replicasOf(group)));
  const controller = new ControllerClient({
    clock,
    rpc,
    leaders,
    deadlines: clusterClock.deadlines,
    members: controllerNodes,
  });
  const shardClient = new ShardClient({ clock, rpc, leaders, maps });
  const diskGuard: DiskSpaceGuard = new DiskSpaceGuard({
    self,
    clock,
    maps,
    event,
    nearlyFull: () => nearlyFull() || isStarved(),
    isStarved,
    isExhausted: () => log.exhausted,
    isOutOfSpace: (node) => health.problemsOf(node).some(({ cause }) => cause === 'disk_full'),
    responds: (node) => liveness.responds(node),
    peerNearlyFull: (node) => liveness.lastHeartbeat(node)?.nearlyFull === true,
  });
  const capacity = new ClusterCapacity((node) => {
    if (node !== self) return liveness.lastHeartbeat(node)?.capacity;
    const retired = maps.retired.filter((group) => host.has(group)).length;
    return setup.budget && { resources: setup.budget.resources, retired };
  });
  const proposalClocks = new Map<GroupId, ProposalClock>();
  const proposalClockOf = (group: GroupId): ProposalClock =>
    proposalClocks.getOrInsertComputed(group, () => {
      const members = group === CONTROLLER_GROUP ? controllerNodes : () => maps.membersOf(group);
      return new ProposalClock(clusterClock, members);
    });
  return {
    self,
    clock,
    random,
    transport,
    event,
    failed,
    rpc,
    host,
    engines,
    idempotencyChecks,
    maps,
    levels,
    clusterClock,
    addressBook,
    liveness,
    health,
    leaders,
    capacity,
    diskGuard,
    markers: new Markers(setup.markers, saveMarker, fatal),
    controller,
    shardClient,
    outages: new ShardOutages({ clock, transport, rpc, host, maps, liveness, health, shardClient, electionTimeoutMs }),
    lockQueues,
    heldWrites: new HeldWrites(clock),
    throttle,
    rateController,
    busyMs,
    isDown: (node) => liveness.isDown(node),
    controllerNodes,
    proposalClockOf,
  };
}

/** The controller's voters according to the `bootstrap` setting. Empty without one. */
export const bootstrapVoters = ({ bootstrap }: NodeSetup) =>
  controllerMembers(bootstrap?.nodes.keys() ?? []).map(({ node, replica }) => ({ id: replica, node }));

const hasFrozenSlots = (host: ReplicaHost): boolean =>
  shardReplicas(host).some((replica) => kvMachineOf(replica).countIn(SlotState.Frozen) > 0);

const compactingShards = (host: ReplicaHost): GroupId[] =>
  shardReplicas(host).flatMap((replica) => (kvMachineOf(replica).unowned.phase === 'compacting' ? replica.group : []));

function lacksMembers({ map }: ShardMapCache, group: GroupId): boolean {
  const entry = map === null ? undefined : groupOf(map, group);
  return entry !== undefined && entry.members.length < entry.replicas;
}

function highestTimestamp(host: ReplicaHost): number {
  const controller = host.get(CONTROLLER_GROUP);
  const controllerMs = controller?.failure === null ? controllerMachineOf(controller).clockMs : 0;
  let highestMs = controllerMs;
  for (const replica of shardReplicas(host)) {
    highestMs = Math.max(highestMs, kvMachineOf(replica).clockMs);
    // Timestamps grow along a log, but a few commands have none.
    for (const command of replica.unappliedCommands(4)) {
      const decoded = decodeCommand(command);
      if ('timestampMs' in decoded) highestMs = Math.max(highestMs, decoded.timestampMs);
    }
  }
  return highestMs;
}

/** A node that has yet to join must not take itself for a majority. */
function nodeCountWithoutMap({ self, bootstrap, knownPeers }: NodeSetup): number {
  const others = [...(bootstrap?.nodes.keys() ?? []), ...(knownPeers?.keys() ?? [])];
  return others.length === 0 ? Number.POSITIVE_INFINITY : nodesOfWorkers([self.id, ...others]).length;
}

function createAddressBook(setup: NodeSetup, maps: ShardMapCache): AddressBook {
  const known = new Map<NodeId, PeerAddress>();
  for (const [node, address] of setup.bootstrap?.nodes ?? []) known.set(node, { address, incarnation: null });
  // Until the cluster exists, a wiped initial member must be able to connect: the first map needs its heartbeat.
  if (setup.clusterId !== null) for (const [node, peer] of setup.knownPeers ?? []) known.set(node, peer);
  const initialControllers = bootstrapVoters(setup).map(({ node }) => node);
  return new AddressBook({ self: setup.self.id, maps, known, initialControllers });
}

/** Returns the reason why the node must not start, or null. */
function checkCanStart(setup: NodeSetup, log: LogStorage, host: ReplicaHost): string | null {
  const { self, clusterId, bootstrap, join, knownPeers } = setup;
  if (clusterId === null) return null;
  // With an empty log, a member could contradict the votes and entries that it has already acknowledged.
  if (log.fresh) {
    return (
      `${self.id} belongs to cluster ${clusterId}, but its log is lost. ` +
      'Restore the log, or empty data_dir and replace the node'
    );
  }
  const hasSeeds = bootstrap !== null || (join?.length ?? 0) > 0 || (knownPeers?.size ?? 0) > 0;
  if (hasSeeds || host.get(CONTROLLER_GROUP) !== undefined) return null;
  return `${self.id} cannot find cluster ${clusterId}: no controller replica and no known peers. Set bootstrap or join`;
}
