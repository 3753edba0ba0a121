/**
 * Measures shard load periodically on the controller leader and, if `auto` is set, proposes a balance plan once an
 * overload has lasted for `hold_s`. That duration is kept in memory, so it restarts with each new leader.
 * It splits oversized shards under the same conditions.
 *
 * Balancing is never urgent, so it waits until no plan or membership change is running and no node is restarting. The
 * shards involved must have all their members, be able to commit, and have the disk space.
 */

import type { GroupId, NodeId, Timer } from '../../raft/index.ts';
import type { Obstacle } from '../leader-scope.ts';
import { awaitsNode, lostAfter } from '../membership/member-repair.ts';
import type { PlanState, SlotMove } from '../model/plan.ts';
import { AUTO_BALANCE_COOLDOWN_MS, type BalanceSettings } from '../model/settings.ts';
import { groupOf, nodesOf, type ShardMap, shardName } from '../model/shard-map.ts';
import { type ShardPort, ShardUnavailable } from '../model/shard-port.ts';
import type { ControllerCommand } from '../state/commands/registry.ts';
import type { ControllerProposalOutcome, ControllerView } from '../state/driver-ports.ts';
import { type Assessment, assessBalance, isAnyOverloaded, type SlotUsage } from './assessment.ts';
import { AutoSplitter, type AutoSplitterOptions } from './auto-splitter.ts';

export interface LoadMeasurement extends SlotUsage {
  /** Shards that did not report. */
  readonly silent: readonly GroupId[];
}

export interface LoadPort {
  /** Never rejects: shards that do not report within `timeoutMs` are listed as silent. */
  measure(map: ShardMap, timeoutMs: number): Promise<LoadMeasurement>;
}

/** The part of the controller state that balancing reads. */
interface BalanceControllerView extends Pick<ControllerView, 'map' | 'runningPlan' | 'changes' | 'settings'> {
  latestPlan(): PlanState | null;
  retired(): readonly GroupId[];
  /** Unix time of the last balance plan, or null if there was none. */
  lastBalanceMs(): number | null;
}

interface BalanceDriverOptions extends AutoSplitterOptions {
  readonly loads: LoadPort;
  readonly shards: Pick<ShardPort, 'probeCommit' | 'probeWritable'>;
  /** The state of the local controller replica. */
  readonly state: () => BalanceControllerView;
  readonly propose: (command: ControllerCommand) => Promise<ControllerProposalOutcome>;
  readonly healthy: (node: NodeId) => boolean;
  /** How long the node has been down, or null if it is not. */
  readonly downForMs: (node: NodeId) => number | null;
  /** Says which resources the nodes lack for a command, or returns null. */
  readonly shortageOf: (command: ControllerCommand) => Promise<string | null>;
  /** Confirms with a quorum that this node is still the controller leader. */
  readonly confirm: () => Promise<boolean>;
  /** Produces the `cause` text of an automatic plan. */
  readonly explain: (status: BalanceStatus) => string;
  /** Cluster time, as used in plan timestamps. The local wall clock may be far off. */
  readonly nowMs: () => number;
}

/** The result of a balance check. Sent between nodes as is. */
export interface BalanceStatus {
  readonly settings: BalanceSettings;
  /** Null if some shards did not report; see `silent`. */
  readonly assessment: Assessment | null;
  readonly silent: readonly GroupId[];
  /** How long this leader has continuously seen an overload, or null if there is none. */
  readonly overloadedMs: number | null;
}

const CHECK_INTERVAL_MS = 10_000;
const CHECK_INTERVAL_DURING_PLAN_MS = 60_000;
const CALL_TIMEOUT_MS = 2_000;
/** Half-life of the exponentially weighted request rates that `LoadPort` reports. */
export const LOAD_HALF_LIFE_MS = 60_000;
/** Pause limit of automatic plans. Generous, because no operator is there to raise it on slow disks. */
const MAX_AUTO_PLAN_PAUSE_MS = 1_000;

const reachesHoldTime = (lastedMs: number | null, { hold_s: holdSeconds }: BalanceSettings): boolean =>
  lastedMs !== null && lastedMs >= holdSeconds * 1_000;

/** True if the overload has lasted for at least `hold_s`. */
export const isSustained = ({ settings, overloadedMs }: BalanceStatus): boolean =>
  reachesHoldTime(overloadedMs, settings);

/** An uninterrupted period of overload, in monotonic time. */
interface OverloadPeriod {
  readonly sinceMs: number;
  /**
   * Since when moves would help, or null if none would. Tracked separately so that a permanent hot slot does not make a
   * short burst on another shard look sustained.
   */
  readonly fixableSinceMs: number | null;
}

/** Serves one leadership, and cannot be restarted. */
export class BalanceDriver {
  readonly #options: BalanceDriverOptions;
  readonly #splitter: AutoSplitter;
  #timer: Timer | null = null;
  #running = false;
  #overloaded: OverloadPeriod | null = null;
  /** Samples from the last half-life plus one older sample, oldest first. */
  #samples: { readonly atMs: number; readonly load: Float64Array }[] = [];
  #recentUsage: SlotUsage | null = null;
  #lastStatus: BalanceStatus | null = null;
  #checkedMs = 0;
  /** Why the balance plan that was due in the last round did not start. */
  #balanceObstacle: string | null = null;

