/** Audits slot ownership, membership, logs and rows once the cluster is quiescent. */
import { IDEMPOTENCY_TTL_MS, type KvStateMachine } from '../../../src/kv/storage/store/index.ts';
import type { EngineRow } from '../../../src/raft/index.ts';
import { type ControllerStateMachine, groupsOf } from '../../../src/shardctrl/index.ts';
import type { SimEngine } from '../../support/engine/sim-engine-handle.ts';
import { newestMap } from '../cluster/newest-map.ts';
import { RECOVERY_TIMEOUT_MS, type RunContext } from '../cluster/run-context.ts';
import type { ImmutableMaps } from '../invariants/controller/immutable-maps.ts';
import { checkCorruptionDetected, checkLostEndDetected } from '../invariants/durability/corruption-detected.ts';
import { overdueKey } from '../invariants/expiry/expired-keys.ts';
import type { RejectionIsFinal } from '../invariants/idempotency/rejection-is-final.ts';
import { groupName, leaderOf, type ReplicaView } from '../invariants/invariant.ts';
import type { CommandChecker } from '../invariants/migration/command-checker.ts';
import { checkRows } from '../invariants/migration/row-consistency.ts';
import type { BoundedQueues } from '../invariants/replication/bounded-queues.ts';
import type { CommittedLog } from '../invariants/replication/committed-log.ts';
import { FinalVerification } from './final-verification.ts';
import { checkLeaderTransfer } from './leader-transfer.ts';

/** A shard is quiescent once its log has not grown for this long. */
const QUIET_MS = 2_000;
/** No read should wait this long: leaders are stable, and lost read rounds are retried with each heartbeat. */
const READ_LIMIT_MS = 5_000;
/** Attempts allowed for a verification to reach every replica. */
const MAX_VERIFICATIONS = 5;
/** Generous, since shards scan for expired keys ten times a second. */
const OVERDUE_MS = 10_000;

/** A run together with the data that its invariants have collected. */
export interface AuditContext extends RunContext {
  readonly seed: number;
  readonly committed: CommittedLog;
  readonly rejections: RejectionIsFinal;
  readonly immutableMaps: ImmutableMaps;
  readonly queues: BoundedQueues;
  readonly commandChecker: CommandChecker;
  readonly snapshotLogBytes: number;
}

/** Runs all audits. Faults and the workload must have stopped. */
export async function auditQuiescent(run: AuditContext): Promise<void> {
  const { cluster, fail, immutableMaps } = run;
  const rejections = run.rejections.finalCheck((group, at) => run.committed.termAt(group, at));
  if (rejections !== null) fail(rejections);
  checkOwnership(run);
  checkMembership(run);
  for (const { node, group, replica } of cluster.replicas()) {
    if (group !== 0 || replica.failure !== null || !cluster.mustServe(cluster.node(node))) continue;
    const violation = immutableMaps.checkHistory(replica.machine as ControllerStateMachine);
    if (violation !== null) fail(`${violation} (${node})`);
  }
  // With clock faults, a key's true expiry time is unknown.
  await checkExpiredDeleted(run);
  await checkLeaderTransfer(run);
  if (!(await untilQuiescent(run))) return fail('an idle shard keeps writing to its log');
  checkRouting(run);
  for (const view of cluster.replicas()) {
    if (view.replica.failure !== null || !cluster.mustServe(cluster.node(view.node))) continue;
    checkNoWaitingReads(run, view);
    await checkLogCompacted(run, view);
    if (view.group !== 0) await checkReplicaRows(run, view);
  }
  await checkLogCorruption(run);
  // Verification rereads the same rows, so only every other seed pays for it.
  if (run.seed % 2 === 0) await verify(run);
}

/** Every shard serves exactly the slots that the map assigns to it. */
function checkOwnership({ cluster, fail }: RunContext): void {
  const leaders = cluster.replicas().filter((view) => view.replica.isReadyLeader);
  const controller = leaders.find((view) => view.group === 0)!.replica.machine as ControllerStateMachine;
  for (const shard of controller.map()?.shards ?? []) {
    const leader = leaders.find((view) => view.group === shard.id);
    const served = (leader?.replica.machine as KvStateMachine | undefined)?.servedSlots() ?? [];
    if (JSON.stringify(served) !== JSON.stringify(shard.slots)) {
      fail(`s${shard.id} serves ${JSON.stringify(served)}, the map says ${JSON.stringify(shard.slots)}`);
    }
  }
}

