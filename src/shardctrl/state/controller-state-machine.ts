/**
 * The controller's replicated state machine: the shard map with all its epochs, the nodes, the plan and its batches.
 * Deterministic: entries in, rows and results out; time is the stamp in an entry. Everybody on the node who wants to
 * know the map asks its local replica here.
 */
import {
  type Entry,
  EntryKind,
  type GroupId,
  type StateEngine,
  type StateMachine,
  type StateRows,
} from '../../raft/index.js';
import type { MemberChange } from '../model/member-change.js';
import type { Batch, PlanId, PlanState, PlanSummary, StoredReceipt, Tombstone } from '../model/plan.js';
import type { ClusterSettings } from '../model/settings.js';
import type { ShardMap } from '../model/shard-map.js';
import type { SlotStatsSnapshot } from '../model/slot-stats.js';
import { type PlanThroughput, throughputOf } from '../planner/plan-forecast.js';
import type { AuditedReceipt, LaterPlan } from '../planner/receipt-audit.js';
import { applyBalance, applyBalanceSettings } from './balance-commands.js';
import {
  applyBatchAborted,
  applyBatchDone,
  applyCancelBatch,
  applyPublish,
  applyStartBatch,
} from './batch-commands.js';
import { applyChangeSettings, applyInit, applyRegisterNode } from './cluster-commands.js';
import { decodeControllerCommand } from './command-codec.js';
import type { CheckedCommand, ControllerResult } from './commands.js';
import { rowFault } from './controller-rows.js';
import { ControllerState } from './controller-state.js';
import type { ControllerView } from './driver-ports.js';
import {
  applyChangeMembers,
  applyDrainNode,
  applyGiveUpMembers,
  applyMembersChanged,
  applyPreferLeader,
  applyRemoveNode,
} from './member-commands.js';
import {
  applyMove,
  applyPlanControl,
  applyPlanFailed,
  applyPlanFinished,
  applyReshard,
  applyShardRetired,
  runningPlan,
} from './plan-commands.js';

export class ControllerStateMachine implements StateMachine, ControllerView {
  #state: ControllerState | null = null;
  readonly #listeners = new Set<() => void>();
  #changed = false;
  /** A plan that changes is another object. One that has moved large slots has thousands of receipts: read once. */
  readonly #paces = new WeakMap<PlanState, PlanThroughput | null>();

  /** Rejects with a reason if rows are corrupt or of an unknown format. */
  async open(engine: StateEngine, rows: StateRows): Promise<void> {
    this.#state = await ControllerState.open(engine, rows);
  }

  get #opened(): ControllerState {
    if (this.#state === null) throw new Error('invariant: the controller is used before it is opened');
    return this.#state;
  }

