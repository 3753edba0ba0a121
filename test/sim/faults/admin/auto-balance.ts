/**
 * The `auto_balance` fault: toggles automatic balancing, splits and rebuilds with very low thresholds, and requests
 * manual balances and dry runs. Cheap stale reads of one shard's keys provide the imbalance.
 */

import type { AdminService, Result } from '../../../../src/kv/node/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { containsSlot, slotOfKey } from '../../../../src/shardctrl/index.ts';
import type { SimScheduler } from '../../../support/clock.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import { DRY_RUN_PAUSE_MS } from '../../common/constants.ts';
import type { Trace } from '../../common/trace.ts';
import { EXPECTED_DRY_RUN_ERRORS, EXPECTED_PLAN_ERRORS } from './expected-errors.ts';
import type { PendingCalls } from './pending-calls.ts';

export interface AutoBalanceOptions {
  readonly scheduler: SimScheduler;
  readonly nodes: readonly SimNode[];
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly failed: (what: string) => void;
  readonly calls: PendingCalls;
}

const TIMEOUT_MS = 4_000;
const LIMITS_PERCENT = [10, 10, 20, 50] as const;
const HOLDS_S = [1, 2, 5] as const;
const REBUILD_AFTER_MS: readonly (number | null)[] = [1_000, 1_000, 4_000, null];
const SPLIT_BYTES: readonly (number | null)[] = [1_024, 1_024, 4_096, null];

/** At one burst a second, six times the minimum load for balancing. Bursts to a node without a replica are lost. */
const READS_PER_BURST = 300;
const HOT_KEYS = 12;
/** Enough candidate keys for every shard to own some. */
const CANDIDATE_KEYS: readonly Buffer[] = Array.from({ length: 300 }, (_, i) => Buffer.from(`hot/${i}`));
/** Longer than the balance check interval, shorter than the load window. */
const HOT_MS = [20_000, 60_000] as const;
const READ = { kind: 'get', consistency: 'stale', maxStalenessMs: null } as const;
const CONTEXT = { timeoutMs: 500, noForward: true, requestId: 'heat' };
const IGNORE = (): void => {};

export class AutoBalance {
  readonly #options: AutoBalanceOptions;
  readonly #random: SeededRandom;
  /** A manual balance suppresses automatic balancing for a while, so only some runs use it. */
  readonly #manual: boolean;
  /** Splits take precedence over balancing, so only some runs use them. */
  readonly #splits: boolean;
  #isSet = false;
  #hot: readonly Buffer[] = [];
  #hotUntilMs = 0;

  constructor(options: AutoBalanceOptions) {
    this.#options = options;
    this.#random = options.random;
    this.#manual = options.random.chance(0.4);
    this.#splits = options.random.fork('splits').chance(0.5);
  }

  begin(): void {
    const random = this.#random;
    const roll = random.next();
    if (!this.#isSet || roll < 0.1) this.#set();
    else if (roll < 0.35) this.#allowRebuilds();
    else if (roll < 0.5) this.#request('get balance', (admin) => admin.balance({}, TIMEOUT_MS));
    else if (roll < 0.7 || !this.#manual) this.#dryRun();
    else this.#request('balance', (admin) => admin.startBalance({ dry_run: false }, TIMEOUT_MS));
  }

  #set(): void {
    const random = this.#random;
    if (this.#splits) this.#allowSplits();
    const settings = {
      auto: random.chance(0.9),
      limit_percent: random.pick(LIMITS_PERCENT),
      hold_s: random.pick(HOLDS_S),
    };
    this.#request(
      `set ${JSON.stringify(settings)}`,
      (admin) => admin.setBalance(settings, TIMEOUT_MS),
      () => {
        this.#isSet = true;
      },
    );
  }

  #allowRebuilds(): void {
    const rebuildAfterMs = this.#random.pick(REBUILD_AFTER_MS);
    this.#request(`rebuild after ${rebuildAfterMs} ms`, (admin) =>
      admin.changeSettings({ rebuild_after: rebuildAfterMs === null ? null : `${rebuildAfterMs}ms` }, TIMEOUT_MS),
    );
  }

  #allowSplits(): void {
    const bytes = this.#random.pick(SPLIT_BYTES);
    this.#request(
      `split above ${bytes} bytes`,
      (admin) => admin.changeSettings({ auto_split_bytes: bytes }, TIMEOUT_MS),
      IGNORE,
      EXPECTED_PLAN_ERRORS,
    );
  }

  #dryRun(): void {
    const request = { dry_run: true, max_pause_ms: DRY_RUN_PAUSE_MS };
    this.#request(
      'balance dry run',
      (admin) => admin.startBalance(request, TIMEOUT_MS),
      ({ state }) => {
        if (state !== 'planned') this.#options.failed(`balance dry run has state ${state}`);
      },
      EXPECTED_DRY_RUN_ERRORS,
    );
  }

  #request<T>(
    what: string,
    call: (admin: AdminService) => Promise<Result<T>>,
    done: (value: T) => void = () => {},
    expected: ReadonlySet<string> = EXPECTED_PLAN_ERRORS,
  ): void {
    const { nodes, trace, failed } = this.#options;
    const node = this.#random.pick(nodes);
    const admin = node.node?.admin;
    if (admin === undefined) return;
    trace.add('nemesis', `request to ${node.id}: ${what}`);
    node.clock?.run(() => {
      void this.#options.calls.track(call(admin), TIMEOUT_MS).then((result) => {
        trace.add('nemesis', result.ok ? `done: ${what}` : `rejected: ${result.error.code}`);
        if (result.ok) done(result.value);
        else if (!expected.has(result.error.code))
          failed(`${what} rejected with ${result.error.code}: ${result.error.detail}`);
      });
    });
  }

  /** Sends a burst of hot-key reads. The node varies because load counters are lost when a process dies. */
  readHotKeys(): void {
    const { nodes, scheduler } = this.#options;
    const node = this.#random.pick(nodes);
    const kv = node.node?.kv;
    if (kv === undefined) return;
    if (scheduler.nowMs >= this.#hotUntilMs) this.#choose(node);
    const keys = this.#hot;
    if (keys.length === 0) return;
    node.clock?.run(() => {
      for (let i = 0; i < READS_PER_BURST; i++) kv.execute({ ...READ, key: keys[i % keys.length]! }, CONTEXT, IGNORE);
    });
  }

  #choose(node: SimNode): void {
    const shards = (node.node?.maps.map?.shards ?? []).filter(({ slots }) => slots.length > 0);
    if (shards.length === 0) return;
    const { id, slots } = this.#random.pick(shards);
    const held = CANDIDATE_KEYS.filter((name) => containsSlot(slots, slotOfKey(name)));
    this.#hot = this.#random.shuffle(held).slice(0, HOT_KEYS);
    this.#hotUntilMs = this.#options.scheduler.nowMs + this.#random.between(...HOT_MS);
    this.#options.trace.add('nemesis', `${this.#hot.length} keys of s${id} become hot`);
  }
}
