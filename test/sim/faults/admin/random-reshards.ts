/**
 * The `plan_options` fault: reshards with random options (by bytes or keys, weights, exclusions, rate limits, pause
 * budgets), and dry runs of the same. Dry runs use a distinctive pause budget, so the accounting invariant notices if
 * one is executed. Some previews are started later with `if_layout`, twice, as by a client that has lost a response.
 */

import type { PlanView, ReshardRequest } from '../../../../src/kv/api/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { type ShardMap, shardName } from '../../../../src/shardctrl/index.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import { newestMap } from '../../cluster/newest-map.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import { DRY_RUN_PAUSE_MS, MIN_MEMBERS } from '../../common/constants.ts';
import type { Trace } from '../../common/trace.ts';
import { checkDryRun } from '../../invariants/controller/plan-outcome.ts';
import { EXPECTED_DRY_RUN_ERRORS, EXPECTED_PLAN_ERRORS } from './expected-errors.ts';
import type { PendingCalls } from './pending-calls.ts';

export interface RandomReshardsOptions {
  readonly scheduler: SimScheduler;
  readonly nodes: readonly SimNode[];
  readonly random: SeededRandom;
  readonly trace: Trace;
  /** Choices for `max_pause_ms`. null omits the option. */
  readonly pausesMs: readonly (number | null)[];
  /** Disables rate limits, which serialize batches and on slow disks would outlast the recovery phase. */
  readonly slowDisks: boolean;
  /** True if a node may lose its disk in this run. */
  readonly losesData: boolean;
  readonly failed: (what: string) => void;
  readonly calls: PendingCalls;
}

const TIMEOUT_MS = 5_000;
/** Transient errors, usually caused by another running plan. */
const RETRYABLE_ERRORS: ReadonlySet<string> = new Set(['conflict', 'no_leader', 'unavailable']);
const RETRY_MS = 150;
const RETRIES = 40;
const WEIGHTS = [0.01, 0.3, 0.5, 1, 1, 2, 3.7, 100] as const;
/** Bytes per second. The largest slots hold 40,000 bytes. */
const RATES = [20_000, 100_000] as const;

export class RandomReshards {
  readonly #options: RandomReshardsOptions;
  readonly #random: SeededRandom;
  /** For each previewed layout, the plan that moved slots from it. */
  readonly #startedFrom = new Map<string, string>();
  #active = true;

  constructor(options: RandomReshardsOptions) {
    this.#options = options;
    this.#random = options.random;
  }

