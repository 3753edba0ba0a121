/** Audits slot ownership, membership, logs and rows once the cluster is quiescent. */
import { IDEMPOTENCY_TTL_MS, type KvStateMachine } from '../../../src/kv/store/index.js';
import type { EngineRow } from '../../../src/raft/index.js';
import { type ControllerStateMachine, groupsOf } from '../../../src/shardctrl/index.js';
import { SIM_EPOCH_MS } from '../../support/clock.js';
import type { SimEngine } from '../../support/sim-engine-handle.js';
import { newestMap } from '../cluster/newest-map.js';
import { CALM_LIMIT_MS, type Run } from '../cluster/run-context.js';
import type { OldMaps } from '../invariants/controller/immutable-maps.js';
import { unnoticedRot } from '../invariants/durability/corruption-detected.js';
import { overdueKey } from '../invariants/expiry/expired-keys.js';
import type { RefusedForGood } from '../invariants/idempotency/rejection-is-final.js';
import { leaderOf, nameOf, type ReplicaView } from '../invariants/invariant.js';
import type { Verdicts } from '../invariants/migration/command-checker.js';
import { faultAtRest } from '../invariants/migration/row-consistency.js';
import type { BoundedQueues } from '../invariants/replication/bounded-queues.js';
import type { CommittedLog } from '../invariants/replication/committed-log.js';
import { FinalVerification } from './final-verification.js';
import { handOver } from './leader-transfer.js';

/** A shard is quiescent once its log has not grown for this long. */
const QUIET_MS = 2_000;
/** No read should wait this long: leaders are stable, and lost read rounds are retried with each heartbeat. */
const READ_LIMIT_MS = 5_000;
/** Attempts allowed for a verification to reach every replica. */
const VERIFICATIONS_MAX = 5;
/** Generous, since shards scan for expired keys ten times a second. */
const OVERDUE_MS = 10_000;

/** A run together with the data that its invariants have collected. */
export interface AuditedRun extends Run {
  readonly seed: number;
  readonly committed: CommittedLog;
  readonly refused: RefusedForGood;
  readonly oldMaps: OldMaps;
  readonly queues: BoundedQueues;
  readonly verdicts: Verdicts;
  readonly snapshotLogBytes: number;
  readonly clocksAreTrue: boolean;
}

/** Runs all audits. Faults and the workload must have stopped. */
export async function auditAtRest(run: AuditedRun): Promise<void> {
  const { cluster, fail, oldMaps } = run;
  const refused = run.refused.fault((group, at) => run.committed.termAt(group, at));
  if (refused !== null) fail(refused);
  allOwned(run);
  membersAgree(run);
  for (const { node, group, replica } of cluster.replicas()) {
    if (group !== 0 || replica.damage !== null || !cluster.isSound(cluster.node(node))) continue;
    const wrong = oldMaps.recall(replica.machine as ControllerStateMachine);
    if (wrong !== null) fail(`${wrong} (${node})`);
  }
  // With clock faults, a key's true expiry time is unknown.
  if (run.clocksAreTrue) await nothingOverdue(run);
  await handOver(run);
  if (!(await quiet(run))) return fail('an idle shard keeps writing to its log');
  askTheOwners(run);
  for (const view of cluster.replicas()) {
    if (view.replica.damage !== null || !cluster.isSound(cluster.node(view.node))) continue;
    allAnswered(run, view);
    await logIsShort(run, view);
    if (view.group !== 0) await readRows(run, view);
  }
  await rotIsNoticed(run);
  // Verification rereads the same rows, so only every other seed pays for it.
  if (run.seed % 2 === 0) await verify(run);
}

/** Every shard serves exactly the slots that the map assigns to it. */
function allOwned({ cluster, fail }: Run): void {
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
function membersAgree({ cluster, fail }: Run): void {
  const leaders = cluster.replicas().filter((view) => view.replica.isReadyLeader);
  const controller = leaders.find((view) => view.group === 0)!.replica.machine as ControllerStateMachine;
  for (const [group, { members, joining }] of groupsOf(controller.map()!)) {
    if (joining.length > 0)
      fail(`${joining.map(({ node }) => node)} still joining group ${group} with no change in progress`);
    const { voters, outgoing, learners } = leaders.find((view) => view.group === group)!.replica.conf;
    const found = voters.map(({ node, id }) => `${node} ${id}`).sort();
    const due = members.map(({ node, replica }) => `${node} ${replica}`).sort();
    if (outgoing.length + learners.length > 0 || found.join() !== due.join())
      fail(`group ${group} has voters ${found} (${outgoing.length} outgoing, ${learners.length} learners), not ${due}`);
  }
}

/** Waits until no shard log grows. An idle shard writes nothing once its keys with a TTL have expired. */
function quiet({ cluster, scheduler, until }: Run): Promise<boolean> {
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
  }, CALM_LIMIT_MS + expiringMs);
}

