/**
 * Decides whether this node is degraded, and why. Heartbeats spread the result, so that every node can look up the
 * problems of every other. See docs/design/node.md, "Health".
 *
 * Durations are counted in polls, not read from a clock: a process pause or a clock jump must not look like a problem.
 */

import {
  type Clock,
  type EventSink,
  every,
  type GroupId,
  type NodeId,
  type Replica,
  type ReplicaHost,
  type Timer,
} from '../../../raft/index.ts';
import { groupLabel, groupsOf } from '../../../shardctrl/index.ts';
import type { ProblemCause } from '../../api/admin/cluster.ts';
import { listText } from '../../api/text/list.ts';
import type { ShardMapCache } from '../map/shard-map-cache.ts';
import { type DelaySources, delayMeter, type Resource } from './delay-meter.ts';
import type { Heartbeat, NodeLiveness, Problem } from './node-liveness.ts';
import { type DelayReport, SlowNodeDetector, type Slowness } from './slow-node-detector.ts';
import { SpaceShortage } from './space-shortage.ts';

const POLL_MS = 250;
/** The limits below are multiples of the election timeout, or of this if the timeout is shorter. */
const MIN_UNIT_MS = 1_000;
const STALLED_LOG = 3;
const STALLED_STATE = 5;
/** A disk is slow if two syncs take longer than one unit each, and are at most this far apart. */
const SLOW_WINDOW = 5;
/** A replica lags once applying a committed entry takes `LAGGING` units, and until it takes at most `CURRENT`. */
const LAGGING = 4;
const CURRENT = 2;
/** How long a replica may be without a leader that another member knows. */
const LEADERLESS = 3;
/** Older heartbeats do not prove that a group has a leader: their senders may have failed since. */
const EVIDENCE_MS = 2_000;
const MAX_NAMED_GROUPS = 5;

const NO_PROBLEMS: readonly Problem[] = [];

const DESCRIPTIONS: Readonly<Record<Problem['cause'], string>> = {
  disk_stalled: 'disk stalled (reads or writes do not complete)',
  disk_slow: 'disk slow (log syncs take a second or more)',
  disk_full: 'disk full (the log or the state cannot grow)',
  replica_failed: 'replica stopped',
  no_leader: 'replica has no contact with a leader',
  lagging: 'replica lags behind its leader',
};

/** Returns text such as `replica lags behind its leader (s1, s2)`. */
export function describeProblem({ cause, groups }: Problem): string {
  if (groups === null) return DESCRIPTIONS[cause];
  return `${DESCRIPTIONS[cause]} (${listText(groups.map(groupLabel), MAX_NAMED_GROUPS)})`;
}

const DELAYS: Readonly<Record<Resource, string>> = {
  cpu: 'waiting for the CPU',
  disk: 'a disk sync',
  network: 'a network round trip',
  apply: 'applying entries',
};

const describeSlowness = ({ resource, delayMs, peerMs }: Slowness): string =>
  `slower than its peers (${DELAYS[resource]} takes ${Math.round(delayMs)} ms instead of ${Math.round(peerMs)} ms)`;

type ReportedProblem = Pick<Problem, 'groups'> & { readonly cause: ProblemCause; readonly detail: string };

const SUPERVISOR_STALLED: ReportedProblem = {
  cause: 'supervisor_stalled',
  groups: null,
  detail: "the node's main process does not respond, and accepts no connections",
};

export const withDetail = (problem: Problem): ReportedProblem => ({ ...problem, detail: describeProblem(problem) });

/** Ranks the members of a group as leaders and for reads. Lower is better. */
export const Severity = { None: 0, OtherReplicas: 1, Slow: 2, Impaired: 3 } as const;

interface NodeHealthOptions extends Pick<DelaySources, 'cpuMs' | 'syncDurations'> {
  readonly self: NodeId;
  readonly clock: Clock;
  /** True while the log or an engine cannot get the disk space that it needs. */
  readonly outOfSpace: () => boolean;
  readonly nearlyFull: () => boolean;
  /** The size of a shard replica's data. */
  readonly dataBytesOf: (replica: Replica) => number;
  readonly host: ReplicaHost;
  readonly maps: ShardMapCache;
  readonly liveness: NodeLiveness;
  readonly electionTimeoutMs: number;
  readonly slowMarginMs: number;
  /** How long the disk may stall before `fatal` is called. 0 means forever. */
  readonly stallTimeoutMs: number;
  readonly event: EventSink;
  readonly fatal: (error: Error) => void;
}