/** Every group's Raft configuration matches the map, with no change in progress. */
function checkMembership({ cluster, fail }: RunContext): void {
  const leaders = cluster.replicas().filter((view) => view.replica.isReadyLeader);
  const controller = leaders.find((view) => view.group === 0)!.replica.machine as ControllerStateMachine;
  for (const [group, { members, joining }] of groupsOf(controller.map()!)) {
    if (joining.length > 0)
      fail(`${joining.map(({ node }) => node)} still joining group ${group} with no change in progress`);
    const { voters, outgoing, learners } = leaders.find((view) => view.group === group)!.replica.conf;
    const found = voters.map(({ node, id }) => `${node} ${id}`).sort();
    const expected = members.map(({ node, replica }) => `${node} ${replica}`).sort();
    if (outgoing.length + learners.length > 0 || found.join() !== expected.join())
      fail(
        `group ${group} has voters ${found} (${outgoing.length} outgoing, ` +
          `${learners.length} learners), not ${expected}`,
      );
  }
}

/** Waits until no shard log grows. An idle shard writes nothing once its keys with a TTL have expired. */
function untilQuiescent({ cluster, scheduler, until }: RunContext): Promise<boolean> {
  // In a long run, expiring idempotency records also cause writes.
  const expiringMs = scheduler.nowMs > IDEMPOTENCY_TTL_MS ? IDEMPOTENCY_TTL_MS : 0;
  let ends = '';
  let sinceMs = scheduler.nowMs;
  return until(() => {
    const now = cluster
      .replicas()
      .flatMap(({ group, replica }) =>
        group !== 0 && replica.isReadyLeader ? [`s${group} ${replica.term}:${replica.lastIndex}`] : [],
      );
    if (now.join() !== ends) sinceMs = scheduler.nowMs;
    ends = now.join();
    return scheduler.nowMs - sinceMs > QUIET_MS;
  }, RECOVERY_TIMEOUT_MS + expiringMs);
}

/** Every node routes every slot to its owner, so no outdated ownership hint remains. */
function checkRouting({ cluster, fail }: RunContext): void {
  const nodes = cluster.nodes.filter((node) => cluster.mustServe(node) && node.node !== null);
  const newest = newestMap(nodes);
  for (const { id, node } of nodes) {
    for (const shard of newest?.shards ?? []) {
      for (const [first, last] of shard.slots) {
        for (let slot = first; slot <= last; slot++) {
          const routedTo = node!.maps.ownerOf(slot);
          if (routedTo !== shard.id) return fail(`${id} routes slot ${slot} to s${routedTo}, but s${shard.id} owns it`);
        }
      }
    }
  }
}

/** No read from the fault phase is still waiting. */
function checkNoWaitingReads({ scheduler, fail, queues }: AuditContext, { node, group, replica }: ReplicaView): void {
  const startMs = queues.oldestReadMs(replica);
  const waitsMs = startMs === null ? 0 : scheduler.nowMs - startMs;
  if (waitsMs > READ_LIMIT_MS) fail(`a read of ${groupName(group)} has waited at ${node} for ${waitsMs.toFixed(0)} ms`);
}

/** The log is compacted to about its limit. Polls, because replayed pages may still arrive and be rejected. */
async function checkLogCompacted(
  { until, fail, snapshotLogBytes }: AuditContext,
  { node, group, replica }: ReplicaView,
): Promise<void> {
  const sizes = (): number[] =>
    replica.entriesFrom(replica.status().firstIndex, Number.POSITIVE_INFINITY).map(({ data }) => data.length);
  const isShort = (): boolean => {
    const kept = sizes();
    return kept.reduce((sum, size) => sum + size, 0) <= 2 * snapshotLogBytes + Math.max(...kept, 0);
  };
  if (!(await until(isShort, RECOVERY_TIMEOUT_MS)))
    fail(`${node} keeps entries of ${sizes()} bytes for ${groupName(group)}; the limit is ${snapshotLogBytes}`);
  if (!(await until(() => replica.retainedBytes === 0, RECOVERY_TIMEOUT_MS)))
    fail(`${node} still retains ${replica.retainedBytes} bytes of ${groupName(group)} for its followers`);
}