  /** null for entries that are no commands. */
  apply(entry: Entry): ControllerResult | null {
    if (entry.kind !== EntryKind.Command) return null;
    const decoded = decodeControllerCommand(entry.data);
    if (!decoded.ok) return { kind: 'malformed', detail: decoded.detail };
    const state = this.#opened;
    state.rules = decoded.rules;
    const stampMs = Math.max(decoded.stamp_ms, state.clock_ms);
    const result = carryOut(state, decoded.command, entry.index, stampMs);
    state.advanceClock(stampMs);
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

  // ----------------------------------------------------------------------------------------------------------- queries

  /**
   * Runs after each round in which a command was applied, on this instance only: after a snapshot there is a new one.
   * Returns how to stop it.
   */
  onChange(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** The replicated clock: the largest stamp applied, milliseconds since 1970. */
  get clockMs(): number {
    return this.#opened.clock_ms;
  }

  /** null: the cluster is not made yet. */
  map(): ShardMap | null {
    return this.#opened.map;
  }

  /** null: there is no such epoch (yet). */
  mapAt(epoch: number): ShardMap | null {
    return this.#opened.mapAt(epoch);
  }

  plan(id: PlanId): PlanState | null {
    return this.#opened.plan(id);
  }

  latestPlan(): PlanState | null {
    return this.#opened.latestPlan();
  }

  /** The plan that runs, is paused or is being wound up. */
  runningPlan(): PlanState | null {
    return runningPlan(this.#opened);
  }

  /** When shards were last balanced, milliseconds since 1970; null: never. */
  lastBalanceMs(): number | null {
    return this.#opened.lastPlanMs('balance');
  }

  /** All plans ever, newest first. */
  history(): PlanSummary[] {
    return this.#opened.summaries();
  }

  /**
   * What batches of a plan have proved, oldest first: those that follow the first `after`, so many at most. Empty for unknown and
   * forgotten plans.
   */
  receipts(id: PlanId, after = 0, limit: number = Number.POSITIVE_INFINITY): StoredReceipt[] {
    const count = Math.max(0, (this.#opened.plan(id)?.receipts ?? 0) - after);
    return Array.from({ length: Math.min(count, limit) }, (_, i) => this.#opened.receipt(id, after + i + 1));
  }

  /** What slots held when the plan was made; null: it did not go by that, or is too old. */
  slotStats(id: PlanId): SlotStatsSnapshot | null {
    return this.#opened.plan(id) === null ? null : this.#opened.figures(id);
  }

  /** How fast the newest plan went that has moved enough to tell, and was not held back; null: none has. */
  throughput(): PlanThroughput | null {
    for (const { id } of this.history()) {
      const plan = this.plan(id);
      const tells = plan !== null && plan.maxRate === undefined && keysOf(plan) >= KEYS_TELLING;
      const pace = tells ? this.#paceOf(plan) : null;
      if (pace !== null) return pace;
    }
    return null;
  }

  #paceOf(plan: PlanState): PlanThroughput | null {
    const known = this.#paces.get(plan);
    if (known !== undefined) return known;
    const pace = throughputOf(plan, this.receipts(plan.id));
    this.#paces.set(plan, pace);
    return pace;
  }

  /** Of receipts from number `first` on (from 1), at most so many, with what their epochs changed. */
  auditedReceipts(id: PlanId, first: number, limit: number): AuditedReceipt[] {
    const count = this.#opened.plan(id)?.receipts ?? 0;
    const last = Math.min(count, first + limit - 1);
    return Array.from({ length: Math.max(0, last - first + 1) }, (_, i) => {
      const receipt = this.#opened.receipt(id, first + i);
      return { receipt, change: this.#opened.ownerChangeAt(receipt.epoch) };
    });
  }

  /** What plans that began after this one have moved, in order. */
  laterPlans(id: PlanId): LaterPlan[] {
    return this.#opened.plansAfter(id).map((plan) => ({
      id: plan.id,
      forgotten: plan.forgotten,
      moves: plan.moves.map(({ from, to, moved }) => ({ from, to, moved })),
    }));
  }

  /** Ids of shards that are gone for good, ascending. */
  retired(): number[] {
    return [...this.#opened.tombstones.keys()].sort((a, b) => a - b);
  }

  tombstones(): ReadonlyMap<GroupId, Tombstone> {
    return this.#opened.tombstones;
  }

  /** Changes of members that are under way, at most one a group. */
  changes(): MemberChange[] {
    return [...this.#opened.changes.values()];
  }

  settings(): ClusterSettings {
    return this.#opened.settings;
  }

  /** Batches in flight. */
  batches(): Batch[] {
    return [...this.#opened.batches.values()];
  }
}

/** Of fewer keys what a plan waited for would be taken for what keys cost. */
const KEYS_TELLING = 1_000;
const keysOf = ({ moves }: PlanState): number => moves.reduce((sum, { keys }) => sum + keys, 0);

function carryOut(state: ControllerState, command: CheckedCommand, index: number, stampMs: number): ControllerResult {
  if (state.map === null && command.kind !== 'init') return { kind: 'not_initialised' };
  switch (command.kind) {
    case 'init':
      return applyInit(state, command, stampMs);
    case 'register_node':
      return applyRegisterNode(state, command);
    case 'reshard':
      return applyReshard(state, command, stampMs);
    case 'move':
      return applyMove(state, command, stampMs);
    case 'balance':
      return applyBalance(state, command, stampMs);
    case 'balance_settings':
      return applyBalanceSettings(state, command);
    case 'plan_control':
      return applyPlanControl(state, command, stampMs);
    case 'start_batch':
      return applyStartBatch(state, command, index, stampMs);
    case 'cancel_batch':
      return applyCancelBatch(state, command);
    case 'publish':
      return applyPublish(state, command, stampMs);
    case 'batch_aborted':
      return applyBatchAborted(state, command);
    case 'batch_done':
      return applyBatchDone(state, command);
    case 'shard_retired':
      return applyShardRetired(state, command, stampMs);
    case 'plan_failed':
      return applyPlanFailed(state, command);
    case 'plan_finished':
      return applyPlanFinished(state, command, stampMs);
    case 'change_members':
      return applyChangeMembers(state, command, index, stampMs);
    case 'give_up_members':
      return applyGiveUpMembers(state, command);
    case 'members_changed':
      return applyMembersChanged(state, command);
    case 'prefer_leader':
      return applyPreferLeader(state, command);
    case 'drain_node':
      return applyDrainNode(state, command);
    case 'remove_node':
      return applyRemoveNode(state, command);
    case 'change_settings':
      return applyChangeSettings(state, command);
  }
}
