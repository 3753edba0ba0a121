/**
 * Asks the controller, from any node: proposals go to its leader, questions to any member that can make sure its answer
 * is up to date. Nodes that host no member learn maps this way.
 */
import * as z from 'zod';
import type { Clock, NodeId, Replica, ReplicaHost } from '../../raft/index.js';
import {
  type AuditedReceipt,
  type ClusterSettings,
  CONTROLLER_GROUP,
  type ControllerCommand,
  type ControllerProposalOutcome,
  type ControllerResult,
  type ControllerStateMachine,
  decodeControllerCommand,
  encodeControllerCommand,
  isNormalized,
  type MemberChange,
  type PlanState,
  type PlanThroughput,
  type ShardMap,
  type SlotRanges,
  type StoredReceipt,
  WEIGHT_DEFAULT,
  withSettingsDefaults,
} from '../../shardctrl/index.js';
import type { PlanReport } from '../admin/plan-view.js';
import { Method, type Rpc } from '../rpc/rpc.js';
import { callJson, pack, unpack } from '../rpc/typed-rpc.js';
import { delay, propose, readBarrier, withTimeout } from '../rpc/waiting.js';
import { auditOf, type PlanAudit } from '../verify/controller-audit.js';
import type { LeaderCache } from './leader-cache.js';
import type { ProposalClock } from './proposal-clock.js';

export const CONTROLLER = CONTROLLER_GROUP;
const PAUSE_MS = 50;
const ATTEMPT_MS = 2_000;

export type ControllerOutcome =
  /** `report`: of the plan that was started or steered. */
  | { readonly kind: 'result'; readonly result: ControllerResult; readonly report: PlanReport | null }
  /** Certainly not carried out. */
  | { readonly kind: 'unavailable' }
  /** May or may not have been. */
  | { readonly kind: 'unknown' };

export interface MapResponse {
  readonly map: ShardMap;
  readonly retired: readonly number[];
}

export interface MembersResponse {
  readonly map: ShardMap;
  readonly changes: readonly MemberChange[];
  readonly settings: ClusterSettings;
}

/** Of a plan: which shards it makes and retires, as long as it runs. */
export type PlanShards = Pick<PlanState, 'status' | 'newShards' | 'retiring'>;

export interface ReceiptsResponse {
  readonly plan: PlanState | null;
  readonly receipts: readonly StoredReceipt[];
}

const whole = z.int().min(0);
const members = z.array(z.object({ node: z.string(), replica: whole }));
const groupMembers = {
  members,
  joining: members,
  replicas: whole,
  asFounded: z.boolean(),
  pinned: z.boolean(),
  avoids: z.array(z.string()).default([]),
};

/** Whoever routes by a map must be able to rely on its shape. */
const mapAnswerSchema: z.ZodType<MapResponse> = z.object({
  map: z.object({
    clusterId: z.string(),
    epoch: whole,
    shards: z.array(
      z.object({
        id: whole,
        slots: z.custom<SlotRanges>(
          (slots) => Array.isArray(slots) && slots.every((range) => Array.isArray(range)) && isNormalized(slots),
        ),
        ...groupMembers,
        weight: z.number().default(WEIGHT_DEFAULT),
      }),
    ),
    controller: z.object(groupMembers),
    draining: z.array(z.string()),
    gone: z.array(z.string()),
    nodes: z.array(
      z.object({
        id: z.string(),
        http: z.string(),
        peer: z.string(),
        labels: z.record(z.string(), z.string()),
        incarnation: z.string(),
      }),
    ),
  }),
  retired: z.array(whole),
});

const requestSchema = z.discriminatedUnion('op', [
  z.object({ op: z.literal('propose'), command: z.unknown() }),
  z.object({ op: z.literal('map'), epoch: z.number().nullable() }),
  /** `brief`: only its shards. Nodes of earlier builds tell all of it. */
  z.object({ op: z.literal('plan'), id: z.string().nullable(), brief: z.boolean().default(false) }),
  z.object({ op: z.literal('receipts'), id: z.string(), after: whole, limit: whole }),
  z.object({ op: z.literal('members') }),
  z.object({ op: z.literal('pace') }),
  z.object({ op: z.literal('audit'), plan: z.string() }),
  z.object({ op: z.literal('audited_receipts'), plan: z.string(), first: whole, limit: whole }),
]);
type Request = z.infer<typeof requestSchema>;

const answerSchema = z.union([
  z.object({ ok: z.literal(true), value: z.unknown() }),
  z.object({ ok: z.literal(false), leader: z.string().nullable(), unknown: z.boolean() }),
]);
type Answer = z.infer<typeof answerSchema>;

export interface ControllerClientOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly host: ReplicaHost;
  readonly rpc: Rpc;
  readonly leaders: LeaderCache;
  readonly members: () => readonly NodeId[];
  readonly stamp: ProposalClock;
  readonly failed: (error: unknown) => void;
}

export class ControllerClient {
  readonly #options: ControllerClientOptions;

