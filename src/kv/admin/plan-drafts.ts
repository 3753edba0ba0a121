/**
 * Plans that are not started yet: what an operator asked for in the controller's terms, what slots hold, and for a dry run
 * what the plan would be and how long it would take.
 */
import type { Clock, NodeId } from '../../raft/index.js';
import {
  DRIVER_DEFAULTS,
  type DraftResult,
  draftBalance,
  draftMove,
  draftReshard,
  forecastOf,
  intersectSlots,
  MAX_PAUSE_DEFAULT_MS,
  type PlanLimits,
  parseShardName,
  type ReshardSpec,
  type ShardMap,
  type ShardPort,
  type ShareBy,
  type SlotMove,
  type SlotRanges,
  SlotSizes,
  type SlotStatsSnapshot,
  shardName,
  THROUGHPUT_DEFAULT,
} from '../../shardctrl/index.js';
import type { ApiError, PlanRequest, PlanView, ReshardRequest, Result } from '../api/index.js';
import type { ControllerClient } from '../cluster/controller-client.js';
import type { MapResponse } from '../cluster/controller-methods.js';
import { draftView } from './plan-view.js';
import { takeCensus } from './slot-stats-collector.js';

/** So long a dry run waits for shards that do not tell what their slots hold, where it can do without. */
const PATIENCE_MS = 2_000;

export interface PlanDraftsOptions {
  readonly clock: Clock;
  readonly shards: Pick<ShardPort, 'slotStats'>;
  readonly controller: Pick<ControllerClient, 'pace'>;
  /** As the controller has it now, with the ids of shards that are gone. */
  readonly map: (timeoutMs: number) => Promise<Result<MapResponse>>;
  /** Nodes that are down, as this one sees it. */
  readonly down: () => readonly NodeId[];
}

const ok = <T>(value: T): Result<T> => ({ ok: true, value });
const fail = (error: ApiError): { readonly ok: false; readonly error: ApiError } => ({ ok: false, error });

/** What a plan is held to; what was left unsaid is what holds by default. */
export const limitsOf = ({
  max_pause_ms: maxPauseMs,
  max_rate_bytes: maxRateBytes,
}: Omit<PlanRequest, 'dry_run'>): PlanLimits => ({
  max_pause_ms: maxPauseMs ?? MAX_PAUSE_DEFAULT_MS,
  maxRate: maxRateBytes ?? null,
});

/** The names in a request, read. */
export function wishOf(request: ReshardRequest): Result<ReshardSpec> {
  const { shards, replicas = null, by = 'slots', weights = {}, exclude_shards = [], exclude_nodes = [] } = request;
  const names = [...exclude_shards, ...Object.keys(weights)];
  const wrong = names.find((name) => parseShardName(name) === null);
  if (wrong !== undefined) {
    return fail({ code: 'invalid_argument', detail: `"${wrong}" is not the name of a shard like s1` });
  }
  return ok({
    shards,
    replicas,
    by,
    weights: Object.entries(weights).map(([name, weight]) => [parseShardName(name)!, weight] as const),
    excludeShards: exclude_shards.map((name) => parseShardName(name)!),
    excludeNodes: exclude_nodes,
  });
}

/** What a draft is made from, beside what is asked for. */
interface Basis {
  readonly map: ShardMap;
  readonly figures: SlotStatsSnapshot;
  readonly limits: PlanLimits;
}

export class PlanDrafts {
  readonly #options: PlanDraftsOptions;

  constructor(options: PlanDraftsOptions) {
    this.#options = options;
  }

