/**
 * Watches the balance of shards on the controller's leader: measures every few seconds, remembers since when some shard has been
 * overloaded, and, where the settings say `auto`, has the moves carried out. What it remembers is gone with its office: the
 * next one waits once more for as long as the settings say.
 *
 * It acts only where all is calm, since moves cost something and nothing is lost by waiting: no plan runs, no members
 * change, every node is healthy, every shard has said what it carries, and those that are to give or take slots can write it down.
 */
import type { Clock, GroupId, NodeId, Timer } from '../../raft/index.js';
import { AUTO_PAUSE_MS, type BalanceSettings } from '../model/balance-settings.js';
import type { MemberChange } from '../model/member-change.js';
import type { PlanState } from '../model/plan.js';
import type { ClusterSettings } from '../model/settings.js';
import type { ShardMap } from '../model/shard-map.js';
import { type ShardPort, ShardUnavailable } from '../model/shard-port.js';
import type { SlotMove } from '../planner/planner.js';
import type { ControllerCommand } from '../state/commands.js';
import type { ControllerProposalOutcome, DriverEvents } from '../state/driver-ports.js';
import { type Assessment, assessBalance, isAnyOverloaded, type SlotUsage, type WeightedShard } from './balance.js';

/** What all slots carry, as far as it is known. */
export interface LoadMeasurement extends SlotUsage {
  /** Shards that have not said what they carry. */
  readonly silent: readonly GroupId[];
}

export interface LoadPort {
  /** Never rejects: who does not answer within `timeout_ms` is silent. */
  measure(map: ShardMap, timeoutMs: number): Promise<LoadMeasurement>;
}

/** The local replica's state; `ControllerStateMachine` is one. */
export interface BalanceControllerView {
  map(): ShardMap | null;
  runningPlan(): PlanState | null;
  changes(): readonly MemberChange[];
  settings(): ClusterSettings;
  /** When shards were last balanced, milliseconds since 1970; null: never. */
  lastBalanceMs(): number | null;
}

export interface BalanceDriverOptions {
  readonly clock: Clock;
  readonly loads: LoadPort;
  readonly shards: Pick<ShardPort, 'probeCommit' | 'probeWritable'>;
  /** Of this node, which leads the controller and has applied an entry of its own term. */
  readonly state: () => BalanceControllerView;
  readonly propose: (command: ControllerCommand) => Promise<ControllerProposalOutcome>;
  readonly event: DriverEvents;
  readonly healthy: (node: NodeId) => boolean;
  /** Makes sure that this node still leads the controller. */
  readonly confirm: () => Promise<boolean>;
  /** In words, for the plan that comes of it. */
  readonly explain: (standing: BalanceStatus) => string;
  /** The cluster's time, which plans are stamped with: this node's own may be hours off. */
  readonly nowMs: () => number;
}

/** How things stood when somebody looked last. */
export interface BalanceStatus {
  readonly settings: BalanceSettings;
  /** null: some shards have not said what they carry. */
  readonly assessment: Assessment | null;
  readonly silent: readonly GroupId[];
  /** How long some shard has been overloaded without a break, as far as this leader knows; null: none is. */
  readonly overloaded_ms: number | null;
}

const LOOK_EVERY_MS = 10_000;
const LOOK_BESIDE_PLAN_EVERY_MS = 60_000;
const MEASURE_MS = 2_000;
/** Rates are means in which what was asked for counts half after so long: a burst is seen long after it is over. */
const HALF_LIFE_MS = 60_000;
/** For how long its plans may freeze a slot. Nobody is there to allow more where disks are slow: it must not fail for that again and again. */
const FROZEN_MS_MAX = 1_000;

const isLong = (lastedMs: number | null, { hold_s: holdSeconds }: BalanceSettings): boolean =>
  lastedMs !== null && lastedMs >= holdSeconds * 1_000;

/** Overloaded for long enough that it counts. */
export const isSustained = ({ settings, overloaded_ms: overloadedMs }: BalanceStatus): boolean =>
  isLong(overloadedMs, settings);