  constructor(options: ControllerClientOptions) {
    this.#options = options;
    options.rpc.handle(Method.Controller, (_from, body, reply) => {
      const parsed = requestSchema.safeParse(unpack(body));
      if (!parsed.success) return;
      this.#here(parsed.data).then((answer) => reply(packed(answer)), options.failed);
    });
  }

  async propose(command: ControllerCommand, timeoutMs: number): Promise<ControllerOutcome> {
    const answer = await this.#ask({ op: 'propose', command }, timeoutMs);
    if (answer === null) return { kind: 'unavailable' };
    if (!answer.ok) return { kind: 'unknown' };
    return { kind: 'result', ...(answer.value as { result: ControllerResult; report: PlanReport | null }) };
  }

  /** `epoch` null: the newest. Null: no answer in time, or no such epoch (`missing`). */
  async map(epoch: number | null, timeoutMs: number): Promise<MapResponse | 'missing' | null> {
    const answer = await this.#ask({ op: 'map', epoch }, timeoutMs);
    if (answer === null || !answer.ok) return null;
    if (answer.value === null) return 'missing';
    const parsed = mapAnswerSchema.safeParse(answer.value);
    return parsed.success ? parsed.data : null;
  }

  /** The newest map with the changes of members that are under way, and what is set; null: no answer in time. */
  async members(timeoutMs: number): Promise<MembersResponse | null> {
    const answer = await this.#ask({ op: 'members' }, timeoutMs);
    if (answer === null || !answer.ok || answer.value === null) return null;
    const { map, changes, settings } = answer.value as Partial<MembersResponse> & Omit<MembersResponse, 'settings'>;
    return { map, changes, settings: withSettingsDefaults(settings) };
  }

  async plan(id: string | null, timeoutMs: number): Promise<PlanReport | null> {
    const answer = await this.#ask({ op: 'plan', id, brief: false }, timeoutMs);
    return answer === null || !answer.ok ? null : (answer.value as PlanReport);
  }

  /** Of the plan that runs; null: none does, or no answer in time. For those who ask often: neither moves nor history. */
  async planShards(timeoutMs: number): Promise<PlanShards | null> {
    const answer = await this.#ask({ op: 'plan', id: null, brief: true }, timeoutMs);
    return answer === null || !answer.ok ? null : (answer.value as { readonly plan: PlanShards | null }).plan;
  }

  /** Of a plan, those that follow the first `after`; `plan` null: there is none of that id. Null: no answer in time. */
  async receipts(id: string, after: number, limit: number, timeoutMs: number): Promise<ReceiptsResponse | null> {
    const answer = await this.#ask({ op: 'receipts', id, after, limit }, timeoutMs);
    return answer === null || !answer.ok ? null : (answer.value as ReceiptsResponse);
  }

  /** How fast the newest plan went; null: none has moved anything yet, or nobody says so in time. */
  async pace(timeoutMs: number): Promise<PlanThroughput | null> {
    const answer = await this.#ask({ op: 'pace' }, timeoutMs);
    return answer === null || !answer.ok ? null : (answer.value as PlanThroughput | null);
  }

  /** For the verification of a plan; null: no answer in time. */
  async audit(plan: string, timeoutMs: number): Promise<PlanAudit | null> {
    const answer = await this.#ask({ op: 'audit', plan }, timeoutMs);
    return answer === null || !answer.ok ? null : (answer.value as PlanAudit);
  }

  /** For the verification of a plan: its receipts from number `first` on (from 1); null: no answer in time. */
  async auditedReceipts(
    plan: string,
    first: number,
    limit: number,
    timeoutMs: number,
  ): Promise<readonly AuditedReceipt[] | null> {
    const answer = await this.#ask({ op: 'audited_receipts', plan, first, limit }, timeoutMs);
    return answer === null || !answer.ok ? null : (answer.value as readonly AuditedReceipt[]);
  }

  /** null: certainly not carried out. `ok: false`: unknown. */
  async #ask(request: Request, timeoutMs: number): Promise<Answer | null> {
    const { clock, leaders, members, rpc, self } = this.#options;
    const deadline = clock.monotonicMs() + timeoutMs;
    for (let attempt = 1; ; attempt++) {
      // A proposal is made once and waited for; a question is asked elsewhere after a while.
      const patienceMs = request.op === 'propose' ? timeoutMs : ATTEMPT_MS;
      const leftMs = Math.max(1, Math.min(patienceMs, deadline - clock.monotonicMs()));
      const to = leaders.candidate(CONTROLLER, members(), attempt);
      let answer: Answer | null = null;
      if (to === self) {
        answer = await withTimeout(clock, this.#here(request), leftMs, LOST);
      } else if (to !== null) {
        const called = await callJson(rpc, to, Method.Controller, request, answerSchema, leftMs);
        answer = called.kind === 'answer' ? called.value : called.kind === 'lost' ? LOST : null;
        if (answer?.ok !== true) leaders.invalidate(CONTROLLER, to);
      }
      if (answer?.ok === true) return answer;
      if (request.op === 'propose' && answer?.unknown === true) return answer;
      if (answer?.leader != null) leaders.hint(CONTROLLER, answer.leader);
      if (clock.monotonicMs() + PAUSE_MS >= deadline) return null;
      await delay(clock, PAUSE_MS);
    }
  }

