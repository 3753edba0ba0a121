/**
 * Checks the controller's record of plans and batches against what the shards actually did.
 *
 *   plan start       not a dry run, a forbidden automatic balance or a reused id; weights and placement are as
 *                    requested; sources own the slots they are to give
 *   start_batch      the plan is neither paused nor ending
 *   publish          the receipt matches the source's Freeze and the destination's Install; the source froze no
 *                    other batch at the same time, unless the round was abandoned
 *   batch_aborted    both shards have recorded the abort; it counts as a failure unless it was only postponed
 *   replace_new_shard  the shard owns nothing; none of its batches was installed, and their sources serve again
 *   batch_done       the source has purged the slots; the reported pause covers the time they were frozen
 *   members_changed  the change is durable on a majority; the replica count is as requested; no one is still joining
 *   shard_retired    the shard owns nothing and has purged everything
 *   plan_finished    totals match the receipts; the outcome is as requested (plan-outcome.ts)
 */

import { isWrite, type KvCommand, type KvResult } from '../../../../src/kv/storage/store/index.ts';
import { type Entry, EntryKind, type GroupId } from '../../../../src/raft/index.ts';
import {
  addDigests,
  type BatchReceipt,
  type CheckedCommand,
  type ControllerResult,
  ControllerStateMachine,
  countSlots,
  DRIVER_ENDED,
  decodeControllerCommand,
  eachSlot,
  type FreezeReceipt,
  groupOf,
  groupsOf,
  type MoveId,
  PlanDriver,
  type PlanState,
  type ShardMap,
  type ShardMember,
  type SlotBatch,
  type SlotTotals,
  shardName,
} from '../../../../src/shardctrl/index.ts';
import { DRY_RUN_PAUSE_MS } from '../../common/constants.ts';
import { spyOn, withSpies } from '../../common/spy.ts';
import type { SlotStatus } from '../migration/guards-table.ts';
import { checkAutoSplit } from './auto-split.ts';
import {
  checkArrived,
  checkNoEmptyShard,
  checkOwners,
  checkReshardOutcome,
  checkReshardStart,
  checkSources,
  checkUndone,
} from './plan-outcome.ts';

export interface ControllerAccountingOptions {
  readonly nowMs: () => number;
  /** Returns a slot's status in a shard. */
  readonly statusOf: (group: GroupId, slot: number) => SlotStatus;
  /** True if the shard has no slot in any state. */
  readonly isEmpty: (group: GroupId) => boolean;
  /** Explains why the group's last membership change is not settled, or returns null. */
  readonly unsettled: (group: GroupId) => string | null;
  readonly failed: (what: string) => void;
  /** True if clock rates vary, so a node may measure less time than has passed. */
  readonly clocksDiffer: () => boolean;
  /** Total suspended time of all hosts, which a measured pause may miss. */
  readonly sleptMs: () => number;
}

/** One attempt at a batch, as observed on its shards. */
interface Attempt {
  /** By round. */
  readonly frozen: Map<number, FreezeReceipt>;
  installed: { readonly round: number; readonly index: number; readonly totals: SlotTotals } | null;
  aborted: boolean;
  undone: boolean;
  /** When the slots were frozen, excluding suspended time; null if they are not frozen. */
  frozeMs: number | null;
  longestMs: number;
  /** The shard that was frozen. */
  source: GroupId | null;
  /** True if the source froze another batch at the same time. */
  overlapped: boolean;
  /** True if the driver fenced a round or aborted the import. */
  givenUp: boolean;
  /** The driver generation that started the attempt. */
  readonly driver: number;
}

type PlanCommand = Extract<CheckedCommand, { kind: 'reshard' | 'move' | 'balance' | 'undo_plan' }>;

/** The expected state of the running plan. */
interface RunningPlan {
  readonly id: string;
  paused: boolean;
  ends: boolean;
  readonly request: PlanCommand;
  /** The map when the plan was requested. */
  readonly before: ShardMap;
}

const PAUSE_TOLERANCE_MS = 50;

export class ControllerAccounting {
  readonly #options: ControllerAccountingOptions;
  readonly #attempts = new Map<MoveId, Attempt>();
  /** The requested replica count, by membership change. */
  readonly #replicas = new Map<number, number>();
  #running: RunningPlan | null = null;
  /** Ids of plans that had moves. */
  readonly #moving = new Set<string>();
  /** By plan, the map when it was requested. */
  readonly #mapsBefore = new Map<string, ShardMap>();
  #index = 0;
  #driver = 0;