async function checkReplicaRows(run: AuditContext, view: ReplicaView): Promise<void> {
  const { until, fail, commandChecker } = run;
  const { node, group, replica } = view;
  const { applied } = replica;
  let rows: readonly EngineRow[] | null = null;
  const all = { gte: Buffer.from([1]), lt: Buffer.from([0xff]), limit: Number.MAX_SAFE_INTEGER };
  const read = replica.settled().then(() => replica.engine.range(all));
  read.then(
    (found) => {
      rows = found;
    },
    (error: Error) => fail(`the rows of s${group} on ${node} cannot be read: ${error.stack}`),
  );
  if (!(await until(() => rows !== null, RECOVERY_TIMEOUT_MS))) return;
  // A key expired during the read, so the rows are out of date.
  if (replica.applied !== applied) return checkReplicaRows(run, view);
  const machine = replica.machine as KvStateMachine;
  const violation = checkRows(rows!, machine, (slot) => commandChecker.statusOf(group, slot));
  if (violation !== null) fail(`row consistency: s${group} on ${node}: ${violation}`);
}

/** Log corruption is detected. Polls, because an unsynced tail may legitimately be treated as torn. */
async function checkLogCorruption({ cluster, random, until, fail }: RunContext): Promise<void> {
  const node = random.fork('node that rots').pick(cluster.nodes.filter((one) => cluster.mustServe(one)));
  const fault = (): string | null =>
    checkCorruptionDetected(node.logFiles(), random.fork('rot')) ??
    checkLostEndDetected(node.disk.syncedCopy(), random.fork('lost end'));
  if (fault() !== null && !(await until(() => fault() === null, QUIET_MS))) fail(`${node.id}: ${fault()}`);
}

/** Expired keys are deleted without being read. Must run before leadership transfers, since a new leader rescans. */
async function checkExpiredDeleted({ cluster, until, fail }: RunContext): Promise<void> {
  const timesMs = cluster.nodes.flatMap((one) => (cluster.mustServe(one) && one.node?.clusterClock.nowMs()) || []);
  const byMs = Math.min(...timesMs) - OVERDUE_MS;
  const kept = (): string[] =>
    cluster.replicas().flatMap(({ node, group, replica }) => {
      const key =
        group !== 0 && cluster.mustServe(cluster.node(node)) ? overdueKey(replica.engine as SimEngine, byMs) : null;
      return key === null ? [] : [`s${group} on ${node} keeps ${key}`];
    });
  if (kept().length > 0 && !(await until(() => kept().length === 0, OVERDUE_MS)))
    fail(`expired keys were not deleted: ${kept().join(', ')}`);
}

/** Runs the product's own verification. */
async function verify(run: RunContext): Promise<void> {
  const { cluster, until, fail } = run;
  const leader = leaderOf(cluster.replicas(), 0)!;
  const id = planToVerify(run, leader.replica.machine as ControllerStateMachine);
  const node = cluster.node(leader.node);
  for (let attempt = 1; ; attempt++) {
    const verification = new FinalVerification({ node, plan: id, nodes: cluster.nodes });
    verification.begin();
    if (!(await until(() => verification.finished, RECOVERY_TIMEOUT_MS))) return fail('final verification timed out');
    if (attempt < MAX_VERIFICATIONS && verification.needsRetry) continue;
    const violation = verification.violation();
    if (violation !== null) fail(violation);
    return;
  }
}

/** Picks any retained plan. Older ones are interesting because their slots may have moved back since. */
function planToVerify({ random }: RunContext, machine: ControllerStateMachine): string | null {
  const last = Number(machine.latestPlan()?.id.slice(1) ?? 0);
  const ids = Array.from({ length: last }, (_, i) => `p${i + 1}`);
  const kept = ids.filter((id) => machine.plan(id)?.pruned === false);
  return kept.length === 0 ? null : random.fork('plan to verify').pick(kept);
}
