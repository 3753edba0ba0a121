/**
 * Executes the running plan on the controller leader. After each state change, a reconcile loop makes sure that every
 * batch in flight has a task, starts new batches within the concurrency limits, and finalizes a plan with no work left.
 * All progress is in the controller log, so a new leader can take over at any point.
 */

import type { GroupId } from '../../raft/index.ts';
import { type DriverOptions, LeaderScope, type Obstacle, type StallListener } from '../leader-scope.ts';
import { activeLevel, FIRST_LEVEL, LEVEL_6 } from '../model/feature-level.ts';
import {
  DRIVER_ENDED,
  isMoved,
  isResumable,
  type PlanMove,
  type PlanState,
  pendingResizes,
  type SlotBatch,
  shardsAwaitingSplit,
  slotsToStart,
} from '../model/plan.ts';
import { groupOf, isFormed, type ShardMember, shardName } from '../model/shard-map.ts';
import { type MoveId, ShardUnavailable } from '../model/shard-port.ts';
import { firstSlots, formatSlots, type SlotRanges } from '../model/slot-ranges.ts';
import { batchSizesFor, packBatch } from '../planner/batch-packing.ts';
import { BatchRun } from './batch-run.ts';
import { ConcurrencyLimiter } from './concurrency-limiter.ts';
import { CutoverLock } from './cutover-lock.ts';
import { finalizePlan } from './plan-finalizer.ts';

/** A batch that is being sized and is not in the log yet. */
interface PendingBatch extends StallListener {
  readonly move: PlanMove;
  stall: string | null;
}

/** Serves one leadership, and cannot be restarted. */
export class PlanDriver {
  readonly #scope: LeaderScope;
  readonly #lock = new CutoverLock();
  readonly #runs = new Map<MoveId, BatchRun>();
  /** At most one per plan move, so that no slot is put into two batches. */
  readonly #pending = new Map<string, PendingBatch>();
  /** The abort reason for each batch that an earlier run, of this driver or a previous one, may have frozen. */
  readonly #inherited: Map<MoveId, string>;
  #wake = (): void => {};
  #finalizing = false;
  #replacing = false;

