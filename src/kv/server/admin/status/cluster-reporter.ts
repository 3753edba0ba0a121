/**
 * Builds the response of `GET /v1/cluster` by polling every node for the state of its replicas. Replicas of a node that
 * does not respond in time are shown as down.
 */

import * as z from 'zod';
import type { GroupId, NodeId, Replica } from '../../../../raft/index.ts';
import {
  CONTROLLER_GROUP,
  countSlots,
  formatSlots,
  groupLabel,
  groupsOf,
  hasMajority,
  isFormed,
  isRestoring,
  rebuildsOf,
  type ShardEntry,
  type ShardMap,
  shardName,
} from '../../../../shardctrl/index.ts';
import { backupCorruption, lastBackup, lastRestorePoint } from '../../../api/admin/backup.ts';
import { balanceSummary } from '../../../api/admin/balance.ts';
import { snapshotTransfer } from '../../../api/admin/cluster.ts';
import { type FindingCode, finding } from '../../../api/admin/findings.ts';
import { verificationStatus } from '../../../api/admin/verification.ts';
import type {
  ClusterAssessment,
  ClusterView,
  NodeView,
  SnapshotTransferView,
  VerificationStatus,
} from '../../../api/index.ts';
import { RATE_WINDOW_S } from '../../../api/limits/cluster-limits.ts';
import type { PlanShards } from '../../../cluster/map/controller-methods.ts';
import { controllerMachineOf } from '../../../cluster/map/controller-service.ts';
import { kvMachineOf } from '../../../cluster/replica/state-access.ts';
import { Deadline } from '../../../cluster/rpc/deadline.ts';
import { gather } from '../../../cluster/rpc/gather.ts';
import { defineMethod, Method } from '../../../cluster/rpc/typed-rpc.ts';
import { delay } from '../../../cluster/rpc/waiting.ts';
import { backupCorruptionOf, lastBackupOf, lastPointOf } from '../../../maintenance/backup/last-backup.ts';
import { verificationStatusOf } from '../../../maintenance/verify/schedule.ts';
import { balanceLine, roundedRate } from '../../../reshard/load/balance-view.ts';
import type { AdminContext } from '../admin-context.ts';
import { restoreView } from '../restore-handlers.ts';
import { clusterByNode, mergeMovesWithinNodes } from './cluster-by-node.ts';
import { assessCluster, automationFindings, type Observation } from './findings.ts';
import { anyDown, missingReplicas } from './missing-replicas.ts';
import { unjoinedWorkers, workerView } from './node-view.ts';
import { upgradeView } from './upgrade-view.ts';

const replicaSchema = z.object({
  group: z.number(),
  role: z.string(),
  term: z.number(),
  applied: z.number(),
  last: z.number(),
  leader: z.string().nullable(),
  state: z.enum(['ok', 'damaged', 'snapshot']),
  /** Qualifies `damaged`: the replica is intact, but needs a newer build. */
  unsupported: z.boolean().optional(),
  /** Qualifies `damaged`: the evidence that the replica has diverged. */
  diverged: z.string().optional(),
  keys: z.number().nullable(),
  bytes: z.number().nullable(),
  /** Requests per second served by this replica. */
  reads_per_s: z.number(),
  writes_per_s: z.number(),
  /** Set only by a leader that is sending snapshots. */
  transfers: z.array(snapshotTransfer).optional(),
  /** Set only by the controller's leader. */
  balance: balanceSummary.nullable(),
  /** Set only by controller replicas, and empty except on their leader. */
  automation: z.array(finding).optional(),
  /** Set only by controller replicas, after the first backup. */
  backup_corruption: backupCorruption.optional(),
  last_backup: lastBackup.optional(),
  last_restore_point: lastRestorePoint.optional(),
  /** Set only by controller replicas. */
  verification: (verificationStatus as z.ZodType<VerificationStatus>).optional(),
});
type ReplicaReport = z.infer<typeof replicaSchema>;
const reportSchema: z.ZodType<NodeReport> = z.array(replicaSchema);
type NodeReport = readonly ReplicaReport[];

