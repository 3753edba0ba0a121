/** Holds the controller state in memory and writes every change through to rows. Validation is left to the commands. */

import {
  type GroupId,
  ReplicaCorruptError,
  type StateEngine,
  type StateRows,
  UnsupportedFormatError,
} from '../../raft/index.ts';
import type { FormerToken, StoredRole, StoredToken } from '../model/access.ts';
import { activeLevel, LEVEL_5, targetLevel } from '../model/feature-level.ts';
import type { LastBackup } from '../model/last-backup.ts';
import {
  type EpochRow,
  FULL_MAP_EVERY,
  type MapDelta,
  nextMap,
  type OwnerChange,
  ownerChange,
} from '../model/map-delta.ts';
import type { MemberChange } from '../model/member-change.ts';
import {
  isFinished,
  isNoop,
  type PlanId,
  type PlanMove,
  type PlanState,
  type PlanSummary,
  pendingResizes,
  type ShardResize,
  type SlotBatch,
  type StoredReceipt,
  shareByAfter,
  type Tombstone,
} from '../model/plan.ts';
import { EPOCHS_KEPT, PLAN_EPOCHS_KEPT_MS, PLAN_SUMMARIES_KEPT, PLANS_KEPT } from '../model/retention.ts';
import { layoutToSave, type SavedLayout } from '../model/saved-layout.ts';
import { type ClusterSettings, SETTINGS_DEFAULT } from '../model/settings.ts';
import { groupOf, nodesOf, type ShardEntry, type ShardMap } from '../model/shard-map.ts';
import type { MoveId } from '../model/shard-port.ts';
import type { ShareBy, SlotStatsSnapshot } from '../model/slot-stats.ts';
import type { VerificationRecord } from '../model/verification.ts';
import type { LaterPlan } from '../planner/receipt-audit.ts';
import { hasSize } from '../planner/resize-planner.ts';
import { type UndoBasis, undoneBy } from '../planner/undo-planner.ts';
import { AccessState } from './access-state.ts';
import { DigestedRows, decodeRow, RowKind, rowKey } from './controller-rows.ts';
import type { RevocationRow } from './revocations.ts';
import { VerificationRecords } from './verification-records.ts';

/** Receipts or summaries deleted per command, to bound the time one apply blocks the event loop. */
const SWEEP_BATCH = 256;

/** Rows read per page when opening. Small, because some rows hold a full map. */
const PAGE_ROWS = 128;

interface Meta {
  readonly clusterId: string;
  readonly epoch: number;
  readonly nextShard: GroupId;
  readonly nextPlan: number;
  /** The highest proposal timestamp applied (Unix time). */
  readonly clockMs: number;
  /** By shard, the index of the last Freeze that gave slots away. */
  readonly lastFreezes?: Readonly<Record<GroupId, number>>;
  /** The feature level needed to read the other rows. */
  readonly level: number;
  /** The epochs between 1 and this one, which has a full map, were pruned. */
  readonly prunedBelow?: number;
  /** The number of the plan that was last undone. It is not deleted, so that the undo can be repeated. */
  readonly undonePlan?: number;
}

const planNumber = (plan: PlanId): number => Number(plan.slice(1));
const moveNumber = (move: PlanMove): number => Number(move.id.slice(1));
const storesFullMap = (epoch: number): boolean => epoch === 1 || epoch % FULL_MAP_EVERY === 0;

export class ControllerState {
  readonly access: AccessState;
  readonly verifications: VerificationRecords;
  readonly #rows: DigestedRows;
  #meta: Meta | null = null;
  #map: ShardMap | null = null;
  /** Plans including their moves, ascending by number. */
  readonly #plans = new Map<number, PlanState>();
  /** Pruned plans that still have receipts, ascending. */
  readonly #plansBeingPruned = new Set<number>();
  readonly #batches = new Map<MoveId, SlotBatch>();
  readonly #tombstones = new Map<GroupId, Tombstone>();
  readonly #changes = new Map<GroupId, MemberChange>();
  #lastBackup: LastBackup | null = null;
  #settings: ClusterSettings = SETTINGS_DEFAULT;