interface ReplicaProgress {
  /** The group's commit index at `markedMs`, which the replica has yet to apply. */
  mark: number;
  markedMs: number;
  isLagging: boolean;
  /** The last poll at which the replica had a leader, or no other member had one. */
  ledMs: number;
}

export class DiskStalledError extends Error {
  override readonly name = 'DiskStalledError';
}

export class NodeHealth {
  readonly shortage: SpaceShortage;
  readonly slowness: SlowNodeDetector;
  /** Set by a worker whose supervisor does not respond. */
  isSupervisorStalled = false;
  readonly #options: NodeHealthOptions;
  readonly #unitMs: number;
  readonly #listeners: (() => void)[] = [];
  /** The replicas that were on disk at the start and have not caught up since. */
  readonly #resuming = new WeakSet<Replica>();
  readonly #progress = new WeakMap<Replica, ReplicaProgress>();
  /** By node, the last time at which it had a problem. */
  readonly #degradedAtMs = new Map<NodeId, number>();
  #slowSync = { startedMs: -1, seenMs: Number.NEGATIVE_INFINITY, isRepeated: false };
  #problems = NO_PROBLEMS;
  #loggedCauses = '';
  #leaderless: readonly GroupId[] = [];
  #wasNearlyFull = false;
  #nowMs = 0;
  #timer: Timer | null = null;

  constructor(options: NodeHealthOptions) {
    this.#options = options;
    const isLagging = (replica: Replica): boolean => this.#progress.get(replica)?.isLagging === true;
    this.shortage = new SpaceShortage({ ...options, isLagging });
    this.slowness = this.#createDetector();
    this.#unitMs = Math.max(MIN_UNIT_MS, options.electionTimeoutMs);
    for (const group of options.host.groups()) this.#resuming.add(options.host.get(group)!);
  }

