/**
 * Audits the receipts of a finished plan. It checks that each receipt is consistent, that together they match the
 * plan's moves and the epoch history, and that later plans account for the slots' current owners.
 */

import type { GroupId } from '../../raft/index.ts';
import type { OwnerChange } from '../model/map-delta.ts';
import {
  addDigests,
  type PlanId,
  type PlanMove,
  type PlanState,
  type StoredReceipt,
  ZERO_DIGEST,
} from '../model/plan.ts';
import { type ShardMap, shardName } from '../model/shard-map.ts';
import {
  ALL_SLOTS,
  eachSlot,
  equalSlots,
  filterSlots,
  formatSlots,
  includesSlots,
  intersectSlots,
  NO_SLOTS,
  SLOT_COUNT,
  type SlotRanges,
  slotsOf,
  subtractSlots,
  unionSlots,
} from '../model/slot-ranges.ts';

/** A receipt and the ownership change of its epoch, if there was one. */
export interface AuditedReceipt {
  readonly receipt: StoredReceipt;
  readonly change: OwnerChange | 'pruned' | null;
}

/** A later plan, which may have moved the same slots again. */
export interface LaterPlan {
  readonly id: PlanId;
  /** True if its moves are no longer available. */
  readonly pruned: boolean;
  readonly moves: readonly Pick<PlanMove, 'from' | 'to' | 'moved'>[];
}

interface AuditFault {
  readonly slots: SlotRanges;
  readonly detail: string;
}

export interface AuditResult {
  readonly faults: readonly AuditFault[];
  /** Descriptions of the checks that could not be made. */
  readonly unchecked: readonly string[];
  /** Per source, the slots it gave up and has not regained. It must hold no data for them. */
  readonly vacatedSlots: ReadonlyMap<GroupId, SlotRanges>;
  /** Per shard, the highest log index in any receipt. The shard must have reached it. */
  readonly highestIndexes: ReadonlyMap<GroupId, number>;
}

interface FreezePoint {
  readonly number: number;
  readonly index: number;
  readonly revision: number;
  readonly clockMs: number;
}

const MAX_FAULTS = 200;

export class ReceiptAudit {
  readonly #plan: PlanState;
  readonly #faults: AuditFault[] = [];
  /** Totals by plan move id. */
  readonly #totals = new Map<string, { slots: SlotRanges; keys: number; bytes: number; digest: string }>();
  readonly #freezes = new Map<GroupId, FreezePoint[]>();
  readonly #installs = new Map<GroupId, Set<number>>();
  readonly #highestIndexes = new Map<GroupId, number>();
  /** Expected owner by slot; 0 if this plan did not move the slot. */
  readonly #owner = new Int32Array(SLOT_COUNT);
  #epoch = 0;
  #pruned = 0;
  checked = 0;
  keys = 0;
  bytes = 0;

  constructor(plan: PlanState) {
    this.#plan = plan;
  }

  #fault(slots: SlotRanges, detail: string): void {
    if (this.#faults.length < MAX_FAULTS) this.#faults.push({ slots, detail });
  }

