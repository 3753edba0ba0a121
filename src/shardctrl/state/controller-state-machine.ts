/**
 * The controller's replicated state machine: applies commands and serves queries about the shard map, plans and
 * membership changes. Queries read the local replica, so callers that need current data use a read barrier first.
 */

import {
  type Entry,
  EntryKind,
  type GroupId,
  type StateEngine,
  type StateMachine,
  type StateRows,
  UnsupportedFormatError,
} from '../../raft/index.ts';
import type { AccessTable } from '../model/access.ts';
import { NEWEST_LEVEL } from '../model/feature-level.ts';
import type { LastBackup } from '../model/last-backup.ts';
import type { MemberChange } from '../model/member-change.ts';
import type { PlanId, PlanState, PlanSummary, SlotBatch, StoredReceipt, Tombstone } from '../model/plan.ts';
import type { ClusterSettings } from '../model/settings.ts';
import type { ShardMap } from '../model/shard-map.ts';
import type { ShareBy, SlotStatsSnapshot } from '../model/slot-stats.ts';
import type { VerificationRecord } from '../model/verification.ts';
import { type PlanThroughput, splitCostOf, THROUGHPUT_DEFAULT, throughputOf } from '../planner/plan-forecast.ts';
import type { AuditedReceipt, LaterPlan } from '../planner/receipt-audit.ts';
import type { UndoBasis } from '../planner/undo-planner.ts';
import { decodeControllerCommand } from './command-codec.ts';
import { applyCommand, requiredLevel } from './commands/registry.ts';
import type { ControllerResult } from './commands/result.ts';
import { rowFault } from './controller-rows.ts';
import { ControllerState } from './controller-state.ts';
import type { ControllerView } from './driver-ports.ts';

export class ControllerStateMachine implements StateMachine, ControllerView {
  #state: ControllerState | null = null;
  readonly #listeners = new Set<() => void>();
  #changed = false;
  /** Cached because a plan may have thousands of receipts. Plan objects are immutable. */
  readonly #throughputs = new WeakMap<PlanState, PlanThroughput | null>();
  readonly #supportedLevel: number;

  /** A state or an entry of a feature level above `supportedLevel` is unsupported. */
  constructor(supportedLevel = NEWEST_LEVEL) {
    this.#supportedLevel = supportedLevel;
  }

  /** Rejects if a row is corrupt or has an unknown format. */
  async open(engine: StateEngine, rows: StateRows): Promise<void> {
    this.#state = await ControllerState.open(engine, rows, this.#supportedLevel);
  }

  get #opened(): ControllerState {
    if (this.#state === null) throw new Error('invariant: the controller is used before it is opened');
    return this.#state;
  }

