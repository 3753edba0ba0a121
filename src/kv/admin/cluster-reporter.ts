/**
 * The cluster as it is now, put together from what each node says of its own replicas when it is asked. A node that does
 * not answer in time is shown as what it was last heard of; nothing here waits for it longer than the deadline.
 */

import * as z from 'zod';
import type { GroupId, NodeId, Replica } from '../../raft/index.js';
import {
  CONTROLLER_GROUP,
  countSlots,
  formatSlots,
  type ShardEntry,
  type ShardMap,
  shardName,
} from '../../shardctrl/index.js';
import { balanceSummary } from '../api/admin/balance.js';
import type { BalanceLine, ClusterView } from '../api/index.js';
import type { PlanShards } from '../cluster/controller-methods.js';
import { balanceLine, roundedRate } from '../load/balance-view.js';
import { kvMachineOf } from '../replica/state-access.js';
import { defineMethod, Method } from '../rpc/typed-rpc.js';
import { delay } from '../rpc/waiting.js';
import type { AdminContext } from './admin-context.js';
import { anyDown, missingReplicas } from './missing-replicas.js';
import { nodeView } from './node-view.js';

const replicaSchema = z.object({
  group: z.number(),
  role: z.string(),
  term: z.number(),
  applied: z.number(),
  last: z.number(),
  leader: z.string().nullable(),
  state: z.enum(['ok', 'damaged', 'snapshot']),
  keys: z.number().nullable(),
  bytes: z.number().nullable(),
  /** Requests a second that this replica carries out; nodes of earlier builds do not say. */
  reads_per_s: z.number().default(0),
  writes_per_s: z.number().default(0),
  /** Of the controller's leader. */
  balance: balanceSummary.nullable().default(null),
});
type ReplicaReport = z.infer<typeof replicaSchema>;
const reportSchema: z.ZodType<NodeReport> = z.array(replicaSchema);
type NodeReport = readonly ReplicaReport[];

/** The role of a replica that does not run. */
const UNKNOWN = 'unknown';
/** A report that takes longer is left out; the rest is shown. */
const ASK_MS = 1_000;
/** Left for the way back of an answer. */
const SPARE_MS = 100;
/**
 * Between two rounds of questions, for each node that is asked: so every node is asked a hundred times a second at most, however many
 * clients there are.
 */
const REST_MS = 10;

const nodeReportMethod = defineMethod(Method.NodeReport, z.object({}), reportSchema);

type ShardView = ClusterView['shards'][number];
type MemberView = ShardView['members'][number];

export class ClusterReporter {
  readonly #context: AdminContext;
  #askedMs = Number.NEGATIVE_INFINITY;
  /** Of the next round of questions, which has not begun: whoever asks meanwhile shares it. */
  #next: Promise<ClusterView> | null = null;

  constructor(context: AdminContext) {
    this.#context = context;
    context.rpc.serve(nodeReportMethod, () => this.#own());
  }

  #own(): NodeReport {
    const { host } = this.#context;
    const hosted = host.groups().flatMap((group) => {
      const replica = host.get(group);
      return replica === undefined ? [] : [{ ...reportOf(group, replica), ...this.#loadOf(group, replica) }];
    });
    return [...hosted, ...host.unopenedGroups().map(unopenedReport)];
  }

  #loadOf(group: GroupId, replica: Replica): Pick<ReplicaReport, 'reads_per_s' | 'writes_per_s' | 'balance'> {
    const { maps, meter, balance } = this.#context;
    const standing = group === CONTROLLER_GROUP && replica.isReadyLeader ? balance.lastStatus : null;
    const { reads, writes } = meter.sum(maps.shard(group)?.slots ?? []);
    return {
      reads_per_s: reads,
      writes_per_s: writes,
      balance: standing === null ? null : balanceLine(standing),
    };
  }

  /**
   * All that it says was so after it was asked for. Each client asks as soon as it hears of a new epoch or misses a leader, and during a
   * plan that is twice a second: were all nodes asked for each of them, a thousand clients would leave them no time for anything else.
   */
  report(map: ShardMap, timeoutMs: number): Promise<ClusterView> {
    const restMs = this.#askedMs + REST_MS * map.nodes.length - this.#context.clock.monotonicMs();
    if (restMs <= 0 || timeoutMs < restMs + ASK_MS + SPARE_MS) return this.#ask(map, timeoutMs);
    this.#next ??= this.#askLater(map, restMs);
    return this.#next;
  }

  async #askLater(map: ShardMap, restMs: number): Promise<ClusterView> {
    const { clock, maps } = this.#context;
    await delay(clock, restMs);
    this.#next = null;
    return this.#ask(maps.map ?? map, ASK_MS + SPARE_MS);
  }