  async #here(request: Request): Promise<Answer> {
    const { host, clock, stamp } = this.#options;
    const replica = host.get(CONTROLLER);
    if (replica === undefined || replica.damage !== null) return { ok: false, leader: null, unknown: false };
    const elsewhere: Answer = { ok: false, leader: replica.leaderNode, unknown: false };
    if (request.op === 'propose') {
      if (!replica.isReadyLeader) return elsewhere;
      const command = request.command as ControllerCommand;
      const proposed = await proposeToController(replica, stamp, command);
      if (proposed.kind === 'refused') return elsewhere;
      if (proposed.kind === 'unknown') return { ...elsewhere, unknown: true };
      const { result } = proposed;
      const plan = planOf(command, result);
      const report = plan === null ? null : reportOf(replica.machine as ControllerStateMachine, plan);
      return { ok: true, value: { result, report } };
    }
    if (!(await readBarrier(replica, clock, ATTEMPT_MS))) return elsewhere;
    const machine = replica.machine as ControllerStateMachine;
    if (request.op === 'plan') {
      return { ok: true, value: request.brief ? { plan: shardsOf(machine) } : reportOf(machine, request.id) };
    }
    if (request.op === 'receipts') {
      const receipts = machine.receipts(request.id, request.after, request.limit);
      return { ok: true, value: { plan: machine.plan(request.id), receipts } satisfies ReceiptsResponse };
    }
    if (request.op === 'pace') return { ok: true, value: machine.throughput() };
    if (request.op === 'audit') return { ok: true, value: auditOf(machine, request.plan) };
    if (request.op === 'audited_receipts') {
      return { ok: true, value: machine.auditedReceipts(request.plan, request.first, request.limit) };
    }
    if (request.op === 'members') {
      const newest = machine.map();
      if (newest === null) return { ok: true, value: null };
      const [changes, settings] = [machine.changes(), machine.settings()];
      return { ok: true, value: { map: newest, changes, settings } satisfies MembersResponse };
    }
    const map = request.epoch === null ? machine.map() : machine.mapAt(request.epoch);
    return map === null ? { ok: true, value: null } : mapAnswer(map, machine);
  }
}

/**
 * To the controller that is led here. What it would call malformed does not get into its log: who asks by itself asks again, and would
 * fill it.
 */
export async function proposeToController(
  replica: Replica,
  stamp: ProposalClock,
  command: ControllerCommand,
): Promise<ControllerProposalOutcome> {
  const machine = replica.machine as ControllerStateMachine;
  const data = encodeControllerCommand(command, stamp.next(machine.clockMs));
  const read = decodeControllerCommand(data);
  if (!read.ok) {
    return { kind: 'applied', result: { kind: 'malformed', detail: read.detail }, index: replica.applied };
  }
  const proposed = await propose(replica, data);
  return proposed.kind === 'applied' ? { ...proposed, result: proposed.result as ControllerResult } : proposed;
}

/** The plan that a command has started or steered. */
function planOf(command: ControllerCommand, result: ControllerResult): string | null {
  if (result.kind === 'plan_started') return result.plan;
  return command.kind === 'plan_control' && result.kind === 'ok' ? command.plan : null;
}

/** `id` null: of the latest plan. */
function reportOf(machine: ControllerStateMachine, id: string | null): PlanReport {
  const plan = id === null ? machine.latestPlan() : machine.plan(id);
  return { plan, batches: machine.batches(), history: id === null ? machine.history() : [] };
}

/** null: no plan runs. */
function shardsOf(machine: ControllerStateMachine): PlanShards | null {
  const plan = machine.runningPlan();
  return plan === null ? null : { status: plan.status, newShards: plan.newShards, retiring: plan.retiring };
}

const LOST: Answer = { ok: false, leader: null, unknown: true };

/** The same for all who ask. A shard is retired with a map of its own: so there is one answer for each. */
const mapAnswers = new WeakMap<ShardMap, Answer>();

function mapAnswer(map: ShardMap, machine: ControllerStateMachine): Answer {
  const known = mapAnswers.get(map);
  if (known !== undefined) return known;
  const answer: Answer = { ok: true, value: { map, retired: machine.retired() } satisfies MapResponse };
  mapAnswers.set(map, answer);
  return answer;
}

const packedAnswers = new WeakMap<Answer, Buffer>();

/** All nodes without a replica of the controller ask for each new map at once, and one of a thousand shards takes milliseconds. */
function packed(answer: Answer): Buffer {
  const known = packedAnswers.get(answer);
  if (known !== undefined) return known;
  const bytes = pack(answer);
  packedAnswers.set(answer, bytes);
  return bytes;
}
