/**
 * Serves the controller's RPC methods from this node's controller replica. Only the leader accepts proposals; any
 * member serves queries after a read barrier.
 */
import { Mutex } from '../../../mutex.ts';
import { type Clock, type Replica, type ReplicaHost, readBarrier } from '../../../raft/index.ts';
import {
  CONTROLLER_GROUP,
  type ControllerCommand,
  type ControllerProposalOutcome,
  type ControllerResult,
  type ControllerStateMachine,
  encodeControllerCommand,
  planWorkOf,
  type ShardMap,
} from '../../../shardctrl/index.ts';
import type { Rpc } from '../rpc/rpc.ts';
import { pack } from '../rpc/typed-rpc.ts';
import { propose } from '../rpc/waiting.ts';
import type { ClusterClock } from '../time/cluster-clock.ts';
import type { ProposalClock } from '../time/proposal-clock.ts';
import {
  controllerMethods,
  type LateResponse,
  type MapResponse,
  type PlanAudit,
  type PlanReport,
  type PlanShards,
  type ProposeResponse,
} from './controller-methods.ts';
import type { LeaderMethod, LeaderResponse } from './leader-call.ts';

const BARRIER_MS = 2_000;

/** Says which resources the nodes lack for a command, or returns null. */
export type ShortageCheck = () => string | null;

export interface ControllerServiceOptions {
  readonly clock: Clock;
  readonly host: Pick<ReplicaHost, 'get'>;
  /** Resolves to null for a command that needs no resources. */
  readonly prepareCheck: (state: ControllerStateMachine, command: ControllerCommand) => Promise<ShortageCheck | null>;
  readonly rpc: Rpc;
  readonly clusterClock: ClusterClock;
  readonly proposalClock: ProposalClock;
}

/** Returns the state machine of a controller replica. Installing a snapshot replaces it. */
export const controllerMachineOf = (replica: Replica): ControllerStateMachine =>
  replica.machine as ControllerStateMachine;

export function serveController(options: ControllerServiceOptions): void {
  const { clock, host, rpc, clusterClock, proposalClock, prepareCheck } = options;

  function serveQuery<Request, T>(
    method: LeaderMethod<Request, T>,
    read: (machine: ControllerStateMachine, request: Request) => NoInfer<T>,
    encode?: (response: LeaderResponse<T>) => Buffer,
  ): void {
    const handler = async (request: Request): Promise<LeaderResponse<T>> => {
      const replica = host.get(CONTROLLER_GROUP);
      if (replica?.failure !== null) return redirect(null);
      if (!(await readBarrier(replica, clock, BARRIER_MS))) return redirect(replica);
      return { ok: true, value: read(controllerMachineOf(replica), request) };
    };
    rpc.serve(method, handler, encode);
  }

  serveQuery(controllerMethods.map, (machine, { epoch }) => mapOf(machine, epoch), encodeMapResponse);
  serveQuery(controllerMethods.planShards, (machine) => ({ plan: planShardsOf(machine) }));
  serveQuery(controllerMethods.planWork, (machine) => planWorkOf(machine.latestPlan()));
  serveQuery(controllerMethods.plan, (machine, { id }) => reportOf(machine, id));
  serveQuery(controllerMethods.members, (machine) => {
    const map = machine.map();
    return map === null ? null : { map, changes: machine.changes(), settings: machine.settings() };
  });
  serveQuery(controllerMethods.receipts, (machine, { id, after, limit }) => ({
    plan: machine.plan(id),
    receipts: machine.receipts(id, after, limit),
  }));
  serveQuery(controllerMethods.access, (machine, { known }) => {
    const table = machine.access();
    return table.version === known ? 'unchanged' : table;
  });
  serveQuery(controllerMethods.pace, (machine) => machine.throughput());
  serveQuery(controllerMethods.audit, (machine, { plan }) => auditOf(machine, plan));
  serveQuery(controllerMethods.auditedReceipts, (machine, { plan, first, limit }) =>
    machine.auditedReceipts(plan, first, limit),
  );

  const checks = new Mutex();
  rpc.serve(controllerMethods.propose, async (request): Promise<LeaderResponse<ProposeResponse | LateResponse>> => {
    const { command, deadlineMs = Number.POSITIVE_INFINITY } = request;
    const replica = host.get(CONTROLLER_GROUP);
    if (replica?.failure !== null) return redirect(null);
    if (!replica.isReadyLeader) return redirect(replica);
    const check = await prepareCheck(controllerMachineOf(replica), command);
    if (check === null) return proposeInTime(replica, command, deadlineMs, null);
    // Two drains may each fit alone but not together, so a command is checked only once the previous one is applied.
    return checks.run(() => proposeInTime(replica, command, deadlineMs, check()));
  });

  async function proposeInTime(
    replica: Replica,
    command: ControllerCommand,
    deadlineMs: number,
    missing: string | null,
  ): Promise<LeaderResponse<ProposeResponse | LateResponse>> {
    if (!replica.isReadyLeader) return redirect(replica);
    const nowMs = clusterClock.deadlines.nowMs();
    if (nowMs >= deadlineMs) return { ok: true, value: { lateAtMs: nowMs } };
    if (missing !== null) return { ok: true, value: { result: { kind: 'plan_impossible', missing }, report: null } };
    const outcome = await proposeToController(replica, proposalClock, command);
    if (outcome.kind !== 'applied') return redirect(replica, outcome.kind === 'unknown');
    const { result } = outcome;
    const plan = affectedPlan(command, result);
    return { ok: true, value: { result, report: plan === null ? null : reportOf(controllerMachineOf(replica), plan) } };
  }
}