  screen(data: Uint8Array): ControllerResult | null {
    const decoded = decodeControllerCommand(data, this.#supportedLevel);
    if (!decoded.ok) return { kind: 'malformed', detail: decoded.detail };
    return requiredLevel(decoded.command) > this.#opened.level ? { kind: 'upgrade_required' } : null;
  }

  /** Returns null for entries that are not commands. Throws `UnsupportedFormatError`. */
  apply(entry: Entry): ControllerResult | null {
    if (entry.kind !== EntryKind.Command) return null;
    const decoded = decodeControllerCommand(entry.data, this.#supportedLevel);
    if (!decoded.ok) throw new UnsupportedFormatError(`log entry ${entry.index} (${decoded.detail})`);
    const state = this.#opened;
    const timestampMs = Math.max(decoded.timestampMs, state.clockMs);
    const { map } = state;
    const result = applyCommand(state, decoded.command, { index: entry.index, timestampMs, unixMs: decoded.unixMs });
    if (state.map !== map) state.verifications.follow(state.requireMap(), timestampMs);
    state.advanceClock(timestampMs);
    state.sweep();
    this.#changed = true;
    return result;
  }

  endRound(): void {
    if (!this.#changed) return;
    this.#changed = false;
    for (const listener of [...this.#listeners]) listener();
  }

  checkRow(key: Buffer, value: Buffer): string | null {
    return rowFault(key, value);
  }

  stateHash(): string {
    return this.#opened.digest();
  }

  /**
   * Calls `listener` after each round that applied a command. Returns the unsubscribe function. Installing a snapshot
   * creates a new instance, which needs a new subscription.
   */
  onChange(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** The replicated clock: the highest proposal timestamp applied (Unix time). */
  get clockMs(): number {
    return this.#opened.clockMs;
  }

  /** Null until the cluster is initialised. */
  map(): ShardMap | null {
    return this.#opened.map;
  }

  /** Returns null for an unknown or pruned epoch. */
  mapAt(epoch: number): ShardMap | null {
    return this.#opened.mapAt(epoch);
  }

  plan(id: PlanId): PlanState | null {
    return this.#opened.plan(id);
  }

  latestPlan(): PlanState | null {
    return this.#opened.latestPlan();
  }

  /** The unfinished plan, which may be paused or ending. */
  runningPlan(): PlanState | null {
    return this.#opened.runningPlan();
  }

  /** Unix time of the last balance plan, or null if there was none. */
  lastBalanceMs(): number | null {
    return this.#opened.lastPlanMs('balance');
  }

  /** The retained plans, newest first. */
  history(): PlanSummary[] {
    return this.#opened.summaries();
  }

  /** Up to `limit` receipts, oldest first, skipping the first `after`. Empty for unknown and pruned plans. */
  receipts(id: PlanId, after = 0, limit: number = Number.POSITIVE_INFINITY): StoredReceipt[] {
    const count = Math.max(0, (this.#opened.plan(id)?.receipts ?? 0) - after);
    return Array.from({ length: Math.min(count, limit) }, (_, i) => this.#opened.receipt(id, after + i + 1));
  }

  /** The statistics the plan was based on, or null if it used none or was pruned. */
  slotStats(id: PlanId): SlotStatsSnapshot | null {
    return this.#opened.plan(id) === null ? null : this.#opened.slotStats(id);
  }

  /** The latest measurements of copies and splits, or null if there are none. */
  throughput(): PlanThroughput | null {
    const copies = this.#copyThroughput();
    for (const { id } of this.history()) {
      const split = splitCostOf(this.plan(id)!);
      if (split !== null) return { ...(copies ?? THROUGHPUT_DEFAULT), split };
    }
    return copies;
  }

  /** Measures the newest plan that copied enough keys and had no rate limit. */
  #copyThroughput(): PlanThroughput | null {
    for (const { id } of this.history()) {
      const plan = this.plan(id);
      const wasUnlimited = plan !== null && plan.maxRate === undefined && !plan.hadMaxRate;
      const representative = wasUnlimited && copiedKeys(plan) >= MIN_THROUGHPUT_KEYS;
      const throughput = representative ? this.#throughputOf(plan) : null;
      if (throughput !== null) return throughput;
    }
    return null;
  }

  #throughputOf(plan: PlanState): PlanThroughput | null {
    const known = this.#throughputs.get(plan);
    if (known !== undefined) return known;
    const throughput = throughputOf(plan, this.receipts(plan.id));
    this.#throughputs.set(plan, throughput);
    return throughput;
  }

  /** Up to `limit` receipts starting at number `first` (1-based), each with its epoch's ownership change. */
  auditedReceipts(id: PlanId, first: number, limit: number): AuditedReceipt[] {
    const count = this.#opened.plan(id)?.receipts ?? 0;
    const last = Math.min(count, first + limit - 1);
    return Array.from({ length: Math.max(0, last - first + 1) }, (_, i) => {
      const receipt = this.#opened.receipt(id, first + i);
      return { receipt, change: this.#opened.ownerChangeAt(receipt.epoch) };
    });
  }

  /** The moves of all plans after `id`, oldest first. */
  laterPlans(id: PlanId): LaterPlan[] {
    return this.#opened.laterPlans(id);
  }

  /** The state from which an undo of the plan is drafted, or null if there is no such plan. */
  undoBasis(id: PlanId): UndoBasis | null {
    return this.#opened.undoBasis(id);
  }

  /** The quantity that a reshard distributes evenly unless it names one. */
  shareBy(): ShareBy {
    return this.#opened.shareBy();
  }

  /** The tombstones of the shards that retired with a change history. */
  retiredHistories(): Tombstone[] {
    return [...this.tombstones().values()].filter(({ historyEnd }) => historyEnd !== undefined);
  }

  /** Ids of retired shards, ascending. */
  retired(): number[] {
    return [...this.#opened.tombstones.keys()].sort((a, b) => a - b);
  }

  tombstones(): ReadonlyMap<GroupId, Tombstone> {
    return this.#opened.tombstones;
  }

  /** Membership changes in flight, at most one per group. */
  changes(): MemberChange[] {
    return [...this.#opened.changes.values()];
  }

  access(): AccessTable {
    return this.#opened.access.table();
  }

  lastBackup(): LastBackup | null {
    return this.#opened.lastBackup;
  }

  /** Undefined if the shard is not in the map, and below feature level 2. */
  verification(shard: GroupId): VerificationRecord | undefined {
    return this.#opened.verifications.get(shard);
  }

  settings(): ClusterSettings {
    return this.#opened.settings;
  }

  /** Batches in flight. */
  batches(): SlotBatch[] {
    return [...this.#opened.batches.values()];
  }
}

/** Smaller plans are dominated by fixed delays and would overstate the cost per key. */
const MIN_THROUGHPUT_KEYS = 1_000;
const copiedKeys = ({ moves }: PlanState): number =>
  moves.reduce((sum, { keys, split }) => sum + (split ? 0 : keys), 0);