  constructor(options: DriverOptions) {
    this.#scope = new LeaderScope(options);
    const inFlight = options.controller.state().batches();
    this.#inherited = new Map(
      inFlight.filter((batch) => !isResumable(batch)).map((batch) => [batch.move, DRIVER_ENDED]),
    );
  }

  /** Takes over the batches in flight. */
  start(): void {
    this.#wake = this.#scope.reconcileOnChange(() => this.#reconcile());
  }

  /** Stops sending and proposing immediately. Late responses are ignored. */
  stop(): void {
    this.#scope.end();
  }

  /** What the running plan is waiting for. Of several stalled batches, it names the first. */
  get obstacles(): readonly Obstacle[] {
    const plan = this.#scope.controller.state().runningPlan();
    const [reason] = [...this.#runs.values(), ...this.#pending.values()].flatMap(({ stall }) => stall ?? []);
    if (plan === null || reason === undefined) return [];
    return [{ task: `${plan.ending === null ? '' : 'the rollback of '}plan ${plan.id}`, reason }];
  }

  /**
   * Replaces a new shard of the plan whose corrupt replicas cannot be rebuilt, unless it may own slots. A rebuild needs
   * a majority, and a shard that awaits its split cannot change its members at all. Call it periodically.
   */
  replaceCorruptShard(isCorrupt: (group: GroupId, member: ShardMember) => boolean): void {
    const state = this.#scope.controller.state();
    const [map, plan] = [state.map()!, state.runningPlan()];
    if (plan === null || this.#replacing || activeLevel(map) < LEVEL_6) return;
    for (const shard of map.shards) {
      if (shard.slots.length > 0 || !plan.newShards.some(({ id }) => id === shard.id)) continue;
      const corrupt = shard.members.filter((member) => isCorrupt(shard.id, member));
      if (corrupt.length < (isFormed(shard) ? shard.members.length / 2 : 1)) continue;
      const unfrozen = state.batches().flatMap(({ to, move }) => (to === shard.id ? move : []));
      if (unfrozen.some((move) => this.#runs.get(move)?.isUnfrozen !== true)) continue;
      if (plan.ending !== null && unfrozen.length === 0) continue;
      this.#replacing = true;
      const replace = async (): Promise<void> => {
        if ((await this.#scope.propose({ kind: 'replace_new_shard', shard: shard.id, unfrozen })).kind !== 'ok') return;
        const cause = `which owned no slots and was corrupt on ${corrupt.map(({ node }) => node).join(', ')}`;
        this.#scope.event('warn', `plan ${plan.id} has given up ${shardName(shard.id)}, ${cause}`, { plan: plan.id });
      };
      return void this.#supervise('replacing a new shard', replace(), () => {
        this.#replacing = false;
      });
    }
  }

  #reconcile(): void {
    const state = this.#scope.controller.state();
    const batches = state.batches();
    for (const batch of batches) this.#runBatch(batch);
    const plan = state.runningPlan();
    if (plan === null || plan.status === 'paused') return;
    const nothingLeft = plan.ending !== null || (plan.moves.every(isMoved) && pendingResizes(plan).length === 0);
    if (!nothingLeft) this.#startBatches(plan, batches);
    else if (batches.length === 0 && this.#runs.size === 0 && this.#pending.size === 0) this.#finalize(plan);
  }

  #runBatch(batch: SlotBatch): void {
    if (this.#runs.has(batch.move)) return;
    const run = new BatchRun(this.#scope, this.#lock, batch, this.#inherited.get(batch.move) ?? null, this.#wake);
    this.#runs.set(batch.move, run);
    if (!this.#inherited.has(batch.move)) this.#inherited.set(batch.move, 'internal driver error');
    void this.#supervise(`batch ${batch.move}`, run.run(), () => {
      this.#runs.delete(batch.move);
      const inFlight = this.#scope.controller.state().batches();
      if (!inFlight.some((other) => other.move === batch.move)) this.#inherited.delete(batch.move);
    });
  }

  #finalize(plan: PlanState): void {
    if (this.#finalizing) return;
    this.#finalizing = true;
    void this.#supervise('plan finalization', finalizePlan(this.#scope, plan), () => {
      this.#finalizing = false;
    });
  }

  /** Reconciles again when the task ends, which restarts it if it failed. */
  async #supervise(name: string, task: Promise<void>, onEnd: () => void): Promise<void> {
    await this.#scope.supervise(name, task);
    if (this.#scope.ended) return;
    onEnd();
    this.#wake();
  }

  /** Splits go first, then the moves with the fewest active batches, so that an unreachable shard delays no others. */
  #startBatches(plan: PlanState, batches: readonly SlotBatch[]): void {
    const active = batches.filter((batch) => batch.phase !== 'published');
    const activeOf = (move: PlanMove): number => active.filter((batch) => batch.planMove === move.id).length;
    const limiter = this.#limiterFor(plan, active);
    // Check capacity first: it is cheap, and a plan may have thousands of moves.
    const moves = plan.moves.filter(
      (move) => limiter.hasCapacity(move) && this.#mayStart(plan, move, activeOf(move), batches),
    );
    moves.sort((a, b) => Number(!a.split) - Number(!b.split) || activeOf(a) - activeOf(b));
    const awaiting = shardsAwaitingSplit(plan);
    for (const move of moves) {
      if (!limiter.hasCapacity(move)) continue;
      if (move.split ? !this.#maySplit(move, active) : awaiting.has(move.from) || awaiting.has(move.to)) continue;
      limiter.add(move);
      this.#startBatch(plan, move);
    }
  }

  /** Returns a limiter that counts all active work that is not stalled. */
  #limiterFor(plan: PlanState, active: readonly SlotBatch[]): ConcurrencyLimiter {
    const map = this.#scope.controller.state().map();
    if (map === null) throw new Error('invariant: a plan is running without a shard map');
    const { batchesMax, batchesPerNodeMax } = this.#scope.settings;
    // A rate-limited plan runs one batch at a time, at the full rate.
    const total = plan.maxRate === undefined ? batchesMax : 1;
    const limiter = new ConcurrencyLimiter(map, { total, perNode: batchesPerNodeMax });
    for (const batch of active) if (this.#runs.get(batch.move)?.stall === null) limiter.add(batch);
    for (const pending of this.#pending.values()) if (pending.stall === null) limiter.add(pending.move);
    return limiter;
  }

  #mayStart(plan: PlanState, move: PlanMove, active: number, batches: readonly SlotBatch[]): boolean {
    const { batchesPerMoveMax, purgesPerSourceMax } = this.#scope.settings;
    // After a failure, run one batch at a time to isolate the cause.
    if (active >= (move.failures > 0 ? 1 : batchesPerMoveMax)) return false;
    if (this.#pending.has(`${plan.id}/${move.id}`)) return false;
    const purging = batches.filter((batch) => batch.phase === 'published' && batch.from === move.from).length;
    return purging < purgesPerSourceMax && slotsToStart(move, plan.id, batches).length > 0;
  }

  /** A source makes one checkpoint at a time, and none while its members change. */
  #maySplit({ from }: PlanMove, active: readonly SlotBatch[]): boolean {
    const changes = this.#scope.controller.state().changes();
    const started = [...active, ...Array.from(this.#pending.values(), ({ move }) => move)];
    return !changes.some(({ group }) => group === from) && !started.some((other) => other.from === from);
  }

  #startBatch(plan: PlanState, move: PlanMove): void {
    const key = `${plan.id}/${move.id}`;
    const pending: PendingBatch = {
      move,
      stall: null,
      setStall: (reason) => {
        const hasChanged = (reason === null) !== (pending.stall === null);
        pending.stall = reason;
        if (hasChanged) this.#wake();
      },
    };
    this.#pending.set(key, pending);
    const name = `starting a batch of ${move.id}`;
    void this.#supervise(name, this.#proposeBatch(plan, move, pending), () => this.#pending.delete(key));
  }

  async #proposeBatch(plan: PlanState, move: PlanMove, pending: PendingBatch): Promise<void> {
    const { settings } = this.#scope;
    if (move.failures >= settings.attemptsMax) return this.#fail(plan, move);
    if (move.failures > 0) {
      pending.setStall(`a batch of ${move.id} failed and will be repeated: ${move.lastFailure}`);
      await this.#scope.sleep(this.#scope.backoffMs(move.failures));
    }
    // The destination may be replaced meanwhile, and would then never respond.
    const isReplaced = (): boolean => groupOf(this.#scope.controller.state().map()!, move.to) === undefined;
    const limit = { deadlineMs: null, cancelled: () => this.#scope.isPlanEnding(plan.id) || isReplaced() };
    if ((await this.#scope.retry(pending, (timeoutMs) => this.#probe(move, timeoutMs), limit)) === null) return;
    const slots = move.split ? move.slots : await this.#packBatch(plan, move, pending);
    if (slots === null) return;
    const result = await this.#scope.propose({ kind: 'start_batch', plan: plan.id, planMove: move.id, slots });
    // The plan was paused or ended, or the slots were taken. Back off before reconciling again.
    if (result.kind !== 'batch_started') await this.#scope.sleep(settings.backoffMinMs);
  }

  /** Rejects with `ShardUnavailable` unless the destination can take data. That of a split starts as its source. */
  async #probe({ from, to, split }: PlanMove, timeoutMs: number): Promise<void> {
    const { shards, controller } = this.#scope;
    const level = activeLevel(controller.state().map());
    // A new shard must reach the level of the source before it imports any of its rows.
    if (level > FIRST_LEVEL) await shards.ready(split ? from : to, timeoutMs, level);
    await shards.probeWritable(split ? from : to, timeoutMs);
    const child = split && groupOf(controller.state().map()!, to);
    if (child === undefined) return;
    const prepared = await shards.splitStep('prepare', from, { id: to, members: child.members });
    const unready = child.members.filter((_, i) => !prepared[i]).map(({ node }) => node);
    if (unready.length * 2 < prepared.length) return;
    const reason = `${unready.join(', ')} could not create a replica of ${shardName(to)} or flush ${shardName(from)}`;
    this.#scope.event('warn', `the split of ${shardName(from)} is waiting`, { event: 'split_waiting', reason });
    throw new ShardUnavailable(reason);
  }

  /** Returns the slots of the move's next batch, or null if there are none or the plan is ending. */
  async #packBatch(plan: PlanState, move: PlanMove, pending: PendingBatch): Promise<SlotRanges | null> {
    const { settings, shards, controller } = this.#scope;
    const sizes = batchSizesFor(settings, plan, this.#scope.hasClients());
    const slotsMax = Math.max(sizes.batchSlots, sizes.wideBatch?.slots ?? 0);
    const window = firstSlots(slotsToStart(move, plan.id, controller.state().batches()), slotsMax);
    const measure = (timeoutMs: number) => shards.slotStats(move.from, window, timeoutMs);
    const stats = await this.#scope.retry(pending, measure, this.#scope.untilPlanEnds(plan.id));
    if (stats === null || window.length === 0) return null;
    const bySlot = new Map(stats.map((stat) => [stat.slot, stat]));
    return packBatch(window, (slot) => bySlot.get(slot), sizes, move.failures);
  }

  async #fail(plan: PlanState, move: PlanMove): Promise<void> {
    const where = `${formatSlots(firstSlots(slotsToStart(move, plan.id, []), 1))} and following`;
    const reason =
      `move ${move.id} (${shardName(move.from)} to ${shardName(move.to)}, slot ${where}) failed ` +
      `${move.failures} times in a row, last: ${move.lastFailure ?? 'unknown'}`;
    await this.#scope.propose({ kind: 'plan_failed', plan: plan.id, reason: reason.slice(0, 2_000) });
  }
}