  constructor(options: ControllerAccountingOptions) {
    this.#options = options;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withSpies(run, [
      spyOn(
        PlanDriver.prototype,
        'start',
        (start) =>
          function (this: PlanDriver) {
            self.newDriver();
            return start.call(this);
          },
      ),
      spyOn(
        ControllerStateMachine.prototype,
        'apply',
        (apply) =>
          function (this: ControllerStateMachine, entry: Entry) {
            return self.#entry(this, entry, () => apply.call(this, entry));
          },
      ),
    ]);
  }

  /** Called when a plan driver starts. It has no earlier measurements, even on the same node. */
  newDriver(): void {
    this.#driver++;
  }

  #attempt(move: MoveId): Attempt {
    const known = this.#attempts.get(move);
    if (known !== undefined) return known;
    const fresh: Attempt = {
      frozen: new Map(),
      installed: null,
      aborted: false,
      undone: false,
      frozeMs: null,
      longestMs: 0,
      source: null,
      overlapped: false,
      givenUp: false,
      driver: this.#driver,
    };
    this.#attempts.set(move, fresh);
    return fresh;
  }

  /** Records a shard command when the first replica applies it. */
  applied(command: KvCommand, result: KvResult, group: GroupId): string | null {
    if (isWrite(command) || !('move' in command)) return null;
    const attempt = this.#attempt(command.move);
    if (command.kind === 'freeze' && result.kind === 'frozen') {
      // A duplicate Freeze does not freeze anything.
      if (!attempt.frozen.has(command.round)) this.#freeze(attempt, group);
      attempt.frozen.set(command.round, result.receipt);
    } else if (command.kind === 'install' && result.kind === 'installed') {
      attempt.installed ??= { round: command.round, index: result.index, totals: result.totals };
      this.#endPause(attempt);
    } else if (command.kind === 'abort_import' && result.kind === 'aborted') attempt.aborted = true;
    else if (command.kind === 'unfreeze' && (result.kind === 'ok' || result.kind === 'undone')) attempt.undone = true;
    if (command.kind === 'thaw' || command.kind === 'unfreeze') this.#endPause(attempt);
    if (command.kind === 'fence' || command.kind === 'abort_import') attempt.givenUp = true;
    return null;
  }

  #awakeMs(): number {
    return this.#options.nowMs() - this.#options.sleptMs();
  }

  #freeze(attempt: Attempt, source: GroupId): void {
    for (const other of this.#attempts.values())
      if (other.frozeMs !== null && other.source === source && other.driver === attempt.driver) other.overlapped = true;
    attempt.frozeMs = this.#awakeMs();
    attempt.source = source;
  }

  #endPause(attempt: Attempt): void {
    if (attempt.frozeMs === null) return;
    attempt.longestMs = Math.max(attempt.longestMs, this.#awakeMs() - attempt.frozeMs);
    attempt.frozeMs = null;
  }

  #entry(machine: ControllerStateMachine, entry: Entry, apply: () => ControllerResult | null): ControllerResult | null {
    if (entry.index <= this.#index || entry.kind !== EntryKind.Command) return apply();
    const decoded = decodeControllerCommand(entry.data);
    if (!decoded.ok) return apply();
    const { command } = decoded;
    const batch = 'move' in command ? machine.batches().find(({ move }) => move === command.move) : undefined;
    const before: Before = {
      batch,
      failures: batch === undefined ? 0 : failuresOf(machine, batch),
      map: isPlanRequest(command) || command.kind === 'replace_new_shard' ? machine.map() : null,
      group: command.kind === 'members_changed' ? groupChanged(machine, command.change) : null,
    };
    const result = apply();
    // Advance only after `apply`, which throws on a corrupt replica. Another replica will apply the entry.
    this.#index = entry.index;
    const violation = result === null ? null : this.#check(machine, command, result, before);
    if (violation !== null)
      this.#options.failed(`controller accounting: ${command.kind} at index ${entry.index}: ${violation}`);
    return result;
  }

  #check(
    machine: ControllerStateMachine,
    command: CheckedCommand,
    result: ControllerResult,
    { batch, failures, map, group }: Before,
  ): string | null {
    if (result.kind === 'plan_started') {
      if (map === null || !isPlanRequest(command)) return `plan ${result.plan} started without a request`;
      return this.#begin(machine, {
        id: result.plan,
        paused: false,
        ends: false,
        request: command,
        before: map,
      });
    }
    if (result.kind === 'published' && command.kind === 'publish' && batch?.phase !== 'published')
      return this.#published(command.move, command.receipt) ?? checkFailuresReset(machine, batch);
    if (result.kind === 'batch_started') return this.#started();
    if (result.kind === 'change_started' && command.kind === 'change_members' && command.replicas !== null)
      this.#replicas.set(result.change, command.replicas);
    if (result.kind !== 'ok') return null;
    switch (command.kind) {
      case 'plan_control':
        return this.#controlled(command.action);
      case 'plan_failed':
        if (this.#running !== null) this.#running.ends = true;
        return null;
      case 'batch_aborted':
        return batch === undefined
          ? 'unknown batch'
          : (this.#aborted(machine, batch) ?? checkFailureCount(batch, failures, failuresOf(machine, batch)));
      case 'replace_new_shard':
        return this.#replaced(machine, command.shard, command.unfrozen, map!);
      case 'batch_done':
        return batch === undefined ? 'unknown batch' : this.#done(machine, batch);
      case 'members_changed':
        return group === null ? null : this.#membersChanged(machine, group);
      case 'shard_retired':
        if (machine.changes().some(({ group: changed }) => changed === command.shard))
          return `retired shard ${shardName(command.shard)} has a pending membership change`;
        return this.#options.isEmpty(command.shard) ? null : `${shardName(command.shard)} has not purged everything`;
      case 'plan_finished':
        return this.#finished(machine, command.plan);
      default:
        return null;
    }
  }

  #membersChanged(machine: ControllerStateMachine, group: ChangedGroup): string | null {
    const expected = group.givenUp ? undefined : this.#replicas.get(group.change);
    const found = groupsOf(machine.map()!).find(([id]) => id === group.id)?.[1];
    if (expected !== undefined && found?.replicas !== expected)
      return `${expected} replicas were requested, but the map has ${found?.replicas}`;
    if (found !== undefined && found.joining.length > 0)
      return `the change has finished, but ${JSON.stringify(found.joining)} are still joining`;
    const first = group.members[0]?.replica;
    if (found !== undefined && found.members.findIndex(({ replica }) => replica === first) > 0)
      return `the preferred leader changed from replica ${first}, still a member, to ${found.members[0]!.replica}`;
    return membersDiffer(machine, group) ? this.#options.unsettled(group.id) : null;
  }

  #begin(machine: ControllerStateMachine, running: RunningPlan): string | null {
    if (this.#running !== null) return `plan ${this.#running.id} is still running`;
    const plan = machine.plan(running.id);
    if (plan === null) return `plan ${running.id} does not exist`;
    if (this.#moving.has(plan.id)) return `plan id ${plan.id} was reused`;
    if (plan.moves.some(({ from, to }) => from === to)) return `plan ${plan.id} moves slots to their current owner`;
    if (plan.moves.length > 0) this.#moving.add(plan.id);
    const { request, before } = running;
    this.#mapsBefore.set(plan.id, before);
    if (plan.maxPauseMs === DRY_RUN_PAUSE_MS) return `plan ${plan.id} was a dry run`;
    if (request.kind === 'balance' && request.auto && !machine.settings().balance.auto)
      return `plan ${plan.id} started while automatic balancing is disabled`;
    const violation =
      checkSources(before, plan.moves) ??
      checkAutoSplit(plan, machine.settings()) ??
      (request.kind === 'reshard'
        ? checkReshardStart({ before, after: asPlanned(machine.map()!, plan), request })
        : null);
    if (violation !== null) return violation;
    // A plan with nothing to do must already satisfy the request.
    if (plan.status === 'done') return this.#checkOutcome(machine.map()!, plan, running);
    this.#running = running;
    return null;
  }

  #started(): string | null {
    if (this.#running === null) return 'no plan is running';
    return this.#running.paused || this.#running.ends ? `plan ${this.#running.id} is paused or ending` : null;
  }

  #controlled(action: 'pause' | 'resume' | 'cancel'): string | null {
    if (this.#running === null) return 'no plan is running';
    if (action === 'cancel') this.#running.ends = true;
    else this.#running.paused = action === 'pause';
    return null;
  }

  #published(move: MoveId, receipt: BatchReceipt): string | null {
    const { installed, frozen, overlapped, givenUp, driver, source } = this.#attempt(move);
    if (installed === null) return `move ${move} was never installed`;
    if (overlapped && !givenUp && driver === this.#driver)
      return `${shardName(source!)} froze something else while slots of move ${move} were frozen`;
    const froze = frozen.get(installed.round);
    if (froze === undefined) return `move ${move} was installed in round ${installed.round}, which was never frozen`;
    const expected = [
      froze.keys,
      froze.bytes,
      froze.idempotencyRecords,
      froze.digest,
      froze.revision,
      froze.clockMs,
      froze.index,
      installed.totals.digest,
      installed.index,
    ];
    const found = [
      receipt.keys,
      receipt.bytes,
      receipt.idempotencyRecords,
      receipt.sourceDigest,
      receipt.revision,
      receipt.freezeClockMs,
      receipt.freezeIndex,
      receipt.destinationDigest,
      receipt.installIndex,
    ];
    return JSON.stringify(found) === JSON.stringify(expected)
      ? null
      : `the receipt of move ${move} says ${found.join(', ')}; its shards said ${expected.join(', ')}`;
  }

  #aborted(machine: ControllerStateMachine, { plan, planMove, move, to, split }: SlotBatch): string | null {
    const { aborted, undone, installed } = this.#attempt(move);
    if (installed !== null) return `move ${move} was installed`;
    const next = split ? machine.plan(plan)!.moves.find(({ id }) => id === planMove)!.to : to;
    this.#rename(to, next);
    if (!aborted && !split) return `the destination of move ${move} has not recorded the abort`;
    return undone ? null : `the source of move ${move} has not resumed serving`;
  }

  #replaced(
    machine: ControllerStateMachine,
    shard: GroupId,
    moves: readonly MoveId[],
    before: ShardMap,
  ): string | null {
    const next = machine.map()!.shards.find(({ id }) => groupOf(before, id) === undefined);
    this.#rename(shard, next?.id ?? shard);
    if (before.shards.some(({ id, slots }) => id === shard && slots.length > 0))
      return `${shardName(shard)} owns slots`;
    const unsafe = moves.find((move) => this.#attempt(move).installed !== null || !this.#attempt(move).undone);
    return unsafe === undefined ? null : `move ${unsafe} was installed, or its source has not resumed serving`;
  }

  /** A shard that replaces a new one also takes its place in the request. */
  #rename(old: GroupId, next: GroupId): void {
    const running = this.#running;
    if (running?.request.kind !== 'reshard') return;
    const weights = running.request.weights.map(([id, weight]) => [id === old ? next : id, weight] as const);
    this.#running = { ...running, request: { ...running.request, weights } };
  }

  #done(machine: ControllerStateMachine, { plan, receipt, move, from, slots }: SlotBatch): string | null {
    for (const slot of eachSlot(slots)) {
      const slotStatus = this.#options.statusOf(from, slot);
      if (slotStatus.move === move)
        return `${shardName(from)} has not purged slot ${slot}: ${JSON.stringify(slotStatus)}`;
    }
    const { longestMs, driver } = this.#attempt(move);
    // A driver that took over can only estimate the pause from timestamps.
    if (driver !== this.#driver || this.#options.clocksDiffer()) return null;
    const { pauseMs } = machine.receipts(plan)[receipt - 1] ?? { pauseMs: null };
    return (pauseMs ?? 0) + PAUSE_TOLERANCE_MS < longestMs
      ? `move ${move} reports a pause of ${pauseMs} ms; its slots were frozen for ${longestMs} ms`
      : null;
  }

  #finished(machine: ControllerStateMachine, id: string): string | null {
    const running = this.#running;
    this.#running = null;
    const plan = machine.plan(id);
    if (plan === null || running?.id !== id) return `plan ${id} did not run`;
    return checkTotals(machine, plan) ?? this.#checkOutcome(machine.map()!, plan, running);
  }

  #checkOutcome(after: ShardMap, plan: PlanState, { request, before }: RunningPlan): string | null {
    const violation = checkOwners(before, after, plan.moves);
    if (violation !== null) return violation;
    if (plan.status !== 'done') return checkNoEmptyShard(after, plan);
    switch (request.kind) {
      case 'reshard':
        return checkReshardOutcome({ before, after, request }, plan.moves);
      case 'move':
        return checkArrived(after, request.slots, request.to);
      case 'balance':
        return request.moves.reduce<string | null>(
          (found, move) => found ?? checkArrived(after, move.slots, move.to),
          null,
        );
      case 'undo_plan':
        return checkUndone(this.#mapsBefore.get(request.plan)!, after, plan);
    }
  }
}