/** The role of a replica that is not running. */
const UNKNOWN = 'unknown';
/** Reports that take longer are left out. */
const REPORT_TIMEOUT_MS = 1_000;
/** Reserved for sending the response. */
const RESPONSE_MARGIN_MS = 100;
/** Minimum interval between polls, per node in the cluster. Limits each node to about 100 reports per second. */
const POLL_INTERVAL_MS = 10;

/** A transfer of leadership, or the map's update after a membership change, normally takes less than this. */
const TRANSITION_MS = 100;
const MAX_GATHERS = 4;

const nodeReportMethod = defineMethod(Method.NodeReport, z.object({}), reportSchema);

type ShardView = ClusterView['shards'][number];
type MemberView = ShardView['members'][number];

export class ClusterReporter {
  readonly #context: AdminContext;
  #lastPollMs = Number.NEGATIVE_INFINITY;
  /** The next poll, shared by all requests that arrive before it starts. */
  #next: Promise<ClusterView> | null = null;
  /** The latest poll of `#pollNow` for each range of timeouts. */
  readonly #hurried = new Map<number, { map: ShardMap; view: Promise<ClusterView>; untilMs: number }>();

  constructor(context: AdminContext) {
    this.#context = context;
    context.rpc.serve(nodeReportMethod, () => this.#localReport());
  }

  #localReport(): NodeReport {
    const { self, host, clusterClock } = this.#context;
    const hosted = host.groups().flatMap((group) => {
      const replica = host.get(group);
      return replica === undefined ? [] : [{ ...reportOf(self, group, replica), ...this.#loadOf(group, replica) }];
    });
    const backup = lastBackupOf(host);
    const corruption = backupCorruptionOf(host);
    const point = lastPointOf(host, clusterClock.unixMs());
    const verification = verificationStatusOf(host, clusterClock);
    return [...hosted, ...host.unopenedGroups().map(unopenedReport)].map((report) => ({
      ...report,
      ...(report.group === CONTROLLER_GROUP && backup && { last_backup: backup }),
      ...(report.group === CONTROLLER_GROUP && point && { last_restore_point: point }),
      ...(report.group === CONTROLLER_GROUP && corruption && { backup_corruption: corruption }),
      ...(report.group === CONTROLLER_GROUP && verification && { verification }),
      ...(report.group === CONTROLLER_GROUP && { automation: automationFindings(this.#context) }),
      unsupported: host.failed(report.group)?.unsupported === true,
      ...(host.failed(report.group)?.diverged && { diverged: host.failed(report.group)!.reason }),
    }));
  }

  #loadOf(group: GroupId, replica: Replica): Pick<ReplicaReport, 'reads_per_s' | 'writes_per_s' | 'balance'> {
    const { maps, meter, balance } = this.#context;
    const status = group === CONTROLLER_GROUP && replica.isReadyLeader ? balance.lastStatus : null;
    const { reads, writes } = meter.recent.sum(maps.shard(group)?.slots ?? []);
    return {
      reads_per_s: reads,
      writes_per_s: writes,
      balance: status === null ? null : balanceLine(status),
    };
  }

  /**
   * Returns a view collected after this call. Concurrent calls share a poll: every client refreshes on each new epoch,
   * twice a second during a plan, and one poll per client would overload the nodes.
   */
  report(map: ShardMap, timeoutMs: number): Promise<ClusterView> {
    const waitMs = this.#lastPollMs + POLL_INTERVAL_MS * map.nodes.length - this.#context.clock.monotonicMs();
    if (waitMs <= 0) return this.#poll(map, timeoutMs);
    if (timeoutMs < waitMs + REPORT_TIMEOUT_MS + RESPONSE_MARGIN_MS) return this.#pollNow(map, timeoutMs);
    this.#next ??= this.#pollLater(map, waitMs);
    return this.#next;
  }

  /**
   * For a call whose timeout leaves no time to wait for the next poll. It may get a poll that began just before it, or
   * any client could make the nodes report as often as it likes.
   */
  #pollNow(map: ShardMap, timeoutMs: number): Promise<ClusterView> {
    const { clock } = this.#context;
    const step = Math.floor(Math.min(timeoutMs, REPORT_TIMEOUT_MS + RESPONSE_MARGIN_MS) / RESPONSE_MARGIN_MS);
    const recent = this.#hurried.get(step);
    if (recent?.map === map && clock.monotonicMs() < recent.untilMs) return recent.view;
    const view = this.#poll(map, timeoutMs);
    this.#hurried.set(step, { map, view, untilMs: clock.monotonicMs() + POLL_INTERVAL_MS * map.nodes.length });
    return view;
  }

  async #pollLater(map: ShardMap, waitMs: number): Promise<ClusterView> {
    const { clock, maps } = this.#context;
    await delay(clock, waitMs);
    this.#next = null;
    return this.#poll(maps.map ?? map, REPORT_TIMEOUT_MS + RESPONSE_MARGIN_MS);
  }

  /** Collects the nodes' reports, again if they caught a routine change halfway. Returns them with their map. */
  async #gatherReports(firstMap: ShardMap, timeoutMs: number) {
    const { rpc, liveness, clock, maps } = this.#context;
    const deadline = new Deadline(clock, timeoutMs);
    const ids = firstMap.nodes.map(({ id }) => id);
    const isDown = (peer: NodeId): boolean => liveness.isDown(peer);
    for (let map = firstMap, attempt = 1; ; attempt++) {
      const { replies } = await gather(rpc, ids, nodeReportMethod, {}, Math.max(1, deadline.remainingMs), isDown);
      const mayRepeat = attempt < MAX_GATHERS && deadline.remainingMs > REPORT_TIMEOUT_MS / 2;
      if (!mayRepeat || !isInTransition(map, replies)) return { map, reports: replies };
      await delay(clock, TRANSITION_MS);
      if (maps.map?.nodes.map(({ id }) => id).join() === ids.join()) map = maps.map;
    }
  }

  async #poll(firstMap: ShardMap, timeoutMs: number): Promise<ClusterView> {
    const { self, liveness, controller, clock, diskSpace } = this.#context;
    this.#lastPollMs = clock.monotonicMs();
    const reportTimeoutMs = Math.max(1, Math.min(REPORT_TIMEOUT_MS, timeoutMs - RESPONSE_MARGIN_MS));
    const pendingPlan = controller.planShards(reportTimeoutMs);
    const missing = anyDown(firstMap, liveness, self);
    const pendingMembers = missing ? controller.members(reportTimeoutMs) : null;
    const pendingDisks = missing ? this.#context.diskUse.measure(firstMap, reportTimeoutMs) : null;
    const { map, reports } = await this.#gatherReports(firstMap, reportTimeoutMs);
    const plan = await pendingPlan;
    const shards = map.shards.map((shard) => this.#shard(shard, reports, plan));
    const nodes = map.nodes.map((node): NodeView => {
      const view = workerView(node, map, this.#context);
      if (reports.has(node.id) || !['healthy', 'degraded', 'draining'].includes(view.state)) return view;
      // Heartbeats take seconds to reveal what this poll has just seen.
      return { ...view, state: 'suspect', since: new Date(clock.wallMs()).toISOString() };
    });
    const leading = controllerLeader(reports);
    const leader = leading?.node ?? null;
    const upgrade = upgradeView(this.#context, map, plan !== null);
    const full = map.shards.filter(({ id }) => !diskSpace.acceptsWrites(id)).map(({ id }) => shardName(id));
    const diverged = divergedReplicas(reports);
    const transfers = map.nodes.flatMap(({ id }) => reports.get(id) ?? []).flatMap((report) => report.transfers ?? []);
    const verification = newestVerification(reports);
    const members = await pendingMembers;
    const measured = await pendingDisks;
    const removed = this.#context.removedIds.running();
    const led = new Set(map.shards.flatMap(({ id }, i) => (shards[i]!.leader === null ? [] : id)));
    const seen: Observation = {
      map,
      nodes,
      responds: (node) => reports.has(node),
      hasLeader: (group) => (group === CONTROLLER_GROUP ? leader !== null : led.has(group)),
      replicaState: (node, group) => reports.get(node)?.find((report) => report.group === group)?.state,
      resharding: map.shards.flatMap(({ id }, i) => (['creating', 'retiring'].includes(shards[i]!.state) ? id : [])),
      plan,
      autoReplace: members?.settings.autoReplace === true,
      automation: leading?.automation ?? [],
      diverged,
      verification,
      lastBackup: leading?.last_backup,
      backupCorruption: leading?.backup_corruption,
      lastPoint: leading?.last_restore_point,
    };
    const assessment = assessCluster(seen, this.#context);
    const messagesOf = (wanted: FindingCode): string[] =>
      assessment.findings.flatMap(({ code, message }) => (code === wanted ? message : []));
    const expiring = messagesOf('certificate_expiring');
    const wrongClocks = messagesOf('clock_offset');
    const unpatched = messagesOf('leveldb_unpatched');
    return clusterByNode({
      cluster_id: map.clusterId,
      epoch: map.epoch,
      ...assessment,
      nodes: [...nodes, ...unjoinedWorkers(map, this.#context)],
      shards,
      rate_window_s: RATE_WINDOW_S,
      ...(expiring.length > 0 && { certificate_warnings: expiring }),
      ...(diverged.length > 0 && { diverged_replicas: diverged }),
      ...(transfers.length > 0 && { snapshot_transfers: transfers }),
      ...(wrongClocks.length > 0 && { clock_warnings: wrongClocks }),
      ...(unpatched.length > 0 && { storage_warnings: unpatched }),
      ...(removed.length > 0 && { removed_running: removed }),
      ...(full.length > 0 && { full_shards: full }),
      controller: { leader, term: leading?.term ?? null, members: this.#context.controllerNodes() },
      balance: leading?.balance ?? null,
      ...(leading && { last_backup: leading.last_backup ?? null }),
      ...(leading?.backup_corruption && { backup_corruption: leading.backup_corruption }),
      ...(leading?.last_restore_point && { last_restore_point: leading.last_restore_point }),
      ...(verification && { verification }),
      ...(upgrade.state === 'finalized' ? {} : { upgrade }),
      ...(isRestoring(map) && { restore: restoreView(map.restore!) }),
      missing_replicas: measured ? missingReplicas(map, members, plan, measured.capacity, this.#context) : [],
      rebuilds: rebuildsOf(map).map(({ group, node, cause }) => ({ group: groupLabel(group), node, cause })),
    });
  }

  /**
   * Assesses the cluster from heartbeats and the local replicas. Metrics use this, because a poll for each scrape of each
   * node would cause quadratic traffic.
   */
  assess(map: ShardMap): ClusterAssessment {
    const { self, host, maps, liveness, health, clusterClock } = this.#context;
    const responds = (node: NodeId): boolean => node === self || liveness.isReachable(node);
    const hasFailed = (node: NodeId, group: GroupId): boolean =>
      health.problemsOf(node).some(({ cause, groups }) => cause === 'replica_failed' && groups?.includes(group));
    const knowsLeader = (node: NodeId, group: GroupId): boolean => {
      // A node behind a broken link sends no heartbeats here, and may well have a leader.
      if (node !== self && !liveness.isHealthy(node)) return responds(node);
      const { leaderless } = node === self ? health.report() : liveness.lastHeartbeat(node)!;
      return !leaderless?.includes(group) && !hasFailed(node, group);
    };
    // The records of a controller replica that is cut off from its leader would raise false alerts.
    const isCurrent = Boolean(host.get(CONTROLLER_GROUP)?.leaderNode);
    const seen: Observation = {
      map,
      nodes: map.nodes.map((node) => workerView(node, map, this.#context)),
      responds,
      hasLeader: (group) => hasMajority(maps.membersOf(group), (node) => knowsLeader(node, group)),
      replicaState: (node, group) => (!responds(node) ? undefined : hasFailed(node, group) ? 'damaged' : 'ok'),
      resharding: map.shards.flatMap((shard) => (isFormed(shard) ? [] : shard.id)),
      plan: isCurrent ? controllerMachineOf(host.get(CONTROLLER_GROUP)!).runningPlan() : null,
      autoReplace: false,
      automation: automationFindings(this.#context),
      diverged: host.diverged().map(({ group, reason }) => ({ group: groupLabel(group), node: self, cause: reason })),
      verification: isCurrent ? verificationStatusOf(host, clusterClock) : undefined,
      lastBackup: isCurrent ? lastBackupOf(host) : undefined,
      backupCorruption: isCurrent ? backupCorruptionOf(host) : undefined,
      lastPoint: isCurrent ? lastPointOf(host, clusterClock.unixMs()) : undefined,
    };
    return assessCluster(seen, this.#context);
  }

  #shard(shard: ShardEntry, reports: ReadonlyMap<NodeId, NodeReport>, plan: PlanShards | null): ShardView {
    const reportFrom = (node: NodeId): ReplicaReport | undefined =>
      reports.get(node)?.find((report) => report.group === shard.id);
    const all = [...shard.members, ...shard.joining];
    const replicas = all.map((member) => ({ node: member.node, report: reportFrom(member.node) }));
    const leading = replicas
      .filter(({ report }) => report?.role === 'leader')
      .sort((a, b) => b.report!.term - a.report!.term)[0];
    const last = leading?.report?.last ?? null;
    const members = replicas.map(({ node, report }) => {
      const member = memberView(node, report, last);
      const problem = member.state === 'ok' ? this.#context.health.problemOf(node, shard.id) : undefined;
      return problem === undefined ? member : { ...member, state: problem.cause };
    });
    const up = members.slice(0, shard.members.length).filter((member) => member.state === 'ok').length;
    return {
      id: shardName(shard.id),
      state: stateOf(shard, leading !== undefined, up, plan),
      slots: formatSlots(shard.slots),
      slot_count: countSlots(shard.slots),
      members: mergeMovesWithinNodes(members.slice(0, shard.members.length), members.slice(shard.members.length)),
      leader: leading?.node ?? null,
      term: leading?.report?.term ?? null,
      keys: leading?.report?.keys ?? null,
      bytes: leading?.report?.bytes ?? null,
      weight: shard.weight,
      // Followers serve reads as well.
      reads_per_s: leading === undefined ? null : sumOf(replicas, 'reads_per_s'),
      writes_per_s: leading === undefined ? null : sumOf(replicas, 'writes_per_s'),
    };
  }
}

/**
 * True if all members of some group have responded, but none leads it or one has no replica. That is how a transfer of
 * leadership looks, and a replica's move that the map does not show yet. Neither should be reported as an outage.
 */
function isInTransition(map: ShardMap, reports: ReadonlyMap<NodeId, NodeReport>): boolean {
  return groupsOf(map).some(([group, entry]) => {
    if (!isFormed(entry) || !entry.members.every(({ node }) => reports.has(node))) return false;
    const replicas = entry.members.map(({ node }) => reports.get(node)!.find((report) => report.group === group));
    return replicas.includes(undefined) || !replicas.some((report) => report?.role === 'leader');
  });
}

type DivergedReplicas = NonNullable<ClusterView['diverged_replicas']>;

const divergedReplicas = (reports: ReadonlyMap<NodeId, NodeReport>): DivergedReplicas =>
  [...reports].flatMap(([node, replicas]) =>
    replicas.flatMap(({ group, diverged: cause }) => (cause ? { group: groupLabel(group), node, cause } : [])),
  );

/** Uses the most advanced controller replica, so that a difference stays visible while there is no leader. */
const newestVerification = (reports: ReadonlyMap<NodeId, NodeReport>): VerificationStatus | undefined =>
  [...reports.values()]
    .flat()
    .filter(({ verification }) => verification !== undefined)
    .sort((a, b) => b.applied - a.applied)[0]?.verification;

/** Returns the report of the controller leader with the highest term. */
function controllerLeader(reports: ReadonlyMap<NodeId, NodeReport>): (ReplicaReport & { node: NodeId }) | undefined {
  return [...reports]
    .flatMap(([node, replicas]) => replicas.map((replica) => ({ ...replica, node })))
    .filter(({ group, role }) => group === CONTROLLER_GROUP && role === 'leader')
    .sort((a, b) => b.term - a.term)[0];
}

function transfersOf(from: NodeId, leader: Replica): SnapshotTransferView[] {
  return leader.members.flatMap(({ id, node: to }) => {
    const progress = leader.snapshotProgress(id);
    if (progress === null) return [];
    const { bytes, totalBytes, etaMs } = progress;
    return { group: groupLabel(leader.group), from, to, bytes, total_bytes: totalBytes, eta_ms: etaMs };
  });
}

function reportOf(
  self: NodeId,
  group: GroupId,
  replica: Replica,
): Omit<ReplicaReport, 'reads_per_s' | 'writes_per_s' | 'balance'> {
  const status = replica.status();
  const totals = group !== CONTROLLER_GROUP && replica.isReadyLeader ? kvMachineOf(replica).servedTotals() : null;
  const transfers = replica.isLeader ? transfersOf(self, replica) : [];
  return {
    group,
    // A failed replica's core keeps its last role, but it leads nothing.
    role: replica.failure !== null ? UNKNOWN : status.role === 'pre_candidate' ? 'candidate' : status.role,
    term: status.term,
    applied: status.applied,
    last: status.lastIndex,
    leader: replica.leaderNode,
    state: replica.failure !== null ? 'damaged' : replica.snapshotIncoming ? 'snapshot' : 'ok',
    keys: totals?.keys ?? null,
    bytes: totals?.bytes ?? null,
    ...(transfers.length > 0 && { transfers }),
  };
}

/** Reports a replica that was found corrupt at startup, like one found corrupt later. */
const unopenedReport = (group: GroupId): ReplicaReport => ({
  group,
  role: UNKNOWN,
  term: 0,
  applied: 0,
  last: 0,
  leader: null,
  state: 'damaged',
  keys: null,
  bytes: null,
  reads_per_s: 0,
  writes_per_s: 0,
  balance: null,
});

/** Failures take precedence over `creating` and `retiring`, except that a new shard may lack a leader. */
function stateOf(shard: ShardEntry, hasLeader: boolean, up: number, plan: PlanShards | null): string {
  if (!isFormed(shard)) return 'creating';
  const running = plan !== null && (plan.status === 'running' || plan.status === 'paused');
  const creating = running && plan.newShards.some(({ id }) => id === shard.id) && shard.slots.length === 0;
  if (!hasLeader) return creating ? 'creating' : 'no_leader';
  if (up < shard.members.length || (shard.rebuilds?.length ?? 0) > 0) return 'degraded';
  if (creating) return 'creating';
  return running && plan.retiring.includes(shard.id) ? 'retiring' : 'ok';
}

type LoadField = 'reads_per_s' | 'writes_per_s';

function sumOf(replicas: readonly { readonly report: ReplicaReport | undefined }[], field: LoadField): number {
  return roundedRate(replicas.reduce((sum, { report }) => sum + (report?.[field] ?? 0), 0));
}

function memberView(node: NodeId, report: ReplicaReport | undefined, last: number | null): MemberView {
  const state = report?.unsupported ? 'unsupported' : (report?.state ?? 'down');
  if (report === undefined || report.role === UNKNOWN) return { node, role: UNKNOWN, applied: null, lag: null, state };
  const lag = last === null ? null : Math.max(0, last - report.applied);
  return { node, role: report.role, applied: report.applied, lag, state };
}
