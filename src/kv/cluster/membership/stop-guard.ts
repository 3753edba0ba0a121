/**
 * Finds the groups whose majority depends on a node, and has them repaired before this node stops. One worker does
 * that for all of its node. See docs/design/stopping.md.
 */
import type { GroupId, NodeId } from '../../../raft/index.ts';
import { inSameNode, nodeOfWorker } from '../../../raft/transport/worker-id.ts';
import {
  CONTROLLER_GROUP,
  countNodes,
  type DemandView,
  DRIVER_DEFAULTS,
  groupName,
  groupOf,
  groupsOf,
  Headroom,
  hasMajority,
  isFormed,
  type MemberFault,
  moveLimits,
  NO_LIMITS,
  nodesOf,
  type ShardMap,
  type ShardPort,
  ShardUnavailable,
  type StopView,
  stopRepair,
  stopRisk,
  voterSets,
  workersOf,
} from '../../../shardctrl/index.ts';
import type { ProblemCause } from '../../api/admin/cluster.ts';
import type { DiskSpaceGuard } from '../capacity/disk-space-guard.ts';
import type { Components } from '../components.ts';
import type { NodeHealth } from '../peers/node-health.ts';
import { Deadline } from '../rpc/deadline.ts';
import { withTimeout } from '../rpc/waiting.ts';

const POLL_MS = 100;
/** The wait for a missing member can last for hours, and each poll sends requests to all peers. */
const WAITING_POLL_MS = 500;
const CALL_TIMEOUT_MS = 1_000;
/** No replica moves for this long, because the other nodes may be about to get their signals too. */
const SETTLE_MS = 2_000;
/** How long a stop waits for groups without a leader. Enough for an election. */
const LEADERLESS_MS = 3_000;
const MAX_LOGGED_REASONS = 5;

/** A member that is only slow still counts. */
const FAULTS: Partial<Record<ProblemCause, MemberFault>> = {
  disk_stalled: 'degraded',
  disk_full: 'degraded',
  replica_failed: 'degraded',
  no_leader: 'not in contact with the leader',
  lagging: 'catching up',
};

/** Why the node's replica does not count towards the group's majority, according to its heartbeats. Null if it counts. */
export function reportedFault(health: NodeHealth, node: NodeId, group: GroupId): MemberFault | null {
  const problems = health.problemsOf(node).filter(({ groups }) => groups?.includes(group) ?? true);
  return problems.flatMap(({ cause }) => FAULTS[cause] ?? [])[0] ?? null;
}

interface StopGuardOptions
  extends Components<'self' | 'clock' | 'maps' | 'controller' | 'liveness' | 'health' | 'event'> {
  readonly shards: Pick<ShardPort, 'membership'>;
  readonly diskGuard: DiskSpaceGuard;
  readonly diskUse: { measure(map: ShardMap, timeoutMs: number): Promise<DemandView> };
}

interface Assessment {
  readonly view: StopView;
  /** Empty if the node can stop. `isLeaderless` marks a group whose leader did not respond. */
  readonly risks: readonly { readonly group: GroupId; readonly reason: string; readonly isLeaderless: boolean }[];
}

export class StopGuard {
  /** The number of groups whose majority depends on this node, once it has been asked to stop. Otherwise 0. */
  dependentGroups = 0;
  readonly #options: StopGuardOptions;
  #closed = false;

  constructor(options: StopGuardOptions) {
    this.#options = options;
  }

