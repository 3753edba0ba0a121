/** What operators ask about the load of slots and keys, and about the balance of shards. */
import type { NodeId } from '../../raft/index.js';
import {
  type BalanceStatus,
  type ControllerCommand,
  type PlanLimits,
  type ShardMap,
  type SlotMove,
  shardName,
} from '../../shardctrl/index.js';
import type {
  ApiError,
  BalanceSettingsRequest,
  BalanceSettingsView,
  BalanceView,
  HotReport,
  PlanRequest,
  PlanView,
  Result,
} from '../api/index.js';
import type { ControllerClient } from '../cluster/controller-client.js';
import type { BalanceService } from '../load/balance-service.js';
import { balanceView, describeBalance } from '../load/balance-view.js';
import { hotReport } from '../load/hot-view.js';
import type { LoadService } from '../load/load-service.js';
import { limitsOf, type PlanDrafts } from './plan-drafts.js';

export interface BalanceAdminOptions {
  readonly loads: LoadService;
  readonly balance: BalanceService;
  readonly controller: Pick<ControllerClient, 'propose'>;
  readonly drafts: PlanDrafts;
  /** Nodes that are down, as this one sees it. */
  readonly down: () => readonly NodeId[];
  /** Has the controller start a plan, and gives the plan. */
  readonly start: (command: ControllerCommand, timeoutMs: number) => Promise<Result<PlanView>>;
}

type Failure = { readonly ok: false; readonly error: ApiError };
const fail = (code: ApiError['code'], detail: string): Failure => ({ ok: false, error: { code, detail } });

const AWAY_DETAIL = 'the controller did not answer in time: a majority of its members may be away';
const AWAY = fail('unavailable', AWAY_DETAIL);
/** A node that takes longer is left out; the rest is shown. */
const GATHER_MS = 1_000;

export class BalanceAdmin {
  readonly #options: BalanceAdminOptions;

  constructor(options: BalanceAdminOptions) {
    this.#options = options;
  }

  async hot(map: ShardMap, limit: number, timeoutMs: number): Promise<Result<HotReport>> {
    const gatherMs = Math.max(1, Math.min(GATHER_MS, timeoutMs - 100));
    const load = await this.#options.loads.gather(map, { sizes: false }, gatherMs);
    return { ok: true, value: hotReport(map, load, limit) };
  }

  async balance(timeoutMs: number): Promise<Result<BalanceView>> {
    const standing = await this.#options.balance.fetchStatus(timeoutMs);
    if (standing === null) return AWAY;
    const plan = await this.#draft(standing, limitsOf({}), timeoutMs);
    return plan.ok ? { ok: true, value: balanceView(standing, plan.value) } : plan;
  }

  /** As a dry run shows it; `warnings` say why there is nothing to move. */
  #draft(standing: BalanceStatus, limits: PlanLimits, timeoutMs: number): Promise<Result<PlanView>> {
    const moves = movesOf(standing);
    const warnings = moves.length === 0 ? [`nothing to move: ${describeBalance(standing)}`] : [];
    return this.#options.drafts.balance(moves, warnings, limits, timeoutMs);
  }

  async start(request: PlanRequest, timeoutMs: number): Promise<Result<PlanView>> {
    const standing = await this.#options.balance.fetchStatus(timeoutMs);
    if (standing === null) return AWAY;
    if (standing.assessment === null) return fail('unavailable', `${describeBalance(standing)}: try again`);
    const moves = movesOf(standing);
    const limits = limitsOf(request);
    if (request.dry_run || moves.length === 0) return this.#draft(standing, limits, timeoutMs);
    const { worst } = standing.assessment;
    const cause = worst === null ? '' : `asked for by an operator: ${shardName(worst.shard)} was overloaded`;
    const { start, down } = this.#options;
    return start({ kind: 'balance', moves: [...moves], auto: false, cause, downNodes: down(), ...limits }, timeoutMs);
  }

  async set(request: BalanceSettingsRequest, timeoutMs: number): Promise<Result<BalanceSettingsView>> {
    const answer = await this.#options.controller.propose({ kind: 'balance_settings', ...request }, timeoutMs);
    if (answer.kind === 'unavailable') return fail('no_leader', AWAY_DETAIL);
    if (answer.kind === 'unknown') {
      return fail('outcome_unknown', 'the controller did not confirm the settings: look at GET /v1/admin/balance');
    }
    const { result } = answer;
    if (result.kind === 'balance_settings') return { ok: true, value: result.settings };
    if (result.kind === 'malformed') return fail('invalid_argument', result.detail);
    if (result.kind === 'not_initialised') return fail('unavailable', 'the cluster is being made');
    return fail('internal', `unexpected answer of the controller: ${result.kind}`);
  }
}

const movesOf = ({ assessment }: BalanceStatus): readonly SlotMove[] => assessment?.moves ?? [];