  constructor(options: BalanceDriverOptions) {
    this.#options = options;
    this.#splitter = new AutoSplitter(options);
  }

  start(): void {
    this.#running = true;
    this.#schedule();
  }

  /** Stops proposing immediately and discards the status. */
  stop(): void {
    this.#running = false;
    this.#timer?.cancel();
    this.#overloaded = null;
    this.#lastStatus = null;
  }

  /** Null before the first check. */
  get lastStatus(): BalanceStatus | null {
    return this.#lastStatus;
  }

  /** Why the splits and the balance plan that are due do not start. */
  get obstacles(): Obstacle[] {
    const reason = this.#balanceObstacle;
    const plan = this.#options.state().runningPlan();
    const splits = this.#splitter.obstacles(plan?.status === 'paused' ? `plan ${plan.id} is paused` : null);
    return [...splits, ...(reason === null ? [] : [{ task: 'automatic balancing', reason }])];
  }

  #schedule(): void {
    const { clock, event } = this.#options;
    this.#timer = clock.after(CHECK_INTERVAL_MS, async () => {
      await this.#round().catch((err: unknown) => event('error', 'balance check failed; will retry', { err }));
      if (this.#running) this.#schedule();
    });
  }

  async #round(): Promise<void> {
    if (this.#skipDuringPlan()) return;
    const status = await this.check(CALL_TIMEOUT_MS);
    if (!this.#running || status === null) return;
    // A split comes first: it is cheaper than a move, and may end the overload.
    const command = (await this.#dueSplit(status)) ?? (await this.#dueBalance(status));
    if (command !== null && (await this.#options.confirm()) && this.#running) {
      await this.#options.propose(command);
    }
  }

  async #dueSplit({ settings }: BalanceStatus): Promise<ControllerCommand | null> {
    if (!this.#isQuiescent()) return null;
    const view = this.#options.state();
    // A plan that failed would probably fail again, and an operator who cancelled one needs time to react.
    const last = view.latestPlan();
    if (last !== null && last.status !== 'done' && !this.#hasCooledDown(last.endedMs)) return null;
    const obstacleOf = (shard: GroupId) => this.#missingMember([shard]);
    const splits = this.#splitter.dueSplits(view.map()!, view.retired(), settings.hold_s * 1_000, obstacleOf);
    for await (const { shard, spec, cause } of splits) {
      if (!(await this.#canMove([{ from: shard, to: shard }]))) continue;
      return { kind: 'reshard', ...spec, maxPauseMs: MAX_AUTO_PLAN_PAUSE_MS, autoSplit: { shard, cause } };
    }
    return null;
  }

  async #dueBalance(status: BalanceStatus): Promise<ControllerCommand | null> {
    const moves = this.#dueMoves(status);
    if (moves === null) {
      this.#balanceObstacle = null;
      return null;
    }
    const cause = this.#options.explain(status);
    const command = { kind: 'balance', moves, cause, maxPauseMs: MAX_AUTO_PLAN_PAUSE_MS, auto: true } as const;
    const shards = moves.flatMap(({ from, to }) => [from, to]);
    this.#balanceObstacle = this.#missingMember(shards) ?? (await this.#options.shortageOf(command));
    return this.#balanceObstacle === null && (await this.#canMove(moves)) ? command : null;
  }

  /** Names an unhealthy member of one of the shards, or returns null. Such a shard needs a repair, not more work. */
  #missingMember(shards: readonly GroupId[]): string | null {
    const { state, healthy } = this.#options;
    for (const shard of shards) {
      const node = nodesOf(groupOf(state().map()!, shard) ?? { members: [] }).find((id) => !healthy(id));
      if (node !== undefined) return `${shardName(shard)} has a replica on ${node}, which is unreachable`;
    }
    return null;
  }

  /**
   * Checks that sources can commit and destinations accept data. A shard with full disks rejects writes and so looks
   * underloaded; a plan that moved slots to it would stall and block all other plans.
   */
  async #canMove(moves: readonly Pick<SlotMove, 'from' | 'to'>[]): Promise<boolean> {
    const { shards } = this.#options;
    const sources = [...new Set(moves.map(({ from }) => from))];
    const destinations = [...new Set(moves.map(({ to }) => to))];
    try {
      await Promise.all([
        ...sources.map((shard) => shards.probeCommit(shard, CALL_TIMEOUT_MS)),
        ...destinations.map((shard) => shards.probeWritable(shard, CALL_TIMEOUT_MS)),
      ]);
      return true;
    } catch (error) {
      if (error instanceof ShardUnavailable) return false;
      throw error;
    }
  }

  /** Checks less often during a plan: a check costs CPU, and its result cannot be acted on. */
  #skipDuringPlan(): boolean {
    const { clock, state } = this.#options;
    if (this.#lastStatus === null || state().runningPlan() === null) return false;
    if (clock.monotonicMs() - this.#checkedMs >= CHECK_INTERVAL_DURING_PLAN_MS) return false;
    this.#overloaded = null;
    this.#lastStatus = { ...this.#lastStatus, overloadedMs: null };
    return true;
  }

  /** Measures and assesses the load now. Returns null if there is no cluster yet or the driver is stopped. */
  async check(timeoutMs: number): Promise<BalanceStatus | null> {
    const { clock, loads, state } = this.#options;
    const map = state().map();
    if (!this.#running || map === null) return null;
    const measured = await loads.measure(map, timeoutMs);
    if (!this.#running) return null;
    const settings = state().settings().balance;
    const silent = measured.silent.filter((id) =>
      map.shards.some((shard) => shard.id === id && shard.slots.length > 0),
    );
    const limit = settings.limit_percent / 100;
    this.#recentUsage = this.#recordSample(measured);
    const assessment = silent.length > 0 ? null : assessBalance(map.shards, measured, limit);
    const reporting = map.shards.filter(({ id }) => !silent.includes(id));
    this.#splitter.observe(reporting, measured.bytes, state().settings().autoSplitBytes ?? null);
    const nowMs = clock.monotonicMs();
    // An overload seen during a migration may be gone when it ends.
    if (state().runningPlan() !== null || assessment?.worst === null) this.#overloaded = null;
    // Ignore a burst that is over but still shows in the decaying rates.
    else if (assessment !== null && !isAnyOverloaded(map.shards, this.#recentUsage, limit)) this.#overloaded = null;
    else if (assessment !== null) this.#extendOverload(assessment.moves.length > 0, nowMs);
    this.#checkedMs = nowMs;
    const overloadedMs = this.#overloaded === null ? null : nowMs - this.#overloaded.sinceMs;
    this.#lastStatus = { settings, assessment, silent, overloadedMs };
    return this.#lastStatus;
  }

  #extendOverload(fixable: boolean, nowMs: number): void {
    const { sinceMs, fixableSinceMs } = this.#overloaded ?? { sinceMs: nowMs, fixableSinceMs: null };
    this.#overloaded = { sinceMs, fixableSinceMs: fixable ? (fixableSinceMs ?? nowMs) : null };
  }

  /** Records a sample and returns the load of the last half-life, with the residue of older load subtracted. */
  #recordSample({ load, bytes }: LoadMeasurement): SlotUsage {
    const nowMs = this.#options.clock.monotonicMs();
    const last = this.#samples.at(-1);
    if (last === undefined || nowMs - last.atMs >= CHECK_INTERVAL_MS / 2) this.#samples.push({ atMs: nowMs, load });
    while (this.#samples.length > 1 && nowMs - this.#samples[1]!.atMs >= LOAD_HALF_LIFE_MS) this.#samples.shift();
    const { atMs, load: oldLoad } = this.#samples[0]!;
    if (nowMs - atMs < LOAD_HALF_LIFE_MS) return { load, bytes };
    const decay = 2 ** ((atMs - nowMs) / LOAD_HALF_LIFE_MS);
    return { load: load.map((rate, slot) => Math.max(0, rate - decay * oldLoad[slot]!) / (1 - decay)), bytes };
  }

  /** The moves to start automatically now, or null. */
  #dueMoves(status: BalanceStatus): readonly SlotMove[] | null {
    const { settings, assessment } = status;
    if (!settings.auto || assessment === null || assessment.moves.length === 0) return null;
    const sinceMs = this.#overloaded?.fixableSinceMs ?? null;
    const fixableMs = sinceMs === null ? null : this.#options.clock.monotonicMs() - sinceMs;
    if (!reachesHoldTime(fixableMs, settings) || !this.#isQuiescent()) return null;
    return this.#movesStillHelp(settings) ? assessment.moves : null;
  }

  /** True if moves also help under the recent load alone. Expensive, so checked only just before proposing. */
  #movesStillHelp({ limit_percent }: BalanceSettings): boolean {
    const map = this.#options.state().map();
    if (map === null || this.#recentUsage === null || this.#overloaded === null) return false;
    if (assessBalance(map.shards, this.#recentUsage, limit_percent / 100).moves.length > 0) return true;
    this.#overloaded = { ...this.#overloaded, fixableSinceMs: null };
    return false;
  }

  #isQuiescent(): boolean {
    const { state, healthy, downForMs } = this.#options;
    const view = state();
    const map = view.map();
    if (map === null || view.runningPlan() !== null || view.changes().length > 0 || map.draining.length > 0)
      return false;
    const isLost = lostAfter(view.settings().rebuildAfterMs, downForMs);
    return !awaitsNode({ map, healthy, isLost }) && this.#hasCooledDown(view.lastBalanceMs());
  }

  #hasCooledDown(sinceMs: number | null): boolean {
    return sinceMs === null || this.#options.nowMs() - sinceMs >= AUTO_BALANCE_COOLDOWN_MS;
  }
}