  async #ask(map: ShardMap, timeoutMs: number): Promise<ClusterView> {
    const { self, rpc, hello, controller, clock } = this.#context;
    this.#askedMs = clock.monotonicMs();
    const askMs = Math.max(1, Math.min(ASK_MS, timeoutMs - SPARE_MS));
    const reports = new Map<NodeId, NodeReport>();
    const asked = controller.planShards(askMs);
    const missing = anyDown(map, hello, self);
    const wanted = missing ? controller.members(askMs) : null;
    await Promise.all(
      map.nodes.map(async ({ id }) => {
        if (id === self) {
          reports.set(id, this.#own());
          return;
        }
        if (hello.state(id) === 'down') return;
        const called = await rpc.request(id, nodeReportMethod, {}, askMs);
        if (called.kind === 'reply') reports.set(id, called.value);
      }),
    );
    const plan = await asked;
    const shards = map.shards.map((shard) => this.#shard(shard, reports, plan));
    const { balance, ...controllerView } = this.#controller(reports);
    return {
      cluster_id: map.clusterId,
      epoch: map.epoch,
      health: healthOf(map, shards, this.#nodeStates(map), controllerView.leader),
      nodes: map.nodes.map((node) => nodeView(node, map, hello, self)),
      shards,
      controller: controllerView,
      balance,
      missing_replicas: missing ? missingReplicas(map, await wanted, plan, hello, self) : [],
    };
  }

  #nodeStates(map: ShardMap): ReadonlyMap<NodeId, string> {
    const { self, hello, room } = this.#context;
    return new Map(
      map.nodes.map((node) => {
        const { id, state } = nodeView(node, map, hello, self);
        if (hello.relaysTo(id).length > 0) return [id, `out of reach for ${self}, not for others`];
        return [id, state === 'healthy' && room.isNearlyFull(id) ? 'short of disk space' : state];
      }),
    );
  }

  #shard(shard: ShardEntry, reports: ReadonlyMap<NodeId, NodeReport>, plan: PlanShards | null): ShardView {
    const of = (node: NodeId): ReplicaReport | undefined =>
      reports.get(node)?.find((report) => report.group === shard.id);
    const all = [...shard.members, ...shard.joining];
    const said = all.map((member) => ({ node: member.node, report: of(member.node) }));
    const leading = said
      .filter(({ report }) => report?.role === 'leader')
      .sort((a, b) => b.report!.term - a.report!.term)[0];
    const last = leading?.report?.last ?? null;
    const members = said.map(({ node, report }) => memberView(node, report, last));
    const up = members.slice(0, shard.members.length).filter((member) => member.state === 'ok').length;
    return {
      id: shardName(shard.id),
      state: stateOf(shard, leading !== undefined, up, plan),
      slots: formatSlots(shard.slots),
      slot_count: countSlots(shard.slots),
      members,
      leader: leading?.node ?? null,
      term: leading?.report?.term ?? null,
      keys: leading?.report?.keys ?? null,
      bytes: leading?.report?.bytes ?? null,
      weight: shard.weight,
      // Followers serve reads as well.
      reads_per_s: leading === undefined ? null : sumOf(said, 'reads_per_s'),
      writes_per_s: leading === undefined ? null : sumOf(said, 'writes_per_s'),
    };
  }