/** Every node routes every slot to its owner, so no outdated ownership hint remains. */
function askTheOwners({ cluster, fail }: Run): void {
  const nodes = cluster.nodes.filter((node) => cluster.isSound(node) && node.node !== null);
  const newest = newestMap(nodes);
  for (const { id, node } of nodes) {
    for (const shard of newest?.shards ?? []) {
      for (const [first, last] of shard.slots) {
        for (let slot = first; slot <= last; slot++) {
          const asked = node!.maps.ownerOf(slot);
          if (asked !== shard.id) return fail(`${id} routes slot ${slot} to s${asked}, but s${shard.id} owns it`);
        }
      }
    }
  }
}

/** No read from the fault phase is still waiting. */
function allAnswered({ scheduler, fail, queues }: AuditedRun, { node, group, replica }: ReplicaView): void {
  const askedMs = queues.oldestReadMs(replica);
  const waitsMs = askedMs === null ? 0 : scheduler.nowMs - askedMs;
  if (waitsMs > READ_LIMIT_MS) fail(`a read of ${nameOf(group)} has waited at ${node} for ${waitsMs.toFixed(0)} ms`);
}

/** The log is compacted to about its limit. Polls, because replayed pages may still arrive and be rejected. */
async function logIsShort(
  { until, fail, snapshotLogBytes }: AuditedRun,
  { node, group, replica }: ReplicaView,
): Promise<void> {
  const sizes = (): number[] =>
    replica.entriesFrom(replica.status().firstIndex, Number.POSITIVE_INFINITY).map(({ data }) => data.length);
  const isShort = (): boolean => {
    const kept = sizes();
    return kept.reduce((sum, size) => sum + size, 0) <= 2 * snapshotLogBytes + Math.max(...kept, 0);
  };
  if (!(await until(isShort, CALM_LIMIT_MS)))
    fail(`${node} keeps entries of ${sizes()} bytes for ${nameOf(group)}; the limit is ${snapshotLogBytes}`);
}

async function readRows(run: AuditedRun, view: ReplicaView): Promise<void> {
  const { until, fail, verdicts } = run;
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
  if (!(await until(() => rows !== null, CALM_LIMIT_MS))) return;
  // A key expired during the read, so the rows are out of date.
  if (replica.applied !== applied) return readRows(run, view);
  const machine = replica.machine as KvStateMachine;
  const wrong = faultAtRest(rows!, machine, (slot) => verdicts.placeOf(group, slot));
  if (wrong !== null) fail(`row consistency: s${group} on ${node}: ${wrong}`);
}

/** Log corruption is detected. Polls, because an unsynced tail may legitimately be treated as torn. */
async function rotIsNoticed({ cluster, random, until, fail }: Run): Promise<void> {
  const node = random.fork('node that rots').pick(cluster.nodes.filter((one) => cluster.isSound(one)));
  const fault = (): string | null => unnoticedRot(node.logFiles(), random.fork('rot'));
  if (fault() !== null && !(await until(() => fault() === null, QUIET_MS))) fail(`${node.id}: ${fault()}`);
}

/** Expired keys are deleted without being read. Must run before leadership transfers, since a new leader rescans. */
async function nothingOverdue({ cluster, scheduler, until, fail }: Run): Promise<void> {
  const byMs = Math.floor(SIM_EPOCH_MS + scheduler.nowMs - OVERDUE_MS);
  const kept = (): string[] =>
    cluster.replicas().flatMap(({ node, group, replica }) => {
      const key =
        group !== 0 && cluster.isSound(cluster.node(node)) ? overdueKey(replica.engine as SimEngine, byMs) : null;
      return key === null ? [] : [`s${group} on ${node} keeps ${key}`];
    });
  if (kept().length > 0 && !(await until(() => kept().length === 0, OVERDUE_MS)))
    fail(`expired keys were not deleted: ${kept().join(', ')}`);
}

/** Runs the product's own verification. */
async function verify(run: Run): Promise<void> {
  const { cluster, until, fail } = run;
  const leader = leaderOf(cluster.replicas(), 0)!;
  const id = planToVerify(run, leader.replica.machine as ControllerStateMachine);
  const node = cluster.node(leader.node);
  for (let attempt = 1; ; attempt++) {
    const verification = new FinalVerification({ node, plan: id, nodes: cluster.nodes });
    verification.begin();
    if (!(await until(() => verification.over, CALM_LIMIT_MS))) return fail('final verification timed out');
    if (attempt < VERIFICATIONS_MAX && verification.toBeRepeated) continue;
    const wrong = verification.verdict();
    if (wrong !== null) fail(wrong);
    return;
  }
}

/** Picks any retained plan. Older ones are interesting because their slots may have moved back since. */
function planToVerify({ random }: Run, machine: ControllerStateMachine): string | null {
  const last = Number(machine.latestPlan()?.id.slice(1) ?? 0);
  const ids = Array.from({ length: last }, (_, i) => `p${i + 1}`);
  const kept = ids.filter((id) => machine.plan(id)?.forgotten === false);
  return kept.length === 0 ? null : random.fork('plan to verify').pick(kept);
}