  /** Finds the groups that may have no majority without `node`. Uses `localMap` if the controller does not respond. */
  async assess(node: NodeId, localMap: ShardMap, deadline: Deadline): Promise<Assessment> {
    const { controller, shards } = this.#options;
    const nodes = await this.#probeNodes(node, localMap, deadline);
    // With fewer than two nodes left, no group keeps a majority. The controller is then probably shutting down too.
    const remaining = localMap.nodes.filter(
      ({ id }) => nodes.faultOf(id, CONTROLLER_GROUP) === null || nodes.acceptsReplicas(id),
    );
    const hasController = countNodes(remaining) >= 2 && hasMajority(nodesOf(localMap.controller), nodes.isRunning);
    const latest = hasController ? await controller.members(deadline.limit(CALL_TIMEOUT_MS)) : null;
    const { map, changes } = latest ?? { map: localMap, changes: [] };
    const reportedByLeader = new Map<GroupId, Map<NodeId, MemberFault>>();
    const faultOf: StopView['faultOf'] = (id, group) =>
      nodes.faultOf(id, group) ?? reportedByLeader.get(group)?.get(id) ?? null;
    const view = { ...nodes, node, map, changes, faultOf };
    // A missing link may only mean that a member has yet to contact the leader, which calls for a wait and not for a move.
    const ignoringLinks = { ...view, linked: () => true };
    const risks = groupsOf(map).map(async ([group, entry]) => {
      try {
        // Only the group's leader can tell how far the members' logs reach.
        if (isFormed(entry) && voterSets(view, group).length > 0 && stopRisk(ignoringLinks, group) === null) {
          const { conf, silent, behind = [] } = await shards.membership(group, deadline.limit(CALL_TIMEOUT_MS));
          const faults = new Map<NodeId, MemberFault>();
          for (const voter of [...conf.voters, ...conf.outgoing]) {
            if (silent.includes(voter.id)) faults.set(voter.node, 'not in contact with the leader');
            else if (behind.includes(voter.id)) faults.set(voter.node, 'catching up');
          }
          reportedByLeader.set(group, faults);
        }
      } catch (error) {
        if (!(error instanceof ShardUnavailable)) throw error;
        return {
          group,
          reason: `${groupName(group)} has no leader to confirm a majority without ${node}`,
          isLeaderless: true,
        };
      }
      const reason = stopRisk(view, group);
      return reason === null ? [] : { group, reason, isLeaderless: false };
    });
    return { view, risks: (await Promise.all(risks)).flat() };
  }