  /** Receipts must be added in order. */
  add({ receipt, change }: AuditedReceipt): void {
    const number = ++this.checked;
    const { slots, planMove } = receipt;
    const report = (detail: string): void => this.#fault(slots, `receipt ${number} of ${planMove}: ${detail}`);
    this.keys += receipt.keys;
    this.bytes += receipt.bytes;
    checkReceipt(receipt, report);
    if (receipt.epoch <= this.#epoch) report(`epoch ${receipt.epoch} is not after the previous receipt's epoch`);
    this.#epoch = Math.max(this.#epoch, receipt.epoch);
    const move = this.#plan.moves.find(({ id }) => id === planMove);
    if (move === undefined) return report(`plan ${this.#plan.id} has no such move`);
    if (change === 'pruned') this.#pruned++;
    else checkOwnerChange(move, receipt, change, report);
    this.#addToTotals(move, receipt, report);
    this.#recordIndexes(number, move, receipt, report);
  }

  #addToTotals(move: PlanMove, receipt: StoredReceipt, report: (detail: string) => void): void {
    const { slots, keys, bytes, sourceDigest } = receipt;
    if (!includesSlots(move.slots, slots)) report('it has slots that are not in its move');
    const before = this.#totals.get(move.id) ?? { slots: NO_SLOTS, keys: 0, bytes: 0, digest: ZERO_DIGEST };
    const duplicates = intersectSlots(before.slots, slots);
    if (duplicates.length > 0) report(`slots ${formatSlots(duplicates)} already have a receipt`);
    this.#totals.set(move.id, {
      slots: unionSlots(before.slots, slots),
      keys: before.keys + keys,
      bytes: before.bytes + bytes,
      digest: addDigests(before.digest, sourceDigest),
    });
    for (const slot of eachSlot(slots)) this.#owner[slot] = move.to;
  }

  #recordIndexes(
    number: number,
    { from, to }: PlanMove,
    receipt: StoredReceipt,
    report: (detail: string) => void,
  ): void {
    const { freezeIndex, installIndex, revision, freezeClockMs } = receipt;
    this.#freezes.getOrInsert(from, []).push({ number, index: freezeIndex, revision, clockMs: freezeClockMs });
    const installs = this.#installs.getOrInsert(to, new Set());
    if (installs.has(installIndex)) report(`duplicate install index ${installIndex} in ${shardName(to)}`);
    installs.add(installIndex);
    this.#highestIndexes.set(from, Math.max(this.#highestIndexes.get(from) ?? 0, freezeIndex));
    this.#highestIndexes.set(to, Math.max(this.#highestIndexes.get(to) ?? 0, installIndex));
  }

  /** Runs the checks that span receipts. `map` and `later` must be current, and no plan may be running. */
  finish(map: ShardMap, later: readonly LaterPlan[]): AuditResult {
    if (this.checked !== this.#plan.receipts)
      this.#fault(NO_SLOTS, `expected ${this.#plan.receipts} receipts, found ${this.checked}`);
    for (const move of this.#plan.moves) this.#checkMove(move);
    for (const [source, points] of this.#freezes) this.#checkFreezeOrder(source, points);
    this.#checkMap(map);
    const moved = this.#movedSlots();
    const unchecked = [...this.#checkOwners(map, later)];
    if (this.#pruned > 0) unchecked.push(`map changes of ${this.#pruned} of the receipts: their epochs were pruned`);
    return {
      faults: this.#faults,
      unchecked,
      vacatedSlots: this.#vacatedSlots(map, moved),
      highestIndexes: this.#highestIndexes,
    };
  }

  #movedSlots(): ReadonlyMap<GroupId, SlotRanges> {
    const moved = new Map<GroupId, SlotRanges>();
    for (const { id, from } of this.#plan.moves) {
      const slots = this.#totals.get(id)?.slots ?? NO_SLOTS;
      if (slots.length > 0) moved.set(from, unionSlots(moved.get(from) ?? NO_SLOTS, slots));
    }
    return moved;
  }

  #checkMove(move: PlanMove): void {
    const { slots, keys, bytes, digest } = this.#totals.get(move.id) ?? EMPTY;
    const report = (detail: string): void => this.#fault(move.slots, `move ${move.id}: ${detail}`);
    if (!equalSlots(slots, move.moved)) {
      const mismatched = unionSlots(subtractSlots(slots, move.moved), subtractSlots(move.moved, slots));
      report(`receipts and move disagree on slots ${formatSlots(mismatched)}`);
    }
    if (keys !== move.keys || bytes !== move.bytes)
      report(`receipts add up to ${keys} keys, ${bytes} bytes, the move says ${move.keys} and ${move.bytes}`);
    if (digest !== move.digest) report(`receipts add up to digest ${digest}, the move says ${move.digest}`);
    const contradicted = unionSlots(subtractSlots(move.forward, slots), intersectSlots(move.undone, slots));
    if (contradicted.length > 0)
      report(`recorded batch outcomes contradict the receipts for slots ${formatSlots(contradicted)}`);
  }

  /** Revision and clock must not decrease along a source's log. */
  #checkFreezeOrder(source: GroupId, points: FreezePoint[]): void {
    points.sort((a, b) => a.index - b.index);
    for (let i = 1; i < points.length; i++) {
      const [before, now] = [points[i - 1]!, points[i]!];
      const which = `receipts ${before.number} and ${now.number}: in the log of ${shardName(source)}`;
      if (before.index === now.index) this.#fault(NO_SLOTS, `${which} both were frozen at index ${now.index}`);
      else if (now.revision < before.revision || now.clockMs < before.clockMs)
        this.#fault(NO_SLOTS, `${which} revision or clock went back between ${before.index} and ${now.index}`);
    }
  }

  /** Checks that every slot has one owner. Goes slot by slot, because range unions are slow with many shards. */
  #checkMap(map: ShardMap): void {
    const owned = new Set<number>();
    for (const { id, slots } of map.shards) {
      const own = [...eachSlot(slots)];
      const duplicates = own.filter((slot) => owned.has(slot));
      if (duplicates.length > 0)
        this.#fault(
          slotsOf(duplicates),
          `slots owned by both ${shardName(id)} and another shard in epoch ${map.epoch}`,
        );
      for (const slot of own) owned.add(slot);
    }
    if (owned.size === SLOT_COUNT) return;
    this.#fault(subtractSlots(ALL_SLOTS, slotsOf(owned)), `slots have no owner in epoch ${map.epoch}`);
  }

  /** Replays later plans and compares the result with the current owners. Returns the checks it had to skip. */
  #checkOwners(map: ShardMap, later: readonly LaterPlan[]): readonly string[] {
    const pruned = later.filter((plan) => plan.pruned).map(({ id }) => id);
    if (pruned.length > 0) {
      return [`current slot owners: the moves of ${pruned.join(', ')} are no longer kept`];
    }
    for (const { id, moves } of later) {
      for (const { from, to, moved } of moves) {
        const mismatched: number[] = [];
        for (const slot of eachSlot(moved)) {
          if (this.#owner[slot] === 0) continue;
          if (this.#owner[slot] !== from) mismatched.push(slot);
          this.#owner[slot] = to;
        }
        if (mismatched.length > 0)
          this.#fault(slotsOf(mismatched), `${id} moved slots from ${shardName(from)}, which did not own them`);
      }
    }
    for (const { id, slots } of map.shards) {
      const mismatched = filterSlots(slots, (slot) => this.#owner[slot] !== 0 && this.#owner[slot] !== id);
      if (mismatched.length > 0)
        this.#fault(slotsOf(mismatched), `${shardName(id)} owns slots that no plan moved there`);
    }
    return [];
  }

  /** Skips retired sources. */
  #vacatedSlots(map: ShardMap, moved: ReadonlyMap<GroupId, SlotRanges>): ReadonlyMap<GroupId, SlotRanges> {
    const vacated = new Map<GroupId, SlotRanges>();
    for (const [source, slots] of moved) {
      const shard = map.shards.find(({ id }) => id === source);
      if (shard !== undefined) vacated.set(source, subtractSlots(slots, shard.slots));
    }
    return vacated;
  }
}