  #controller(
    reports: ReadonlyMap<NodeId, NodeReport>,
  ): ClusterView['controller'] & { readonly balance: BalanceLine | null } {
    let leader: NodeId | null = null;
    let term: number | null = null;
    let balance: BalanceLine | null = null;
    for (const [node, report] of reports) {
      const own = report.find(({ group, role }) => group === CONTROLLER_GROUP && role === 'leader');
      if (own !== undefined && own.term > (term ?? -1)) [leader, term, balance] = [node, own.term, own.balance];
    }
    return { leader, term, members: this.#context.controllerNodes(), balance };
  }
}

function reportOf(group: GroupId, replica: Replica): Omit<ReplicaReport, 'reads_per_s' | 'writes_per_s' | 'balance'> {
  const status = replica.status();
  const totals = group !== CONTROLLER_GROUP && replica.isReadyLeader ? kvMachineOf(replica).servedTotals() : null;
  return {
    group,
    role: status.role === 'pre_candidate' ? 'candidate' : status.role,
    term: status.term,
    applied: status.applied,
    last: status.lastIndex,
    leader: replica.leaderNode,
    state: replica.damage !== null ? 'damaged' : replica.snapshotIncoming ? 'snapshot' : 'ok',
    keys: totals?.keys ?? null,
    bytes: totals?.bytes ?? null,
  };
}

/** Damage that is found as a node starts is the same to whoever asks as damage that is found later. */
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

/** A shard that a plan makes or retires is told so as long as nothing worse can be said. */
function stateOf(shard: ShardEntry, led: boolean, up: number, plan: PlanShards | null): string {
  const running = plan !== null && (plan.status === 'running' || plan.status === 'paused');
  const made = running && plan.newShards.some(({ id }) => id === shard.id) && shard.slots.length === 0;
  if (!led) return made ? 'creating' : 'no_leader';
  if (up < shard.members.length) return 'degraded';
  if (made) return 'creating';
  return running && plan.retiring.includes(shard.id) ? 'retiring' : 'ok';
}

type LoadField = 'reads_per_s' | 'writes_per_s';

function sumOf(said: readonly { readonly report: ReplicaReport | undefined }[], field: LoadField): number {
  return roundedRate(said.reduce((sum, { report }) => sum + (report?.[field] ?? 0), 0));
}

function memberView(node: NodeId, report: ReplicaReport | undefined, last: number | null): MemberView {
  if (report === undefined || report.role === UNKNOWN) {
    return { node, role: UNKNOWN, applied: null, lag: null, state: report?.state ?? 'down' };
  }
  const lag = last === null ? null : Math.max(0, last - report.applied);
  return { node, role: report.role, applied: report.applied, lag, state: report.state };
}

/** One sentence for a person. */
function healthOf(
  map: ShardMap,
  shards: readonly ShardView[],
  nodes: ReadonlyMap<NodeId, string>,
  controllerLeader: NodeId | null,
): string {
  const away = [...nodes].filter(([, state]) => state !== 'healthy').map(([node, state]) => `${node} is ${state}`);
  const without = shards.filter((shard) => shard.state === 'no_leader').map((shard) => shard.id);
  const degraded = shards.filter((shard) => shard.state === 'degraded').map((shard) => shard.id);
  const small = map.shards.filter((shard) => shard.members.length === 2).map((shard) => shardName(shard.id));
  const parts: string[] = [];
  if (without.length > 0)
    parts.push(`${without.join(', ')} ${without.length === 1 ? 'has' : 'have'} no leader and cannot serve`);
  if (degraded.length > 0)
    parts.push(
      `${degraded.join(', ')} ${degraded.length === 1 ? 'lacks' : 'lack'} a replica but ${degraded.length === 1 ? 'serves' : 'serve'}`,
    );
  if (controllerLeader === null) {
    const served = without.length === 0 ? 'keys are served, ' : '';
    parts.push(`the controller has no leader: ${served}the map cannot change`);
  }
  parts.push(...away);
  if (small.length > 0)
    parts.push(
      `${small.join(', ')} ${small.length === 1 ? 'has' : 'have'} two replicas: no writes as soon as one node is away`,
    );
  if (parts.length === 0) {
    const serving = shards.length === 1 ? 'the only shard serves' : `all ${shards.length} shards serve`;
    return `${serving} on ${nodes.size} healthy nodes`;
  }
  return parts.join('; ');
}