/** Gives new shards their planned members. One that is split off starts on the nodes of its source instead. */
const asPlanned = (map: ShardMap, { newShards }: PlanState): ShardMap => ({
  ...map,
  shards: map.shards.map((shard) => ({
    ...shard,
    members: (newShards.find(({ id }) => id === shard.id) ?? shard).members,
  })),
});

/** Controller state captured before an entry is applied. */
interface Before {
  /** The batch that the command refers to. */
  readonly batch: SlotBatch | undefined;
  /** Failed attempts of that batch's move. */
  readonly failures: number;
  /** Set if the command requests a plan. */
  readonly map: ShardMap | null;
  /** Set if the command finishes a membership change. */
  readonly group: ChangedGroup | null;
}

interface ChangedGroup {
  readonly change: number;
  readonly givenUp: boolean;
  readonly id: GroupId;
  readonly members: readonly ShardMember[];
}

const membersOf = (machine: ControllerStateMachine, id: GroupId): readonly ShardMember[] => {
  const map = machine.map();
  return (map === null ? undefined : groupOf(map, id))?.members ?? [];
};

function groupChanged(machine: ControllerStateMachine, change: number): ChangedGroup | null {
  const found = machine.changes().find((one) => one.id === change);
  if (found === undefined) return null;
  const { group: id, givenUp } = found;
  return { change, givenUp: givenUp !== null, id, members: membersOf(machine, id) };
}