  private constructor(rows: StateRows) {
    this.#rows = new DigestedRows(rows);
    this.access = new AccessState(this.#rows);
    this.verifications = new VerificationRecords(this.#rows);
  }

  /** Rejects if a row is corrupt or has an unknown format. */
  static async open(engine: StateEngine, rows: StateRows, supportedLevel: number): Promise<ControllerState> {
    const state = new ControllerState(rows);
    // Checked first, because a newer level may have kinds of rows that would look corrupt.
    const level = (state.#rows.get(rowKey(RowKind.Meta)) as Meta | undefined)?.level ?? 0;
    if (level > supportedLevel) throw new UnsupportedFormatError(`feature level ${level}`);
    const moves = new Map<number, PlanMove[]>();
    let gte: Uint8Array = Uint8Array.of(0x01);
    for (;;) {
      const page = await engine.range({ gte, lt: Uint8Array.of(0xff), limit: PAGE_ROWS });
      for (const { key, value } of page) state.#load(key, value, moves);
      if (page.length < PAGE_ROWS) break;
      gte = Buffer.concat([page[page.length - 1]!.key, Buffer.of(0)]);
    }
    for (const [number, list] of moves) {
      const plan = state.#plans.get(number);
      if (plan !== undefined) state.#plans.set(number, { ...plan, moves: list });
    }
    if (state.#meta !== null) state.#map = state.#reconstructMap(state.#meta.epoch);
    return state;
  }

  #load(key: Buffer, row: Buffer, moves: Map<number, PlanMove[]>): void {
    this.#rows.addToDigest(key, row);
    const value = decodeRow(key, row);
    switch (key[0]) {
      case RowKind.Meta:
        this.#meta = value as Meta;
        break;
      case RowKind.Plan: {
        const number = key.readUIntBE(1, 6);
        this.#plans.set(number, value as PlanState);
        if ((value as PlanState).receiptsToDelete !== undefined) this.#plansBeingPruned.add(number);
        break;
      }
      case RowKind.Move: {
        const plan = key.readUIntBE(1, 6);
        moves.getOrInsert(plan, []).push(value as PlanMove);
        break;
      }
      case RowKind.Batch:
        this.#batches.set((value as SlotBatch).move, value as SlotBatch);
        break;
      case RowKind.Tombstone:
        this.#tombstones.set((value as Tombstone).shard, value as Tombstone);
        break;
      case RowKind.Change:
        this.#changes.set((value as MemberChange).group, value as MemberChange);
        break;
      case RowKind.Role:
        this.access.roles.load(value as StoredRole);
        break;
      case RowKind.Token:
        this.access.tokens.load(value as StoredToken);
        break;
      case RowKind.FormerToken:
        this.access.formerTokens.load(value as FormerToken);
        break;
      case RowKind.Revocations:
        this.access.revocations.load(value as RevocationRow);
        break;
      case RowKind.LastBackup:
        this.#lastBackup = value as LastBackup;
        break;
      case RowKind.Verification:
        this.verifications.load(value as VerificationRecord);
        break;
      case RowKind.Settings:
        this.#settings = value as ClusterSettings;
        break;
      case RowKind.Epoch:
      case RowKind.Receipt:
      case RowKind.SlotStats:
      case RowKind.Layout:
        break;
      default:
        throw new ReplicaCorruptError(`controller state has a row of unknown kind ${key[0]}`);
    }
  }

  digest(): string {
    return this.#rows.digest();
  }

  // Map, membership and settings

  get map(): ShardMap | null {
    return this.#map;
  }

  requireMap(): ShardMap {
    if (this.#map === null) throw new Error('invariant: the controller is not initialised');
    return this.#map;
  }

  /** The active feature level. Commands branch on this, never on the build. */
  get level(): number {
    return activeLevel(this.#map);
  }

  get clockMs(): number {
    return this.#meta?.clockMs ?? 0;
  }

  get nextShard(): GroupId {
    return this.#requireMeta().nextShard;
  }

  #requireMeta(): Meta {
    if (this.#meta === null) throw new Error('invariant: the controller is not initialised');
    return this.#meta;
  }

  #putMeta(change: Partial<Meta>): void {
    this.#meta = { ...this.#requireMeta(), ...change, level: targetLevel(this.#map) };
    this.#rows.put(rowKey(RowKind.Meta), this.#meta);
  }

  initialise(map: ShardMap, clockMs: number): void {
    const nextShard = Math.max(0, ...map.shards.map((shard) => shard.id)) + 1;
    this.#meta = {
      clusterId: map.clusterId,
      epoch: map.epoch,
      nextShard,
      nextPlan: 1,
      clockMs,
      level: map.targetLevel,
    };
    this.#map = map;
    this.#putMeta({});
    this.#rows.put(rowKey(RowKind.Epoch, map.epoch), { kind: 'full', map } satisfies EpochRow);
  }

  /** The clock never goes backwards. */
  advanceClock(timestampMs: number): void {
    if (this.#meta !== null && timestampMs > this.#meta.clockMs) this.#putMeta({ clockMs: timestampMs });
  }

  /** Applies a delta and returns the new epoch. */
  changeMap(delta: MapDelta): number {
    const map = nextMap(this.requireMap(), delta);
    this.#map = map;
    const row: EpochRow = storesFullMap(map.epoch) ? { kind: 'full', map } : { kind: 'delta', delta };
    this.#rows.put(rowKey(RowKind.Epoch, map.epoch), row);
    const highest = Math.max(0, ...map.shards.map((shard) => shard.id));
    this.#putMeta({ epoch: map.epoch, nextShard: Math.max(this.#requireMeta().nextShard, highest + 1) });
    return map.epoch;
  }

  /** Deletes every epoch but the first, before the map skips to the epoch `next`, which must store a full map. */
  pruneAllEpochs(next: number): void {
    this.#pruneEpochs(this.#requireMeta().epoch + 1);
    this.#putMeta({ prunedBelow: next });
  }

  #pruneEpochs(end: number): void {
    const { prunedBelow = 0 } = this.#requireMeta();
    for (let at = Math.max(2, prunedBelow); at < end; at++) this.#rows.delete(rowKey(RowKind.Epoch, at));
    this.#putMeta({ prunedBelow: end });
  }

  #isPruned(epoch: number): boolean {
    return epoch > 1 && epoch < (this.#meta?.prunedBelow ?? 0);
  }

  /** Returns null for an unknown or pruned epoch. */
  mapAt(epoch: number): ShardMap | null {
    if (this.#map === null || !Number.isInteger(epoch) || epoch < 1 || epoch > this.#map.epoch) return null;
    if (this.#isPruned(epoch)) return null;
    return epoch === this.#map.epoch ? this.#map : this.#reconstructMap(epoch);
  }

  /** Returns null if the epoch is unknown or changed no slot's owner. */
  ownerChangeAt(epoch: number): OwnerChange | 'pruned' | null {
    if (epoch <= 1) return null;
    if (this.#isPruned(epoch) || this.#isPruned(epoch - 1)) return 'pruned';
    const row = this.#rows.get(rowKey(RowKind.Epoch, epoch)) as EpochRow | undefined;
    if (row === undefined) return null;
    if (row.kind === 'delta') return row.delta.kind === 'owner' ? row.delta : null;
    return ownerChange(this.#reconstructMap(epoch - 1), this.#reconstructMap(epoch));
  }

  #reconstructMap(epoch: number): ShardMap {
    let map: ShardMap | null = null;
    const base = Math.max(1, epoch - (epoch % FULL_MAP_EVERY));
    for (let at = base; at <= epoch; at++) {
      const row = this.#rows.get(rowKey(RowKind.Epoch, at)) as EpochRow | undefined;
      if (row?.kind === 'full') map = row.map;
      else if (row !== undefined && map !== null) map = nextMap(map, row.delta);
      else throw new ReplicaCorruptError(`controller state is missing epoch ${at}`);
    }
    if (map === null) throw new Error(`invariant: epoch ${epoch} was not rebuilt`);
    return map;
  }

  get tombstones(): ReadonlyMap<GroupId, Tombstone> {
    return this.#tombstones;
  }

  /** Batches can be published out of order, so the highest index counts. */
  recordFreeze(shard: GroupId, index: number): void {
    const { lastFreezes = {} } = this.#requireMeta();
    this.#putMeta({ lastFreezes: { ...lastFreezes, [shard]: Math.max(index, lastFreezes[shard] ?? 0) } });
  }

  /** Removes a shard from the map, and leaves a tombstone that says where its change history ends. */
  retire({ id: shard, members, joining }: ShardEntry, retiredMs: number): void {
    const epoch = this.changeMap({ kind: 'retired', shard });
    this.dropChange(shard);
    this.#trackOutlastingResizes(shard, false);
    const { [shard]: historyEnd, ...lastFreezes } = this.#requireMeta().lastFreezes ?? {};
    if (historyEnd !== undefined) this.#putMeta({ lastFreezes });
    this.putTombstone({ shard, members: [...members, ...joining], epoch, retiredMs, historyEnd });
  }

  putTombstone(tombstone: Tombstone): void {
    this.#tombstones.set(tombstone.shard, tombstone);
    this.#rows.put(rowKey(RowKind.Tombstone, tombstone.shard), tombstone);
    if (tombstone.shard >= this.nextShard) this.#putMeta({ nextShard: tombstone.shard + 1 });
  }

  dropTombstone(shard: GroupId): void {
    if (this.#tombstones.delete(shard)) this.#rows.delete(rowKey(RowKind.Tombstone, shard));
  }

  /** Membership changes in flight. */
  get changes(): ReadonlyMap<GroupId, MemberChange> {
    return this.#changes;
  }

  putChange(change: MemberChange): void {
    this.#changes.set(change.group, change);
    this.#rows.put(rowKey(RowKind.Change, change.group), change);
  }

  dropChange(group: GroupId): void {
    if (this.#changes.delete(group)) this.#rows.delete(rowKey(RowKind.Change, group));
  }

  /** Drops all membership changes, without taking any of them as completed. */
  dropAllChanges(): void {
    for (const group of [...this.#changes.keys()]) {
      this.dropChange(group);
      this.#trackOutlastingResizes(group, false);
    }
  }

  /** Updates the plans that resize the shard. Call it after a membership change has started or ended. */
  trackResizes(shard: GroupId, completed: boolean): void {
    const plan = this.runningPlan();
    const resize = pendingResizes(plan).find((each) => each.shard === shard);
    if (plan !== null && resize !== undefined) this.#trackResize(plan, resize, completed);
    this.#trackOutlastingResizes(shard, completed);
  }

  #trackOutlastingResizes(shard: GroupId, completed: boolean): void {
    for (const plan of this.plans()) {
      const resize = plan.resizes?.find((each) => each.shard === shard && each.phase === 'outlasting');
      if (resize !== undefined) this.#trackResize(plan, resize, completed);
    }
  }

  #trackResize(plan: PlanState, resize: ShardResize, completed: boolean): void {
    const group = groupOf(this.requireMap(), resize.shard)!;
    const updated: ShardResize =
      completed && hasSize(group, resize.after.length)
        ? { ...resize, after: nodesOf(group), phase: 'done' }
        : { ...resize, phase: this.#changes.has(resize.shard) ? 'changing' : 'waiting' };
    this.putPlan({ ...plan, resizes: plan.resizes!.map((each) => (each === resize ? updated : each)) });
  }

  get lastBackup(): LastBackup | null {
    return this.#lastBackup;
  }

  putLastBackup(backup: LastBackup): void {
    this.#lastBackup = backup;
    this.#rows.put(rowKey(RowKind.LastBackup), backup);
  }

  get settings(): ClusterSettings {
    return this.#settings;
  }

  putSettings(settings: ClusterSettings): void {
    this.#settings = settings;
    this.#rows.put(rowKey(RowKind.Settings), settings);
  }

  // Plans and batches

  plan(id: PlanId): PlanState | null {
    const plan = this.#plans.get(planNumber(id));
    return plan !== undefined && plan.id === id ? plan : null;
  }

  latestPlan(): PlanState | null {
    return this.#plans.get(this.#lastPlan()) ?? null;
  }

  /** The unfinished plan, which may be paused or ending. */
  runningPlan(): PlanState | null {
    const latest = this.latestPlan();
    return latest === null || isFinished(latest) ? null : latest;
  }

  #lastPlan(): number {
    return (this.#meta?.nextPlan ?? 1) - 1;
  }

  /** Newest first. */
  summaries(): PlanSummary[] {
    const all = [...this.#plans.values()].reverse();
    return all.map((plan) => ({ id: plan.id, state: plan.status, createdMs: plan.createdMs }));
  }

  /** Creation time of the newest plan of this kind, or null. */
  lastPlanMs(kind: PlanState['kind']): number | null {
    let last: number | null = null;
    for (const plan of this.#plans.values()) if (plan.kind === kind) last = plan.createdMs;
    return last;
  }

  /** The retained plans, oldest first. */
  plans(): PlanState[] {
    return [...this.#plans.values()];
  }

  shareBy(): ShareBy {
    return shareByAfter(this.plans());
  }

  currentLayout(): SavedLayout {
    return layoutToSave(this.requireMap(), this.#changes, this.shareBy());
  }

  /** Null if the plan has no saved layout. */
  layoutBefore(plan: PlanId): SavedLayout | null {
    return (this.#rows.get(rowKey(RowKind.Layout, planNumber(plan))) as SavedLayout | undefined) ?? null;
  }

  putLayoutBefore(plan: PlanId, layout: SavedLayout): void {
    this.#rows.put(rowKey(RowKind.Layout, planNumber(plan)), layout);
  }

  /** Keeps the plan and its saved layout until another plan is undone. */
  keepUndone(plan: PlanId): void {
    this.#putMeta({ undonePlan: planNumber(plan) });
  }

  /** Null if there is no such plan. */
  undoBasis(id: PlanId): UndoBasis | null {
    const plan = this.plan(id);
    if (plan === null) return null;
    const basis = { plan, running: this.runningPlan()?.id ?? null, later: this.laterPlans(id) };
    if (this.level < LEVEL_5) return basis;
    const layout = this.layoutBefore(id);
    const resizing = [...this.#changes.values()].map(({ group, replicas }) => [group, replicas] as const);
    // An earlier attempt at this undo is not reverted, and neither is a plan that changed nothing.
    const isReverted = (later: PlanState): boolean =>
      undoneBy(later) !== id && (later.pruned || !isNoop(later) || Boolean(later.before?.weights.length));
    const alsoUndone = basis.later.flatMap((later) => (isReverted(this.plan(later.id)!) ? later.id : []));
    return { ...basis, target: layout && { layout, resizing, alsoUndone } };
  }

  /** The moves of all plans after `id`, oldest first. */
  laterPlans(id: PlanId): LaterPlan[] {
    const later = [...this.#plans].filter(([number]) => number > planNumber(id));
    return later.map(([, { id, pruned, moves }]) => ({
      id,
      pruned,
      moves: moves.map(({ from, to, moved }) => ({ from, to, moved })),
    }));
  }

  /**
   * Stores a plan under the next id and prunes the oldest one. With `replaceLast` it overwrites the latest plan, which
   * must have no moves.
   */
  addPlan(plan: Omit<PlanState, 'id'>, slotStats: SlotStatsSnapshot | null, replaceLast: boolean): PlanState {
    const number = this.#lastPlan() + (replaceLast ? 0 : 1);
    this.#putMeta({ nextPlan: number + 1 });
    const added: PlanState = { ...plan, id: `p${number}` };
    this.putPlan(added);
    for (const move of added.moves) this.#rows.put(rowKey(RowKind.Move, number, moveNumber(move)), move);
    if (slotStats !== null) this.#rows.put(rowKey(RowKind.SlotStats, number), slotStats);
    else if (replaceLast) this.#rows.delete(rowKey(RowKind.SlotStats, number));
    this.#prune(number - PLANS_KEPT);
    return added;
  }

  #prune(number: number): void {
    const old = this.#plans.get(number);
    if (old === undefined || old.pruned) return;
    for (const move of old.moves) this.#rows.delete(rowKey(RowKind.Move, number, moveNumber(move)));
    if (this.slotStats(old.id) !== null) this.#rows.delete(rowKey(RowKind.SlotStats, number));
    // Drop everything that grows with the number of shards.
    const details = {
      moves: [],
      newShards: [],
      retiring: [],
      shares: [],
      balance: [],
      warnings: [],
      excludedShards: [],
      ...(old.before && { before: { ...old.before, weights: [] } }),
    };
    this.putPlan({ ...old, ...details, receipts: 0, pruned: true, receiptsToDelete: old.receipts });
    this.#plansBeingPruned.add(number);
  }

  /** Deletes a bounded amount of the history that is past its retention. Runs after every command. */
  sweep(): void {
    if (this.#meta === null) return;
    this.#sweepReceipts();
    this.#sweepSummaries();
    this.#sweepEpochs();
  }

  #sweepSummaries(): void {
    const last = this.#lastPlan() - PLAN_SUMMARIES_KEPT;
    let deleted = 0;
    for (const [number, { id }] of this.#plans) {
      if (number > last || deleted === SWEEP_BATCH || this.#plansBeingPruned.has(number)) return;
      if (number === this.#requireMeta().undonePlan) continue;
      if (this.layoutBefore(id) !== null) this.#rows.delete(rowKey(RowKind.Layout, number));
      this.#plans.delete(number);
      this.#rows.delete(rowKey(RowKind.Plan, number));
      deleted++;
    }
  }

  /** Deletes the oldest full map and its deltas, if none of them is needed. */
  #sweepEpochs(): void {
    const { epoch, prunedBelow = 0 } = this.#requireMeta();
    const end = prunedBelow + FULL_MAP_EVERY;
    if (end > epoch - EPOCHS_KEPT || end > this.#oldestPlanEpoch()) return;
    this.#pruneEpochs(end);
  }

  /** The oldest epoch that the latest plan holds on to, or infinity. */
  #oldestPlanEpoch(): number {
    const plan = this.latestPlan();
    const isRecent = plan !== null && (plan.endedMs === null || this.clockMs < plan.endedMs + PLAN_EPOCHS_KEPT_MS);
    return isRecent && plan.receipts > 0 ? this.receipt(plan.id, 1).epoch - 1 : Number.POSITIVE_INFINITY;
  }

  /** Deletes some receipts of the oldest pruned plan that has any. */
  #sweepReceipts(): void {
    const [number] = this.#plansBeingPruned;
    if (number === undefined) return;
    const { receiptsToDelete = 0, ...plan } = this.#plans.get(number)!;
    const left = Math.max(0, receiptsToDelete - SWEEP_BATCH);
    for (let i = receiptsToDelete; i > left; i--) this.#rows.delete(rowKey(RowKind.Receipt, number, i));
    if (left === 0) this.#plansBeingPruned.delete(number);
    this.putPlan(left === 0 ? plan : { ...plan, receiptsToDelete: left });
  }

  /** The statistics the plan was based on, or null. */
  slotStats(plan: PlanId): SlotStatsSnapshot | null {
    return (this.#rows.get(rowKey(RowKind.SlotStats, planNumber(plan))) as SlotStatsSnapshot | undefined) ?? null;
  }

  /** Does not write the moves. They have their own rows, so that a batch rewrites only one of them. */
  putPlan(plan: PlanState): void {
    const number = planNumber(plan.id);
    this.#plans.set(number, plan);
    this.#rows.put(rowKey(RowKind.Plan, number), { ...plan, moves: [] });
  }

  putMove(id: PlanId, move: PlanMove): void {
    const number = planNumber(id);
    const plan = this.#plans.get(number);
    if (plan === undefined) throw new Error(`invariant: move of unknown plan ${id}`);
    const moves = plan.moves.map((other) => (other.id === move.id ? move : other));
    this.#plans.set(number, { ...plan, moves });
    this.#rows.put(rowKey(RowKind.Move, number, moveNumber(move)), move);
  }

  get batches(): ReadonlyMap<MoveId, SlotBatch> {
    return this.#batches;
  }

  putBatch(batch: SlotBatch): void {
    this.#batches.set(batch.move, batch);
    this.#rows.put(rowKey(RowKind.Batch, batch.move), batch);
  }

  dropBatch(move: MoveId): void {
    this.#batches.delete(move);
    this.#rows.delete(rowKey(RowKind.Batch, move));
  }

  putReceipt(plan: PlanId, number: number, receipt: StoredReceipt): void {
    this.#rows.put(rowKey(RowKind.Receipt, planNumber(plan), number), receipt);
  }

  receipt(plan: PlanId, number: number): StoredReceipt {
    const row = this.#rows.get(rowKey(RowKind.Receipt, planNumber(plan), number));
    if (row === undefined)
      throw new ReplicaCorruptError(`controller state is missing receipt ${number} of plan ${plan}`);
    return row as StoredReceipt;
  }
}
