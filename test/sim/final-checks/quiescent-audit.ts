/** What must hold of a cluster that has come to rest: of its owners, members, logs and rows. */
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

/** As long as nothing of these is written, a shard is at rest. */
const QUIET_MS = 2_000;
/** Leaders have been known for longer, and what was lost on the way is asked again with each heartbeat. */
const READ_LIMIT_MS = 5_000;
/** Until every replica has been compared. */
const VERIFICATIONS_MAX = 5;
/** Shards look for what is due ten times a second. */
const OVERDUE_MS = 10_000;

/** With what its invariants have gathered on the way. */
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

/** Nothing goes wrong and nobody asks for anything any more: what is there now is what has come of it all. */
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
  // Where clocks go wrong nobody can tell when a key was due.
  if (run.clocksAreTrue) await nothingOverdue(run);
  await handOver(run);
  if (!(await quiet(run))) return fail(`a shard that nobody uses does not come to rest`);
  askTheOwners(run);
  for (const view of cluster.replicas()) {
    if (view.replica.damage !== null || !cluster.isSound(cluster.node(view.node))) continue;
    allAnswered(run, view);
    await logIsShort(run, view);
    if (view.group !== 0) await readRows(run, view);
  }
  await rotIsNoticed(run);
  // It reads all that the invariants have just read: in every other seed, so that there is time for more of them.
  if (run.seed % 2 === 0) await verify(run);
}

/** None forgotten: at the end every slot is served, by the shard that the map names. */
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

/** Each group's configuration is what the map says, and nothing is left of a change. */
function membersAgree({ cluster, fail }: Run): void {
  const leaders = cluster.replicas().filter((view) => view.replica.isReadyLeader);
  const controller = leaders.find((view) => view.group === 0)!.replica.machine as ControllerStateMachine;
  for (const [group, { members, joining }] of groupsOf(controller.map()!)) {
    if (joining.length > 0)
      fail(`${joining.map(({ node }) => node)} are to join group ${group}, and nobody sees to it`);
    const { voters, outgoing, learners } = leaders.find((view) => view.group === group)!.replica.conf;
    const found = voters.map(({ node, id }) => `${node} ${id}`).sort();
    const due = members.map(({ node, replica }) => `${node} ${replica}`).sort();
    if (outgoing.length + learners.length > 0 || found.join() !== due.join())
      fail(
        `members of group ${group} are ${found.join(', ')} (and ${outgoing.length} that go, ${learners.length} learners); the map says ${due.join(', ')}`,
      );
  }
}

/** Shards at rest write nothing: once what had a time to live has gone, their logs grow no more. */
function quiet({ cluster, scheduler, until }: Run): Promise<boolean> {
  // What is remembered of writes goes some minutes after them, and that is written, too.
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

/** What a node has heard of slots before its map said so must not outlive what it was about. */
function askTheOwners({ cluster, fail }: Run): void {
  const nodes = cluster.nodes.filter((node) => cluster.isSound(node) && node.node !== null);
  const newest = newestMap(nodes);
  for (const { id, node } of nodes) {
    for (const shard of newest?.shards ?? []) {
      for (const [first, last] of shard.slots) {
        for (let slot = first; slot <= last; slot++) {
          const asked = node!.maps.ownerOf(slot);
          if (asked !== shard.id) return fail(`${id} asks s${asked} for slot ${slot}, which s${shard.id} owns`);
        }
      }
    }
  }
}

/** Whoever has asked while things went wrong has long been told something. */
function allAnswered({ scheduler, fail, queues }: AuditedRun, { node, group, replica }: ReplicaView): void {
  const askedMs = queues.oldestReadMs(replica);
  const waitsMs = askedMs === null ? 0 : scheduler.nowMs - askedMs;
  if (waitsMs > READ_LIMIT_MS) fail(`a read of ${nameOf(group)} has waited at ${node} for ${waitsMs.toFixed(0)} ms`);
}

/** What the rows have is forgotten by the log, but for the limit and the last entry. Pages of long ago may arrive even now, and be refused. */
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
    fail(`${node} keeps ${sizes()} bytes of the log of ${nameOf(group)}, and ${snapshotLogBytes} are the limit`);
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
  // Something had a longer time to live: the rows are of before it went.
  if (replica.applied !== applied) return readRows(run, view);
  const machine = replica.machine as KvStateMachine;
  const wrong = faultAtRest(rows!, machine, (slot) => verdicts.placeOf(group, slot));
  if (wrong !== null) fail(`rows at rest: s${group} on ${node}: ${wrong}`);
}

/** A log that is busy has a tail that may be torn: there has to be a moment in which it has none. */
async function rotIsNoticed({ cluster, random, until, fail }: Run): Promise<void> {
  const node = random.fork('node that rots').pick(cluster.nodes.filter((one) => cluster.isSound(one)));
  const fault = (): string | null => unnoticedRot(node.logFiles(), random.fork('rot'));
  if (fault() !== null && !(await until(() => fault() === null, QUIET_MS))) fail(`${node.id}: ${fault()}`);
}

/** What has had its time goes from the disk, whoever asks for it. Before any hand-over: a new leader looks at all rows anew. */
async function nothingOverdue({ cluster, scheduler, until, fail }: Run): Promise<void> {
  const byMs = Math.floor(SIM_EPOCH_MS + scheduler.nowMs - OVERDUE_MS);
  const kept = (): string[] =>
    cluster.replicas().flatMap(({ node, group, replica }) => {
      const key =
        group !== 0 && cluster.isSound(cluster.node(node)) ? overdueKey(replica.engine as SimEngine, byMs) : null;
      return key === null ? [] : [`s${group} on ${node} keeps ${key}`];
    });
  if (kept().length > 0 && !(await until(() => kept().length === 0, OVERDUE_MS)))
    fail(`long after its time ${kept().join(', ')}`);
}

/** The product's own word on it. */
async function verify(run: Run): Promise<void> {
  const { cluster, until, fail } = run;
  const leader = leaderOf(cluster.replicas(), 0)!;
  const id = planToVerify(run, leader.replica.machine as ControllerStateMachine);
  const node = cluster.node(leader.node);
  for (let attempt = 1; ; attempt++) {
    const verification = new FinalVerification({ node, plan: id, nodes: cluster.nodes });
    verification.begin();
    if (!(await until(() => verification.over, CALM_LIMIT_MS))) return fail('the final verification goes on');
    if (attempt < VERIFICATIONS_MAX && verification.toBeRepeated) continue;
    const wrong = verification.verdict();
    if (wrong !== null) fail(wrong);
    return;
  }
}

/** Mostly not the latest: what it has moved may have come back since (F60). */
function planToVerify({ random }: Run, machine: ControllerStateMachine): string | null {
  const last = Number(machine.latestPlan()?.id.slice(1) ?? 0);
  const ids = Array.from({ length: last }, (_, i) => `p${i + 1}`);
  const kept = ids.filter((id) => machine.plan(id)?.forgotten === false);
  return kept.length === 0 ? null : random.fork('plan to verify').pick(kept);
}