  begin(): void {
    const map = this.#random.pick(this.#options.nodes).node?.maps.map;
    if (map === null || map === undefined) return;
    const spec = this.#drawRequest(map);
    if (this.#random.chance(0.35)) this.#dryRun(spec);
    else this.#start(spec, RETRIES);
  }

  /** For the `splits` fault. Doubling copies nothing; adding one shard to several also copies into it. */
  splitOrMerge(): void {
    const count = newestMap(this.#options.nodes)?.shards.length ?? 1;
    const shards = this.#random.pick(count < 4 ? [count + 1, 4] : [2, 3]);
    this.#start({ shards, dry_run: false, max_pause_ms: TIMEOUT_MS }, RETRIES);
  }

  end(): void {
    this.#active = false;
  }

  /** Draws a request. The map may be stale, so the shards it names may no longer exist. */
  #drawRequest(map: ShardMap): ReshardRequest {
    const random = this.#random;
    const shards = random.int(1, 4);
    const now = map.shards.map(({ id }) => shardName(id));
    const next = shardName(Math.max(...map.shards.map(({ id }) => id)) + 1);
    const maxPauseMs = random.pick(this.#options.pausesMs);
    const known = shards > now.length ? [...now, next] : now;
    const weighed = random.chance(0.8) ? random.shuffle(known).slice(0, random.int(1, 2)) : [];
    const excluded = random.chance(0.4) ? [random.pick(now)] : [];
    // While a replica is rebuilt, excluding one of three nodes yields shards of two, which may include the damaged one.
    const mayExclude = !this.#options.losesData || map.nodes.length > MIN_MEMBERS;
    return {
      shards,
      dry_run: false,
      method: random.pick(['auto', 'copy'] as const),
      by: random.pick(['slots', 'bytes', 'keys'] as const),
      ...(weighed.length === 0
        ? {}
        : { weights: Object.fromEntries(weighed.map((name) => [name, random.pick(WEIGHTS)])) }),
      ...(excluded.length === 0 ? {} : { exclude_shards: excluded }),
      ...(random.chance(0.25) && mayExclude ? { exclude_nodes: [random.pick(map.nodes).id] } : {}),
      ...(random.chance(0.2) && !this.#options.slowDisks ? { max_rate_bytes: random.pick(RATES) } : {}),
      ...(random.chance(0.3) ? { method: 'copy' } : {}),
      ...(maxPauseMs === null ? {} : { max_pause_ms: maxPauseMs }),
    };
  }

  #dryRun(spec: ReshardRequest): void {
    const request = { ...spec, dry_run: true, max_pause_ms: DRY_RUN_PAUSE_MS };
    this.#request(request, (view) => {
      const violation = checkDryRun(request, view);
      if (violation !== null) this.#options.failed(`a dry run of ${JSON.stringify(request)}: ${violation}`);
      if (!this.#random.chance(0.5)) return;
      for (const maxDelayMs of [500, 4_000])
        this.#options.scheduler.after(this.#random.between(0, maxDelayMs), () => this.#startPreviewed(spec, view));
    });
  }

  #startPreviewed(spec: ReshardRequest, preview: PlanView): void {
    const { layout } = preview;
    if (!this.#active || layout === undefined) return;
    const { trace, failed } = this.#options;
    const slotsBefore = ({ balance = [] }: PlanView): string =>
      balance.map(({ shard, slots_before }) => `${shard}=${slots_before}`).join();
    this.#request({ ...spec, if_layout: layout }, (plan) => {
      trace.add('nemesis', `plan ${plan.id} starts as previewed`);
      if (slotsBefore(plan) !== slotsBefore(preview))
        failed(`plan ${plan.id} started from ${slotsBefore(plan)}, but its preview from ${slotsBefore(preview)}`);
      if (plan.moves.length === 0) return;
      if (this.#startedFrom.has(layout))
        failed(`plans ${this.#startedFrom.get(layout)} and ${plan.id} both started from the layout ${layout}`);
      this.#startedFrom.set(layout, plan.id);
    });
  }

  #start(spec: ReshardRequest, retries: number): void {
    const { scheduler, trace } = this.#options;
    const retry = (): void => {
      if (this.#active && retries > 0) scheduler.after(RETRY_MS, () => this.#start(spec, retries - 1));
    };
    this.#request(spec, ({ id }) => trace.add('nemesis', `plan ${id} starts`), retry);
  }

  #request(request: ReshardRequest, done: (view: PlanView) => void, retry: () => void = () => {}): void {
    const { nodes, trace, failed } = this.#options;
    const node = this.#random.pick(nodes);
    const admin = node.node?.admin;
    if (admin === undefined) return retry();
    const what = JSON.stringify(request);
    const expected = request.dry_run ? EXPECTED_DRY_RUN_ERRORS : EXPECTED_PLAN_ERRORS;
    trace.add('nemesis', `request to ${node.id}: reshard ${what}`);
    node.clock?.run(() => {
      void this.#options.calls.track(admin.reshard(request, TIMEOUT_MS), TIMEOUT_MS).then((result) => {
        if (result.ok) return done(result.value);
        const { code, detail } = result.error;
        trace.add('nemesis', `rejected: ${code}`);
        if (!expected.has(code)) failed(`${what} rejected with ${code}: ${detail}`);
        else if (RETRYABLE_ERRORS.has(code)) retry();
      });
    });
  }
}