const EMPTY = { slots: NO_SLOTS, keys: 0, bytes: 0, digest: ZERO_DIGEST };

/** Checks one receipt in isolation. */
function checkReceipt(receipt: StoredReceipt, report: (detail: string) => void): void {
  const { sourceDigest, destinationDigest, freezeIndex, installIndex, slots } = receipt;
  if (sourceDigest !== destinationDigest)
    report(`the source had digest ${sourceDigest}, the destination ${destinationDigest}`);
  if (freezeIndex < 1 || installIndex < 1) report(`frozen at index ${freezeIndex}, installed at ${installIndex}`);
  if (slots.length === 0) report('it has no slots');
  const records = receipt.keys + receipt.idempotencyRecords;
  const empty = records === 0;
  if (empty !== (receipt.bytes === 0) || empty !== (sourceDigest === ZERO_DIGEST))
    report(`inconsistent totals: ${records} records, ${receipt.bytes} bytes, digest ${sourceDigest}`);
}

function checkOwnerChange(
  { from, to }: PlanMove,
  { epoch, slots }: StoredReceipt,
  change: OwnerChange | null,
  report: (detail: string) => void,
): void {
  const route = `${shardName(from)} to ${shardName(to)}`;
  if (change === null) return report(`epoch ${epoch} moved no slots from ${route}`);
  if (change.from !== from || change.to !== to || !equalSlots(change.slots, slots))
    report(
      `epoch ${epoch} moved slots ${formatSlots(change.slots)} from ${shardName(change.from)} to ` +
        `${shardName(change.to)}`,
    );
}