  async reshard(wish: ReshardSpec, limits: PlanLimits, timeoutMs: number): Promise<Result<PlanView>> {
    const deadlineMs = this.#deadlineMs(timeoutMs);
    const answer = await this.#options.map(timeoutMs);
    if (!answer.ok) return answer;
    const { map, retired } = answer.value;
    const nextShard = Math.max(0, ...retired, ...map.shards.map((shard) => shard.id)) + 1;
    const figures = await this.#census(map, deadlineMs, wish.by ?? 'slots');
    const silent = whoIsSilent(map, wish, figures);
    if (silent !== null) return silent;
    return this.#view(
      draftReshard(map, nextShard, { ...wish, downNodes: this.#options.down(), figures }),
      { map, figures, limits },
      deadlineMs,
    );
  }

  /** Fails with `unknown` where there is no such shard. */
  async move(
    slots: SlotRanges,
    to: number,
    limits: PlanLimits,
    timeoutMs: number,
    unknown: (map: ShardMap) => ApiError,
  ): Promise<Result<PlanView>> {
    const deadlineMs = this.#deadlineMs(timeoutMs);
    const answer = await this.#options.map(timeoutMs);
    if (!answer.ok) return answer;
    const { map } = answer.value;
    if (!map.shards.some((shard) => shard.id === to)) return fail(unknown(map));
    const figures = await this.#census(map, deadlineMs, 'slots');
    return this.#view(draftMove(map, slots, to, this.#options.down(), figures), { map, figures, limits }, deadlineMs);
  }

  /**
   * Of moves that the controller's leader has found due, without slots that have changed hands since: a plan may be moving just
   * these. `warnings`: what is to be said of them beside.
   */
  async balance(
    moves: readonly SlotMove[],
    warnings: readonly string[],
    limits: PlanLimits,
    timeoutMs: number,
  ): Promise<Result<PlanView>> {
    const deadlineMs = this.#deadlineMs(timeoutMs);
    const answer = await this.#options.map(timeoutMs);
    if (!answer.ok) return answer;
    const { map } = answer.value;
    const figures = await this.#census(map, deadlineMs, 'slots');
    const view = await this.#view(
      draftBalance(map, stillDue(map, moves), this.#options.down(), figures),
      { map, figures, limits },
      deadlineMs,
    );
    return view.ok ? ok({ ...view.value, warnings: [...warnings, ...(view.value.warnings ?? [])] }) : view;
  }

  /** What goes with the command that starts the plan; null: it does not go by what slots hold. */
  async figures(wish: ReshardSpec, timeoutMs: number): Promise<Result<SlotStatsSnapshot | null>> {
    const { by = 'slots' } = wish;
    if (by === 'slots') return ok(null);
    const deadlineMs = this.#deadlineMs(timeoutMs);
    const answer = await this.#options.map(timeoutMs);
    if (!answer.ok) return answer;
    const { map } = answer.value;
    const figures = await this.#census(map, deadlineMs, by);
    return whoIsSilent(map, wish, figures) ?? ok(figures);
  }

  #deadlineMs(timeoutMs: number): number {
    return this.#options.clock.monotonicMs() + timeoutMs;
  }

  #leftMs(deadlineMs: number): number {
    return Math.max(1, deadlineMs - this.#options.clock.monotonicMs());
  }

  /** The rest of the time is for what comes after it. */
  #census(map: ShardMap, deadlineMs: number, by: ShareBy): Promise<SlotStatsSnapshot> {
    const { clock, shards } = this.#options;
    const halfMs = this.#leftMs(deadlineMs) / 2;
    return takeCensus({ clock, shards }, map, by === 'slots' ? Math.min(halfMs, PATIENCE_MS) : halfMs);
  }

  async #view(drafted: DraftResult, { map, figures, limits }: Basis, deadlineMs: number): Promise<Result<PlanView>> {
    if (!drafted.ok) return fail({ code: 'plan_impossible', detail: drafted.missing });
    const { draft } = drafted;
    const { controller, clock } = this.#options;
    const sizes = new SlotSizes(figures);
    const pace = (await controller.pace(Math.min(PATIENCE_MS, this.#leftMs(deadlineMs)))) ?? THROUGHPUT_DEFAULT;
    const forecast = forecastOf(draft.moves, sizes, pace, DRIVER_DEFAULTS, limits);
    return ok(draftView(draft, { map, sizes, pace, limits, forecast, nowMs: clock.wallMs() }));
  }
}

function stillDue(map: ShardMap, moves: readonly SlotMove[]): SlotMove[] {
  const owned = new Map(map.shards.map(({ id, slots }) => [id, slots]));
  return moves
    .filter(({ to }) => owned.has(to))
    .map((move) => ({ ...move, slots: intersectSlots(move.slots, owned.get(move.from) ?? []) }))
    .filter(({ slots }) => slots.length > 0);
}

/** null: all have told that matter. */
function whoIsSilent(map: ShardMap, wish: ReshardSpec, { unknown }: SlotStatsSnapshot): ReturnType<typeof fail> | null {
  const { by = 'slots', excludeShards = [] } = wish;
  const silent = map.shards
    .filter(({ id, slots }) => !excludeShards.includes(id) && intersectSlots(slots, unknown).length > 0)
    .map(({ id }) => shardName(id));
  if (by === 'slots' || silent[0] === undefined) return null;
  const detail = `${silent.join(', ')} did not tell in time how many ${by} each slot holds: try again, exclude ${silent.length === 1 ? 'it' : 'them'}, or share out slots`;
  return fail({ code: 'unavailable', detail, shard: silent[0] });
}