const anyHasLeft = (before: readonly ShardMember[], now: readonly ShardMember[]): boolean =>
  before.some(({ replica }) => !now.some((member) => member.replica === replica));

/**
 * Additions count too: a group grown from two to three needs both old members if it restarts in the old configuration.
 */
function membersDiffer(machine: ControllerStateMachine, { id, members }: ChangedGroup): boolean {
  const now = membersOf(machine, id);
  return now.length !== members.length || anyHasLeft(members, now);
}

const isPlanRequest = (command: CheckedCommand): command is PlanCommand =>
  ['reshard', 'move', 'balance', 'undo_plan'].includes(command.kind);

const failuresOf = (machine: ControllerStateMachine, { plan, planMove }: SlotBatch): number =>
  machine.plan(plan)?.moves.find(({ id }) => id === planMove)?.failures ?? 0;

/** A success must reset the failure count, since only consecutive failures end a plan. */
function checkFailuresReset(machine: ControllerStateMachine, batch: SlotBatch | undefined): string | null {
  const failures = batch === undefined ? 0 : failuresOf(machine, batch);
  return failures === 0 ? null : `${failures} earlier failures are still counted`;
}

function checkFailureCount({ reason }: SlotBatch, before: number, after: number): string | null {
  const expected = reason === DRIVER_ENDED ? before : before + 1;
  return after === expected ? null : `expected ${expected} failed attempts (last: ${reason}), found ${after}`;
}

/** Checks that each move's totals equal the sum of its receipts. */
function checkTotals(machine: ControllerStateMachine, plan: PlanState): string | null {
  const receipts = machine.receipts(plan.id);
  for (const move of plan.moves) {
    const own = receipts.filter(({ planMove }) => planMove === move.id);
    const add = (of: (receipt: (typeof own)[number]) => number): number => own.reduce((sum, one) => sum + of(one), 0);
    const expected = [
      add((one) => one.keys),
      add((one) => one.bytes),
      own.reduce((sum, one) => addDigests(sum, one.sourceDigest), '0'.repeat(32)),
      add((one) => countSlots(one.slots)),
    ];
    const found = [move.keys, move.bytes, move.digest, countSlots(move.moved)];
    if (JSON.stringify(found) !== JSON.stringify(expected))
      return `move ${move.id} says ${found.join(', ')}; its receipts come to ${expected.join(', ')}`;
  }
  return null;
}
