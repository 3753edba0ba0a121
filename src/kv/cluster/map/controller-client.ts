/** Calls the controller from any node. Queries return null if the controller does not respond within the timeout. */
import type { NodeId } from '../../../raft/index.ts';
import {
  type AccessTable,
  type AuditedReceipt,
  CONTROLLER_GROUP,
  type ControllerCommand,
  type PlanThroughput,
  type PlanWork,
} from '../../../shardctrl/index.ts';
import { Deadline } from '../rpc/deadline.ts';
import type { RetryPolicy } from '../rpc/retry.ts';
import type { WriteDeadlines } from '../time/write-deadlines.ts';
import {
  controllerMethods,
  type MapResponse,
  type MembersResponse,
  type PlanAudit,
  type PlanReport,
  type PlanShards,
  type ProposeResponse,
  type ReceiptsResponse,
} from './controller-methods.ts';
import { callLeader, type LeaderCallOptions, type LeaderMethod } from './leader-call.ts';

const QUERY: RetryPolicy = { delayMs: 50, attemptMs: () => 2_000 };
/** A proposal that times out cannot be retried, so its attempt gets all the time. */
const PROPOSAL: RetryPolicy = { ...QUERY, attemptMs: () => Number.POSITIVE_INFINITY };

export type ControllerOutcome =
  | ({ readonly kind: 'result' } & ProposeResponse)
  /** The command was not applied. */
  | { readonly kind: 'unavailable' }
  /** The command may have been applied. */
  | { readonly kind: 'unknown' };

export interface ControllerClientOptions extends LeaderCallOptions {
  readonly deadlines: WriteDeadlines;
  /** The nodes that host a controller replica. */
  readonly members: () => readonly NodeId[];
}

export class ControllerClient {
  readonly #options: ControllerClientOptions;

  constructor(options: ControllerClientOptions) {
    this.#options = options;
  }

  /** Proposes a command. It enters the controller's log at most once, and not after the timeout. */
  async propose(command: ControllerCommand, timeoutMs: number): Promise<ControllerOutcome> {
    const { clock, rpc, deadlines } = this.#options;
    const startMs = clock.monotonicMs();
    const deadline = new Deadline(clock, timeoutMs);
    let leader = rpc.self;
    const request = (_attemptMs: number, to: NodeId) => {
      leader = to;
      // A call to this node proposes at once.
      const limit = to !== rpc.self && { deadlineMs: deadlines.forPeer(to, startMs + timeoutMs) };
      return { op: 'propose', command, ...limit } as const;
    };
    do {
      const result = await this.#call(controllerMethods.propose, request, deadline.remainingMs, false);
      if (result.kind !== 'ok') return { kind: result.kind };
      if (!('lateAtMs' in result.value)) return { kind: 'result', ...result.value };
      deadlines.observe(leader, result.value.lateAtMs, clock.monotonicMs() - startMs);
    } while (await deadline.wait(PROPOSAL.delayMs));
    return { kind: 'unavailable' };
  }

  /** Returns the map of `epoch`, the latest map if `epoch` is null, or 'missing' if there is no such map. */
  async map(epoch: number | null, timeoutMs: number): Promise<MapResponse | 'missing' | null> {
    const result = await this.#call(controllerMethods.map, () => ({ op: 'map', epoch }) as const, timeoutMs, true);
    return result.kind === 'ok' ? (result.value ?? 'missing') : null;
  }

  /** Returns the latest map, the membership changes in progress and the cluster settings. */
  members(timeoutMs: number): Promise<MembersResponse | null> {
    return this.#query(controllerMethods.members, { op: 'members' }, timeoutMs);
  }

  /** Returns a plan, or the latest plan and the plan history if `id` is null. */
  plan(id: string | null, timeoutMs: number): Promise<PlanReport | null> {
    return this.#query(controllerMethods.plan, { op: 'plan', id, brief: false }, timeoutMs);
  }

  /** Returns the shards that the running plan adds and retires, or null if no plan is running. Cheap enough to poll. */
  async planShards(timeoutMs: number): Promise<PlanShards | null> {
    const response = await this.#query(controllerMethods.planShards, { op: 'plan', id: null, brief: true }, timeoutMs);
    return response?.plan ?? null;
  }

  /** Returns the background work of the latest plan, or null unless it is fast or has its own latency limit. Cheap enough to poll. */
  planWork(timeoutMs: number): Promise<PlanWork | null> {
    return this.#query(controllerMethods.planWork, { op: 'fast_work' }, timeoutMs);
  }

  /** Returns up to `limit` of a plan's receipts, skipping the first `after`. */
  receipts(id: string, after: number, limit: number, timeoutMs: number): Promise<ReceiptsResponse | null> {
    return this.#query(controllerMethods.receipts, { op: 'receipts', id, after, limit }, timeoutMs);
  }

  /** Returns the roles and tokens: `known` itself if that is still current. */
  async access(known: AccessTable | null, timeoutMs: number): Promise<AccessTable | null> {
    const request = { op: 'access', known: known?.version ?? null } as const;
    const response = await this.#query(controllerMethods.access, request, timeoutMs);
    return response === 'unchanged' ? known : response;
  }

  /** Returns the measured speed of the latest plan, or null if no plan has moved data yet. */
  pace(timeoutMs: number): Promise<PlanThroughput | null> {
    return this.#query(controllerMethods.pace, { op: 'pace' }, timeoutMs);
  }

  /** Returns the controller state needed to verify a plan. */
  audit(plan: string, timeoutMs: number): Promise<PlanAudit | null> {
    return this.#query(controllerMethods.audit, { op: 'audit', plan }, timeoutMs);
  }

  /** Returns a plan's receipts for verification, starting at number `first` (1-based). */
  auditedReceipts(
    plan: string,
    first: number,
    limit: number,
    timeoutMs: number,
  ): Promise<readonly AuditedReceipt[] | null> {
    return this.#query(controllerMethods.auditedReceipts, { op: 'audited_receipts', plan, first, limit }, timeoutMs);
  }

  async #query<Request, T>(
    method: LeaderMethod<Request, T>,
    request: NoInfer<Request>,
    timeoutMs: number,
  ): Promise<T | null> {
    const result = await this.#call(method, () => request, timeoutMs, true);
    return result.kind === 'ok' ? result.value : null;
  }

  #call<Request, T>(
    method: LeaderMethod<Request, T>,
    request: (attemptMs: number, to: NodeId) => NoInfer<Request>,
    timeoutMs: number,
    idempotent: boolean,
  ) {
    return callLeader(this.#options, {
      group: CONTROLLER_GROUP,
      members: this.#options.members,
      method,
      request,
      idempotent,
      deadline: new Deadline(this.#options.clock, timeoutMs),
      policy: idempotent ? QUERY : PROPOSAL,
    });
  }
}