/** Without a break, on the monotonic clock. */
interface Overloaded {
  readonly sinceMs: number;
  /**
   * Since when moves help; null: none does. What no move helps against may last for ever, and another shard's burst must not
   * count for as long as that.
   */
  readonly helpedSinceMs: number | null;
}

const carriersOf = (map: ShardMap): WeightedShard[] =>
  map.shards.map(({ id, slots, weight }) => ({ id, slots, weight }));

export class BalanceDriver {
  readonly #options: BalanceDriverOptions;
  #timer: Timer | null = null;
  #office = 0;
  #running = false;
  #overloaded: Overloaded | null = null;
  /** Of the last half-life, and one of before; the oldest first. */
  #seen: { readonly atMs: number; readonly load: Float64Array }[] = [];
  /** What the rates remember of before taken off. */
  #lately: SlotUsage | null = null;
  #last: BalanceStatus | null = null;
  /** When `#last` was found. */
  #lookedMs = 0;

  constructor(options: BalanceDriverOptions) {
    this.#options = options;
  }

  start(): void {
    if (this.#running) return;
    this.#running = true;
    this.#schedule(++this.#office);
  }

  /** At once: nothing is proposed any more, and nothing is remembered. */
  stop(): void {
    this.#running = false;
    this.#timer?.cancel();
    this.#overloaded = null;
    this.#last = null;
    this.#lately = null;
    this.#seen = [];
  }

  /** null: nobody has looked yet. */
  get lastStatus(): BalanceStatus | null {
    return this.#last;
  }

  #schedule(office: number): void {
    this.#timer = this.#options.clock.after(LOOK_EVERY_MS, () => {
      this.#round(office).then(
        () => this.#again(office),
        (error: unknown) => {
          this.#options.event('error', 'watching the balance stumbled; it goes on', { error });
          this.#again(office);
        },
      );
    });
  }

  #again(office: number): void {
    if (this.#isIn(office)) this.#schedule(office);
  }

  #isIn(office: number): boolean {
    return this.#running && this.#office === office;
  }

  async #round(office: number): Promise<void> {
    if (this.#restsBesidePlan()) return;
    const standing = await this.check(MEASURE_MS);
    if (!this.#isIn(office) || standing === null) return;
    const moves = this.#due(standing);
    if (moves === null || !(await this.#canMove(moves)) || !(await this.#options.confirm())) return;
    if (!this.#isIn(office)) return;
    const cause = this.#options.explain(standing);
    const limits = { max_pause_ms: FROZEN_MS_MAX, auto: true };
    const proposed = await this.#options.propose({ kind: 'balance', moves: [...moves], cause, ...limits });
    if (proposed.kind === 'applied' && proposed.result.kind === 'plan_started') {
      this.#options.event('info', 'shards are being balanced', { plan: proposed.result.plan, cause });
    }
  }

  /**
   * A shard whose disks are full can be read from, and takes no writes: so it carries little, and seems to have room. A plan would wait
   * there for as long as that lasts, and all others for the plan. Who only gives needs no room for data: that is what it gets by it.
   */
  async #canMove(moves: readonly SlotMove[]): Promise<boolean> {
    const { shards } = this.#options;
    const givers = [...new Set(moves.map(({ from }) => from))];
    const takers = [...new Set(moves.map(({ to }) => to))];
    try {
      await Promise.all([
        ...givers.map((shard) => shards.probeCommit(shard, MEASURE_MS)),
        ...takers.map((shard) => shards.probeWritable(shard, MEASURE_MS)),
      ]);
      return true;
    } catch (error) {
      if (error instanceof ShardUnavailable) return false;
      throw error;
    }
  }

  /** To weigh all slots keeps a node from its clients for a moment, while the copying does so already, and nothing would come of it. */
  #restsBesidePlan(): boolean {
    const { clock, state } = this.#options;
    if (this.#last === null || state().runningPlan() === null) return false;
    if (clock.monotonicMs() - this.#lookedMs >= LOOK_BESIDE_PLAN_EVERY_MS) return false;
    this.#overloaded = null;
    this.#last = { ...this.#last, overloaded_ms: null };
    return true;
  }

  /** How things stand now; null: there is no cluster yet, or this driver does not run. */
  async check(timeoutMs: number): Promise<BalanceStatus | null> {
    const { clock, loads, state } = this.#options;
    const office = this.#office;
    const map = state().map();
    if (!this.#running || map === null) return null;
    const measured = await loads.measure(map, timeoutMs);
    if (!this.#isIn(office)) return null;
    const settings = state().settings().balance;
    const silent = measured.silent.filter((id) =>
      map.shards.some((shard) => shard.id === id && shard.slots.length > 0),
    );
    const limit = settings.limit_percent / 100;
    const carriers = carriersOf(map);
    this.#lately = this.#withoutPast(measured);
    const assessment = silent.length > 0 ? null : assessBalance(carriers, measured, limit);
    const nowMs = clock.monotonicMs();
    // While slots are on their way nothing is said that will be true when they have arrived.
    if (state().runningPlan() !== null || assessment?.worst === null) this.#overloaded = null;
    // A burst does not last only because the rates remember it.
    else if (assessment !== null && !isAnyOverloaded(carriers, this.#lately, limit)) this.#overloaded = null;
    else if (assessment !== null) this.#goOn(assessment.moves.length > 0, nowMs);
    this.#lookedMs = nowMs;
    const overloadedMs = this.#overloaded === null ? null : nowMs - this.#overloaded.sinceMs;
    this.#last = { settings, assessment, silent, overloaded_ms: overloadedMs };
    return this.#last;
  }

  #goOn(helped: boolean, nowMs: number): void {
    const { sinceMs, helpedSinceMs } = this.#overloaded ?? { sinceMs: nowMs, helpedSinceMs: null };
    this.#overloaded = { sinceMs, helpedSinceMs: helped ? (helpedSinceMs ?? nowMs) : null };
  }

  /** What has been asked for in about the last half-life, without what is left in the rates of before. */
  #withoutPast({ load, bytes }: LoadMeasurement): SlotUsage {
    const nowMs = this.#options.clock.monotonicMs();
    const last = this.#seen.at(-1);
    if (last === undefined || nowMs - last.atMs >= LOOK_EVERY_MS / 2) this.#seen.push({ atMs: nowMs, load });
    while (this.#seen.length > 1 && nowMs - this.#seen[1]!.atMs >= HALF_LIFE_MS) this.#seen.shift();
    const { atMs, load: then } = this.#seen[0]!;
    if (nowMs - atMs < HALF_LIFE_MS) return { load, bytes };
    const left = 2 ** ((atMs - nowMs) / HALF_LIFE_MS);
    return { load: load.map((rate, slot) => Math.max(0, rate - left * then[slot]!) / (1 - left)), bytes };
  }

  /** The moves that are to be carried out without being asked for; null: none, or not now. */
  #due(standing: BalanceStatus): readonly SlotMove[] | null {
    const { settings, assessment } = standing;
    if (!settings.auto || assessment === null || assessment.moves.length === 0) return null;
    const sinceMs = this.#overloaded?.helpedSinceMs ?? null;
    const helpedMs = sinceMs === null ? null : this.#options.clock.monotonicMs() - sinceMs;
    if (!isLong(helpedMs, settings) || !this.#isCalm()) return null;
    return this.#helpsStill(settings) ? assessment.moves : null;
  }

  /** Not only against what the rates remember of a burst. To look for a remedy takes a while: so only when one is due. */
  #helpsStill({ limit_percent }: BalanceSettings): boolean {
    const map = this.#options.state().map();
    if (map === null || this.#lately === null || this.#overloaded === null) return false;
    if (assessBalance(carriersOf(map), this.#lately, limit_percent / 100).moves.length > 0) return true;
    this.#overloaded = { ...this.#overloaded, helpedSinceMs: null };
    return false;
  }

  #isCalm(): boolean {
    const { state, healthy, nowMs } = this.#options;
    const view = state();
    const map = view.map();
    if (map === null || view.runningPlan() !== null || view.changes().length > 0 || map.draining.length > 0)
      return false;
    if (!map.nodes.every((node) => healthy(node.id))) return false;
    const lastMs = view.lastBalanceMs();
    return lastMs === null || nowMs() - lastMs >= AUTO_PAUSE_MS;
  }
}