  /**
   * Exchanges a heartbeat with each peer, because one that has just exited appears healthy for a few seconds. Of two
   * nodes that begin to stop together, at least one thus learns of the other.
   */
  async #probeNodes(stopping: NodeId, map: ShardMap, deadline: Deadline) {
    const { self, clock, liveness, health, diskGuard } = this.#options;
    const responded = new Set([self]);
    const peers = map.nodes.filter(({ id }) => id !== self && liveness.isReachable(id));
    const probes = peers.map(async ({ id }) => {
      if (liveness.relaysTo(id).length > 0 || (await liveness.probe(id))) responded.add(id);
    });
    await withTimeout(clock, Promise.all(probes), deadline.limit(CALL_TIMEOUT_MS), []);
    const isStopping = (id: NodeId): boolean => inSameNode(id, stopping) || liveness.isStopping(id);
    // One late heartbeat must not end a repair, unless its sender was about to exit.
    const isRunning = (id: NodeId): boolean => responded.has(id) || (liveness.isReachable(id) && !isStopping(id));
    return {
      isRunning,
      linked: (a: NodeId, b: NodeId) => liveness.hasLink(a, b),
      acceptsReplicas: (id: NodeId) => isRunning(id) && !isStopping(id) && !diskGuard.isNearlyFull(id),
      faultOf(id: NodeId, group: GroupId): MemberFault | null {
        if (!responded.has(id)) return 'unreachable';
        if (isStopping(id)) return 'stopping';
        return reportedFault(health, id, group);
      },
    };
  }

  /**
   * Announces that this node is stopping, and resolves when no majority depends on it. Logs a warning and resolves
   * anyway if the remaining groups cannot be repaired, or after `limitMs`.
   * @param waitsForMembers if no repair is possible, wait until the missing members return
   */
  async prepare(limitMs: number, waitsForMembers = false): Promise<void> {
    const { clock, liveness } = this.#options;
    liveness.markStopping();
    try {
      await this.#untilSafe(new Deadline(clock, limitMs, () => this.#closed), waitsForMembers);
    } finally {
      liveness.markWaiting(false);
    }
  }

  async #untilSafe(deadline: Deadline, waitsForMembers: boolean): Promise<void> {
    const { self, clock, maps, liveness, event } = this.#options;
    const node = nodeOfWorker(self);
    const settling = new Deadline(clock, SETTLE_MS);
    let election = new Deadline(clock, LEADERLESS_MS);
    for (let round = 1; maps.map?.nodes.some(({ id }) => id === node); round++) {
      const assessment = await this.assess(node, maps.map, deadline);
      const { view, risks } = assessment;
      this.dependentGroups = risks.length;
      if (risks.length === 0 || view.map.nodes.every(({ id }) => liveness.isStopping(id) && view.isRunning(id))) return;
      const fields = { groups: risks.length, reasons: risks.slice(0, MAX_LOGGED_REASONS).map(({ reason }) => reason) };
      const warn = (cause: string): void =>
        event('warn', `stopping although a majority depends on ${node}: ${cause}`, { event: 'stop_unsafe', ...fields });
      const { capacity } = await this.#options.diskUse.measure(view.map, deadline.limit(CALL_TIMEOUT_MS));
      const measured = { ...view, headroom: new Headroom(view.map, capacity) };
      const repairable = risks.flatMap(({ group, isLeaderless }) =>
        isLeaderless || stopRepair(measured, group, NO_LIMITS) === null ? [] : group,
      );
      const isWaiting =
        waitsForMembers && repairable.length === 0 && risks.some(({ group }) => this.#isWorthWaiting(view, group));
      if (isWaiting && settling.isExpired() && this.#goesFirst(assessment)) return;
      liveness.markWaiting(isWaiting);
      if (repairable.length > 0 || isWaiting) election = new Deadline(clock, LEADERLESS_MS);
      else if (election.isExpired() || !(waitsForMembers || risks.some(({ isLeaderless }) => isLeaderless)))
        return warn('a repair needs a spare node and a working majority');
      if (round === 1)
        event('info', `${node} will stop once no majority depends on it`, { event: 'stop_delayed', ...fields });
      if (settling.isExpired()) await this.#repairOne(measured, repairable, deadline);
      // An assessment with too little time would report healthy peers as unreachable.
      if (!(await deadline.wait(isWaiting ? WAITING_POLL_MS : POLL_MS, CALL_TIMEOUT_MS)))
        return warn(
          `${isWaiting ? 'the other members did not return' : 'the repair did not finish'} within shutdown.grace_ms`,
        );
    }
  }

  /**
   * True if the group still works, and another node's return could free this node. False if all running nodes are
   * stopping, because the whole cluster is then meant to stop.
   */
  #isWorthWaiting(view: StopView, group: GroupId): boolean {
    const { self, liveness, health } = this.#options;
    const others = view.map.nodes.map(({ id }) => id).filter((id) => !inSameNode(id, self));
    const works = (id: NodeId): boolean => view.isRunning(id) && reportedFault(health, id, group) !== 'degraded';
    return (
      hasMajority(nodesOf(groupOf(view.map, group)!), works) &&
      others.some((id) => view.faultOf(id, group) !== null) &&
      others.some((id) => view.isRunning(id) && !liveness.isStopping(id))
    );
  }

  /**
   * Nodes that stop together would wait for each other forever. The node with the lowest id therefore counts the other
   * waiting nodes as members that stay. They do stay until it is back, because they do not count it.
   */
  #goesFirst({ view, risks }: Assessment): boolean {
    const { liveness, health } = this.#options;
    const faultOf: StopView['faultOf'] = (id, group) => {
      const fault = view.faultOf(id, group);
      const isWaiting = (): boolean => workersOf(view.map, id).some((worker) => liveness.isWaiting(worker.id));
      return fault === 'stopping' && nodeOfWorker(id) > view.node && isWaiting()
        ? reportedFault(health, id, group)
        : fault;
    };
    return risks.every(({ group, isLeaderless }) => !isLeaderless && stopRisk({ ...view, faultOf }, group) === null);
  }

  /** Proposes at most one step. The next assessment shows whether it took effect. */
  async #repairOne(view: StopView, groups: readonly GroupId[], deadline: Deadline): Promise<void> {
    // Changes of other groups are less urgent and may be stalled, so they do not count against the limits.
    const changes = view.changes.filter(({ group }) => groups.includes(group));
    const limits = moveLimits(view.map, changes, DRIVER_DEFAULTS, 1);
    for (const group of groups) {
      const step = stopRepair(view, group, limits);
      if (step === null || step === 'wait') continue;
      const outcome = await this.#options.controller.propose(step, deadline.limit(CALL_TIMEOUT_MS));
      // A step that the controller rejects must not hold up the other groups.
      if (outcome.kind !== 'result' || outcome.result.kind !== 'plan_impossible') return;
    }
  }

  close(): void {
    this.#closed = true;
  }
}