  #createDetector(): SlowNodeDetector {
    const { self, clock, host, maps, liveness, slowMarginMs } = this.#options;
    const lateMsOf = (peer: NodeId): number => this.#delaysOf(peer)?.typicalMs.cpu ?? 0;
    const links = () => liveness.roundTripsMs().map(([peer, roundTripMs]) => ({ roundTripMs, lateMs: lateMsOf(peer) }));
    const options = {
      marginMs: slowMarginMs,
      measure: delayMeter({ ...this.#options, stats: host.stats, links }),
      groups: () => host.groups().map((group) => maps.membersOf(group).filter((node) => node !== self)),
      reportOf: (peer: NodeId) => this.#delaysOf(peer),
      isLeader: () => host.groups().some((group) => host.get(group)!.isLeader),
    };
    return new SlowNodeDetector(options, clock.monotonicMs());
  }

  start(): void {
    this.#timer = every(this.#options.clock, POLL_MS, () => this.#poll());
  }

  close(): void {
    this.#timer?.cancel();
  }

  /** Calls the listener after each poll. */
  onPoll(listener: () => void): void {
    this.#listeners.push(listener);
  }

  /** This node's part of a heartbeat. */
  report(): Pick<Heartbeat, 'problems' | 'leaderless' | 'delays' | 'supervisorStalled'> {
    const [problems, leaderless, delays] = [this.#problems, this.#leaderless, this.slowness.report];
    return {
      delays,
      ...(problems.length > 0 && { problems }),
      ...(leaderless.length > 0 && { leaderless }),
      ...(this.isSupervisorStalled && { supervisorStalled: true }),
    };
  }

  /** The node's problems. Empty if it has none, or if its heartbeats do not arrive. */
  problemsOf(node: NodeId): readonly Problem[] {
    const { self, liveness } = this.#options;
    if (node === self) return this.#problems;
    const problems = liveness.lastHeartbeat(node)?.problems ?? NO_PROBLEMS;
    return problems.length === 0 || liveness.isHealthy(node) ? problems : NO_PROBLEMS;
  }

  /** The problem that affects the node's replica of the group, if any. */
  problemOf(node: NodeId, group: GroupId): Problem | undefined {
    return this.problemsOf(node).find(({ groups }) => groups === null || groups.includes(group));
  }

  /** The node's problems as operators see them. Unlike `problemsOf`, includes those that cost no redundancy. */
  reportedProblemsOf(node: NodeId): ReportedProblem[] {
    const problems = this.problemsOf(node).map(withDetail);
    const { self, liveness } = this.#options;
    const isStalled =
      node === self
        ? this.isSupervisorStalled
        : liveness.lastHeartbeat(node)?.supervisorStalled && liveness.isHealthy(node);
    if (isStalled) problems.push(SUPERVISOR_STALLED);
    const slow = this.#delaysOf(node)?.slow;
    return slow ? [...problems, { cause: 'slow', groups: null, detail: describeSlowness(slow) }] : problems;
  }

  /** The `Severity` of the node's problems for its replica of the group. */
  severity(node: NodeId, group: GroupId): number {
    if (this.problemOf(node, group) !== undefined) return Severity.Impaired;
    if (this.#delaysOf(node)?.slow) return Severity.Slow;
    return this.problemsOf(node).length === 0 ? Severity.None : Severity.OtherReplicas;
  }

  /** As `severity`, but 0 if only the node's other replicas have problems, which does not affect reads. */
  degradation(node: NodeId, group: GroupId): number {
    return Math.max(0, this.severity(node, group) - Severity.OtherReplicas);
  }

  #delaysOf(node: NodeId): DelayReport | undefined {
    const { self, liveness } = this.#options;
    if (node === self) return this.slowness.report;
    return liveness.isHealthy(node) ? liveness.lastHeartbeat(node)?.delays : undefined;
  }

  /** How long the node has had no problem. Infinity if it never had one. */
  soundForMs(node: NodeId): number {
    return this.#nowMs - (this.#degradedAtMs.get(node) ?? Number.NEGATIVE_INFINITY);
  }

  /** True from the node's start until the replica has applied what it missed meanwhile. */
  isResuming(replica: Replica): boolean {
    if (this.#resuming.has(replica) && replica.stalenessMs() <= CURRENT * this.#unitMs) this.#resuming.delete(replica);
    return this.#resuming.has(replica);
  }

  /** True if a member reports that it knows no leader of the group. False if its heartbeats do not arrive. */
  isLeaderless(node: NodeId, group: GroupId): boolean {
    const { self, liveness } = this.#options;
    if (node === self) return !this.knowsLeader(group);
    return liveness.lastHeartbeat(node)?.leaderless?.includes(group) === true && liveness.isHealthy(node);
  }

  #poll(): void {
    const { host, maps, stallTimeoutMs, fatal } = this.#options;
    this.#nowMs += POLL_MS;
    host.disk.advance(POLL_MS);
    this.#findLeaderless();
    this.slowness.poll(this.#options.clock.monotonicMs());
    this.#problems = this.#findProblems();
    this.#publish();
    this.shortage.advance(POLL_MS);
    // Announce a change of disk space at once, because leaders decide by it whether to accept new data.
    if (this.#wasNearlyFull !== this.#options.nearlyFull()) {
      this.#wasNearlyFull = !this.#wasNearlyFull;
      this.#sendHeartbeats();
    }
    for (const { id } of maps.map?.nodes ?? []) {
      if (this.reportedProblemsOf(id).length > 0) this.#degradedAtMs.set(id, this.#nowMs);
    }
    for (const listener of this.#listeners) listener();
    const waitMs = Math.max(host.disk.waitMs('log'), host.disk.waitMs('state'));
    if (stallTimeoutMs === 0 || waitMs < stallTimeoutMs) return;
    this.close();
    fatal(new DiskStalledError(`disk stalled: no progress for ${stallTimeoutMs} ms (disk.stall_timeout_ms)`));
  }

  /** True if this node has a replica of the group, and that replica knows a leader. */
  knowsLeader(group: GroupId): boolean {
    return (this.#options.host.get(group)?.leaderNode ?? null) !== null;
  }

  #findLeaderless(): void {
    const { self, maps } = this.#options;
    const groups = maps.map === null ? [] : groupsOf(maps.map).map(([group]) => group);
    this.#leaderless = groups.filter((group) => maps.membersOf(group).includes(self) && !this.knowsLeader(group));
  }

  /** True if a majority of the group's members respond to this node, directly or through a relay. */
  reachesMajority(group: GroupId): boolean {
    const members = this.#options.maps.membersOf(group);
    return 2 * members.filter((node) => this.#options.liveness.responds(node)).length > members.length;
  }

  /** True if another member reports a leader. If none does, the missing leader is not a problem of this node. */
  #isLedElsewhere(group: GroupId): boolean {
    const { maps, liveness } = this.#options;
    const knowsLeader = (node: NodeId): boolean =>
      liveness.silentForMs(node) < EVIDENCE_MS && liveness.lastHeartbeat(node)!.leaderless?.includes(group) !== true;
    return this.reachesMajority(group) && maps.membersOf(group).some(knowsLeader);
  }

  #findProblems(): Problem[] {
    const { host, maps } = this.#options;
    const disk = this.#diskCause();
    const byCause = new Map<Problem['cause'], GroupId[]>();
    for (const group of [...host.groups(), ...host.unopenedGroups()]) {
      const cause = maps.isActive(group) ? this.#replicaCause(group) : null;
      // A disk problem already explains why the replicas are behind.
      if (cause === null || (disk !== null && cause !== 'replica_failed')) continue;
      byCause.getOrInsert(cause, []).push(group);
    }
    const ofReplicas = [...byCause.keys()].sort().map((cause) => ({ cause, groups: byCause.get(cause)! }));
    return disk === null ? ofReplicas : [{ cause: disk, groups: null }, ...ofReplicas];
  }

  #diskCause(): Problem['cause'] | null {
    const { host, outOfSpace } = this.#options;
    const unitMs = this.#unitMs;
    const logMs = host.disk.waitMs('log');
    const isRecent = this.#nowMs - this.#slowSync.seenMs <= SLOW_WINDOW * unitMs;
    if (logMs >= unitMs) {
      const startedMs = this.#nowMs - logMs;
      const isRepeated = startedMs === this.#slowSync.startedMs ? this.#slowSync.isRepeated : isRecent;
      this.#slowSync = { startedMs, seenMs: this.#nowMs, isRepeated };
    }
    if (logMs >= STALLED_LOG * unitMs || host.disk.waitMs('state') >= STALLED_STATE * unitMs) return 'disk_stalled';
    if (outOfSpace()) return 'disk_full';
    return isRecent && this.#slowSync.isRepeated ? 'disk_slow' : null;
  }

  #replicaCause(group: GroupId): Problem['cause'] | null {
    const { self, host, maps } = this.#options;
    const replica = host.get(group);
    if (replica?.failure !== null) return 'replica_failed';
    // Called for its side effect of recording that the replica has caught up. Otherwise a replica that is stale again
    // at the first readiness check would still count as resuming.
    this.isResuming(replica);
    const nowMs = this.#nowMs;
    // A learner is expected to be behind.
    if (!maps.membersOf(group).includes(self) || replica.sealed) {
      this.#progress.delete(replica);
      return null;
    }
    const progress = this.#progress.getOrInsert(replica, { mark: 0, markedMs: nowMs, isLagging: false, ledMs: nowMs });
    this.#updateLag(replica, progress);
    const hasLeader = this.knowsLeader(group);
    if (hasLeader || !this.#isLedElsewhere(group)) progress.ledMs = nowMs;
    if (nowMs - progress.ledMs >= LEADERLESS * this.#unitMs) return 'no_leader';
    return hasLeader && progress.isLagging ? 'lagging' : null;
  }

  /**
   * Compares log positions, not the age of the state. Under overload all messages are late, so that every replica looks
   * stale although none is behind the others.
   */
  #updateLag(replica: Replica, progress: ReplicaProgress): void {
    const tookMs = this.#nowMs - progress.markedMs;
    // A later leader may have replaced the entry that an earlier one announced.
    const hasReached = replica.applied >= Math.min(progress.mark, replica.groupCommit);
    if (!hasReached && replica.leaderNode !== null) {
      progress.isLagging ||= tookMs >= LAGGING * this.#unitMs;
      return;
    }
    const isCurrent = replica.applied >= replica.groupCommit || (hasReached && tookMs <= CURRENT * this.#unitMs);
    if (isCurrent) progress.isLagging = false;
    progress.mark = replica.groupCommit;
    progress.markedMs = this.#nowMs;
  }

  #publish(): void {
    const { self, event } = this.#options;
    const problems = this.reportedProblemsOf(self);
    const cause = problems.map((problem) => problem.cause).join(', ');
    if (cause === this.#loggedCauses) return;
    this.#loggedCauses = cause;
    if (problems.length === 0) event('info', `node ${self} is no longer degraded`, { event: 'node_recovered' });
    else {
      const message = `node ${self} is degraded: ${problems.map(({ detail }) => detail).join(', ')}`;
      event('warn', message, { event: 'node_degraded', cause });
    }
    // A script that has seen this node's readiness change may ask another node for the status at once.
    this.#sendHeartbeats();
  }

  #sendHeartbeats(): void {
    const { self, maps, liveness } = this.#options;
    for (const { id } of maps.map?.nodes ?? []) if (id !== self) liveness.sendHeartbeat(id);
  }
}