/** Proposes to the local replica. */
export async function proposeToController(
  replica: Replica,
  proposalClock: ProposalClock,
  command: ControllerCommand,
): Promise<ControllerProposalOutcome> {
  const timestampMs = proposalClock.next(controllerMachineOf(replica).clockMs);
  const data = encodeControllerCommand(command, timestampMs, Math.max(0, timestampMs + proposalClock.unixOffsetMs));
  const outcome = await propose(replica, data);
  return outcome.kind === 'applied' ? { ...outcome, result: outcome.result as ControllerResult } : outcome;
}

function redirect(replica: Replica | null, unknown = false): LeaderResponse<never> {
  return { ok: false, leader: replica?.leaderNode ?? null, unknown };
}

function affectedPlan(command: ControllerCommand, result: ControllerResult): string | null {
  if (result.kind === 'plan_started') return result.plan;
  return (command.kind === 'plan_control' || command.kind === 'plan_speed') && result.kind === 'ok'
    ? command.plan
    : null;
}

function mapOf(machine: ControllerStateMachine, epoch: number | null): MapResponse | null {
  const map = epoch === null ? machine.map() : machine.mapAt(epoch);
  if (map === null) return null;
  return { map, retired: machine.retired(), histories: machine.retiredHistories() };
}

function reportOf(machine: ControllerStateMachine, id: string | null): PlanReport {
  const latest = machine.latestPlan();
  const report = { batches: machine.batches(), latest: latest?.id };
  if (id !== null) return { ...report, plan: machine.plan(id), history: [] };
  return { ...report, plan: latest, history: machine.history(), shareBy: machine.shareBy() };
}

function planShardsOf(machine: ControllerStateMachine): PlanShards | null {
  const plan = machine.runningPlan();
  return plan === null
    ? null
    : { id: plan.id, status: plan.status, newShards: plan.newShards, retiring: plan.retiring };
}

function auditOf(machine: ControllerStateMachine, id: string): PlanAudit {
  const target = machine.undoBasis(id)?.target;
  return {
    plan: machine.plan(id),
    running: machine.runningPlan()?.id ?? null,
    latest: machine.latestPlan()?.id ?? null,
    later: machine.laterPlans(id),
    ...(target !== undefined && { target }),
    map: machine.map(),
    retired: [...machine.tombstones().values()]
      .filter(({ historyEnd }) => historyEnd === undefined)
      .map(({ shard, members }) => ({ shard, members })),
  };
}

const encodedMaps = new WeakMap<ShardMap, Buffer>();

/**
 * Encodes each map once: many nodes fetch a new map at the same time, and a thousand shards take milliseconds to
 * encode. The map is a sufficient cache key because retiring a shard always produces a new map.
 */
function encodeMapResponse(response: LeaderResponse<MapResponse | null>): Buffer {
  if (!response.ok || response.value === null) return pack(response);
  const bytes = encodedMaps.get(response.value.map) ?? pack(response);
  encodedMaps.set(response.value.map, bytes);
  return bytes;
}
