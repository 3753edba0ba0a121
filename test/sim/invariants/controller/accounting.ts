/**
 * The controller's books are true: what its log says of plans and batches, against what shards have done. Stands in front of
 * `ControllerStateMachine.apply` while a simulation runs, and is told of every command of a move that a shard applies.
 *
 *   a plan begins  not what was only to be shown, nor by itself where that is not allowed, nor in place of one that has moved something; its
 *                  weights and places are those asked for, and its sources own what they are to give
 *   start_batch    not while the plan is paused or ends
 *   publish        what its receipt says is what the source was frozen with and the destination has installed (invariant 8); nothing else
 *                  of that source was frozen meanwhile, unless it was to be thawed or undone by then (F62)
 *   batch_aborted  the destination has recorded the abort, and the source serves again; it counts as a failure of its move, so that the
 *                  plan gives up some day, unless nothing but its driver was lost
 *   batch_done     nothing of the move is left at the source; the receipt's pause is no shorter than that of its slots
 *   members_changed  a majority of the members knows of it for good (F18); as many replicas are
 *                  kept from now on as were asked for, and nobody is still to join
 *   shard_retired  the shard owns nothing and has purged everything
 *   plan_finished  sums are those of the receipts, and slots are where its moves have brought them; done: what was asked for has
 *                  come about, as even as it has to be and with no move too many (shares.ts), and sources have been told to give back
 *                  the space of what has left them (F61)
 */
import { isWrite, type KvCommand, type KvResult } from '../../../../src/kv/store/index.js';
import { type Entry, EntryKind, type GroupId } from '../../../../src/raft/index.js';
import {
  addDigests,
  type Batch,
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
  type SlotTotals,
  shardName,
} from '../../../../src/shardctrl/index.js';
import { standIn, withStandIns } from '../../common/spy.js';
import type { Place } from '../migration/guards-table.js';
import { arrivedFault, begunFault, ownersFault, reshardFault, sourcesFault } from './plan-outcome.js';

export interface BooksOptions {
  readonly nowMs: () => number;
  /** Where a slot stands in a shard. */
  readonly placeOf: (group: GroupId, slot: number) => Place;
  /** No slot of this shard stands anywhere: nothing is left in it. */
  readonly isBlank: (group: GroupId) => boolean;
  /** How often replicas of this shard have been told to give space back. */
  readonly reclaims: (group: GroupId) => number;
  /** What is missing until no restart can make the group need those who have left it; null: nothing. */
  readonly unsettled: (group: GroupId) => string | null;
  readonly failed: (what: string) => void;
  /** A node may measure less than the time that has passed. */
  readonly clocksDiffer: () => boolean;
  /** For how long machines have slept until now, all together: whoever measured a pause meanwhile may have slept through it. */
  readonly sleptMs: () => number;
}

/** One attempt at a batch, as its shards saw it. */
interface Attempt {
  /** By round. */
  readonly frozen: Map<number, FreezeReceipt>;
  installed: { readonly round: number; readonly index: number; readonly sums: SlotTotals } | null;
  aborted: boolean;
  undone: boolean;
  /** Since when its slots are frozen, by time that nobody has slept through; null: they are not. */
  frozeMs: number | null;
  longestMs: number;
  /** The shard that was frozen. */
  source: GroupId | null;
  /** Its source froze something else meanwhile. */
  beside: boolean;
  /** Its driver has given that round up, or all of it. */
  givenUp: boolean;
  /** Who drove it when it began. */
  readonly office: number;
}

type PlanCommand = Extract<CheckedCommand, { kind: 'reshard' | 'move' | 'balance' }>;

/** What the plan that runs has been told. */
interface Course {
  readonly id: string;
  paused: boolean;
  ends: boolean;
  readonly asked: PlanCommand;
  /** As it was asked for. */
  readonly before: ShardMap;
  /** By shard, before it began. */
  readonly reclaims: ReadonlyMap<GroupId, number>;
}

/** Dry runs ask for this pause, and nobody else does: no plan may ever have it. */
export const SHOWN_ONLY_PAUSE_MS = 59_999;

const LATE_MS = 50;

export class Books {
  readonly #options: BooksOptions;
  readonly #attempts = new Map<MoveId, Attempt>();
  /** How many replicas there are to be after a change, where that was said. */
  readonly #replicas = new Map<number, number>();
  #course: Course | null = null;
  /** Plans that had something to move. */
  readonly #moving = new Set<string>();
  #index = 0;
  #office = 0;

  constructor(options: BooksOptions) {
    this.#options = options;
  }

  /** Listens while `run` runs; one simulation at a time in a process. */
  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withStandIns(run, [
      standIn(
        PlanDriver.prototype,
        'start',
        (start) =>
          function (this: PlanDriver) {
            self.newDriver();
            return start.call(this);
          },
      ),
      standIn(
        ControllerStateMachine.prototype,
        'apply',
        (apply) =>
          function (this: ControllerStateMachine, entry: Entry) {
            return self.#entry(this, entry, () => apply.call(this, entry));
          },
      ),
    ]);
  }

  /** What was measured before is not known any more: also where the same node drives on, after a leadership that it kept. */
  newDriver(): void {
    this.#office++;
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
      beside: false,
      givenUp: false,
      office: this.#office,
    };
    this.#attempts.set(move, fresh);
    return fresh;
  }

  // ---------------------------------------------------------------------------------------------------------- the shards

  /** The first time that a shard's entry is applied. What is wrong, or null. */
  applied(command: KvCommand, answer: KvResult, group: GroupId): string | null {
    if (isWrite(command) || !('move' in command)) return null;
    const attempt = this.#attempt(command.move);
    if (command.kind === 'freeze' && answer.kind === 'frozen') {
      // Told again, also long after, it froze nothing.
      if (!attempt.frozen.has(command.round)) this.#freeze(attempt, group);
      attempt.frozen.set(command.round, answer.receipt);
    } else if (command.kind === 'install' && answer.kind === 'installed') {
      attempt.installed ??= { round: command.round, index: answer.index, sums: answer.sums };
      this.#melt(attempt);
    } else if (command.kind === 'abort_import' && answer.kind === 'aborted') attempt.aborted = true;
    else if (command.kind === 'unfreeze' && (answer.kind === 'ok' || answer.kind === 'undone')) attempt.undone = true;
    if (command.kind === 'thaw' || command.kind === 'unfreeze') this.#melt(attempt);
    if (command.kind === 'bar' || command.kind === 'abort_import') attempt.givenUp = true;
    return null;
  }

  #awakeMs(): number {
    return this.#options.nowMs() - this.#options.sleptMs();
  }

  #freeze(attempt: Attempt, source: GroupId): void {
    for (const other of this.#attempts.values())
      if (other.frozeMs !== null && other.source === source && other.office === attempt.office) other.beside = true;
    attempt.frozeMs = this.#awakeMs();
    attempt.source = source;
  }

  #melt(attempt: Attempt): void {
    if (attempt.frozeMs === null) return;
    attempt.longestMs = Math.max(attempt.longestMs, this.#awakeMs() - attempt.frozeMs);
    attempt.frozeMs = null;
  }

  // ------------------------------------------------------------------------------------------------------ the controller

  #entry(machine: ControllerStateMachine, entry: Entry, apply: () => ControllerResult | null): ControllerResult | null {
    if (entry.index <= this.#index || entry.kind !== EntryKind.Command) return apply();
    const decoded = decodeControllerCommand(entry.data);
    if (!decoded.ok) return apply();
    const { command } = decoded;
    const batch = 'move' in command ? machine.batches().find(({ move }) => move === command.move) : undefined;
    const before: Before = {
      batch,
      failures: batch === undefined ? 0 : failuresOf(machine, batch),
      map: asksForPlan(command) ? machine.map() : null,
      group: command.kind === 'members_changed' ? groupChanged(machine, command.change) : null,
    };
    const result = apply();
    // Not before: where rows are rotten nothing was applied, and others will.
    this.#index = entry.index;
    const wrong = result === null ? null : this.#judge(machine, command, result, before);
    if (wrong !== null) this.#options.failed(`books: ${command.kind} at index ${entry.index}: ${wrong}`);
    return result;
  }

  #judge(
    machine: ControllerStateMachine,
    command: CheckedCommand,
    result: ControllerResult,
    { batch, failures, map, group }: Before,
  ): string | null {
    if (result.kind === 'plan_started') {
      if (map === null || !asksForPlan(command)) return `plan ${result.plan} was begun by nobody`;
      const reclaims = new Map(map.shards.map(({ id }) => [id, this.#options.reclaims(id)]));
      return this.#begin(machine, {
        id: result.plan,
        paused: false,
        ends: false,
        asked: command,
        before: map,
        reclaims,
      });
    }
    if (result.kind === 'published' && command.kind === 'publish' && batch?.phase !== 'published')
      return this.#published(command.move, command.receipt) ?? forgivenFault(machine, batch);
    if (result.kind === 'batch_started') return this.#started();
    if (result.kind === 'change_started' && command.kind === 'change_members' && command.replicas !== null)
      this.#replicas.set(result.change, command.replicas);
    if (result.kind !== 'ok') return null;
    switch (command.kind) {
      case 'plan_control':
        return this.#steered(command.action);
      case 'plan_failed':
        if (this.#course !== null) this.#course.ends = true;
        return null;
      case 'batch_aborted':
        return batch === undefined
          ? 'there was no such batch'
          : (this.#aborted(command.move) ?? failuresFault(batch, failures, failuresOf(machine, batch)));
      case 'batch_done':
        return batch === undefined ? 'there was no such batch' : this.#done(machine, batch);
      case 'members_changed':
        return group === null ? null : this.#membersChanged(machine, group);
      case 'shard_retired':
        if (machine.changes().some(({ group: changed }) => changed === command.shard))
          return `the members of ${shardName(command.shard)} are to be changed for ever`;
        return this.#options.isBlank(command.shard) ? null : `${shardName(command.shard)} has not purged everything`;
      case 'plan_finished':
        return this.#finished(machine, command.plan);
      default:
        return null;
    }
  }

  #membersChanged(machine: ControllerStateMachine, group: ChangedGroup): string | null {
    const due = group.givenUp ? undefined : this.#replicas.get(group.change);
    const found = groupsOf(machine.map()!).find(([id]) => id === group.id)?.[1];
    if (due !== undefined && found?.replicas !== due)
      return `${due} replicas were asked for, ${found?.replicas} are kept`;
    if (found !== undefined && found.joining.length > 0)
      return `nothing changes any more, and ${JSON.stringify(found.joining)} are still to join`;
    const first = group.members[0]?.replica;
    if (found !== undefined && found.members.findIndex(({ replica }) => replica === first) > 0)
      return `replica ${first} was to lead, and is still a member: now it is ${found.members[0]!.replica}`;
    return areOthers(machine, group) ? this.#options.unsettled(group.id) : null;
  }

  #begin(machine: ControllerStateMachine, course: Course): string | null {
    if (this.#course !== null) return `plan ${this.#course.id} runs`;
    const plan = machine.plan(course.id);
    if (plan === null) return `plan ${course.id} is not there`;
    if (this.#moving.has(plan.id)) return `plan ${plan.id} is another now: what it has moved is forgotten`;
    if (plan.moves.some(({ from, to }) => from === to)) return `plan ${plan.id} moves slots to where they are`;
    if (plan.moves.length > 0) this.#moving.add(plan.id);
    const { asked, before } = course;
    if (plan.max_pause_ms === SHOWN_ONLY_PAUSE_MS) return `plan ${plan.id} was only to be shown`;
    if (asked.kind === 'balance' && asked.auto && !machine.settings().balance.auto)
      return `plan ${plan.id} balances by itself, which nobody has allowed`;
    const wrong =
      sourcesFault(before, plan.moves) ??
      (asked.kind === 'reshard' ? begunFault({ before, after: machine.map()!, asked }) : null);
    if (wrong !== null) return wrong;
    // There was nothing to do: that must be true.
    if (plan.status === 'done') return endFault(machine.map()!, plan, course);
    this.#course = course;
    return null;
  }

  #started(): string | null {
    if (this.#course === null) return 'no plan runs';
    return this.#course.paused || this.#course.ends ? `plan ${this.#course.id} is paused, or ends` : null;
  }

  #steered(action: 'pause' | 'resume' | 'cancel'): string | null {
    if (this.#course === null) return 'no plan runs';
    if (action === 'cancel') this.#course.ends = true;
    else this.#course.paused = action === 'pause';
    return null;
  }

  #published(move: MoveId, receipt: BatchReceipt): string | null {
    const { installed, frozen, beside, givenUp, office, source } = this.#attempt(move);
    if (installed === null) return `nobody has installed move ${move}`;
    if (beside && !givenUp && office === this.#office)
      return `${shardName(source!)} froze something else while slots of move ${move} were frozen`;
    const froze = frozen.get(installed.round);
    if (froze === undefined) return `move ${move} was installed in round ${installed.round}, which was never frozen`;
    const due = [
      froze.keys,
      froze.bytes,
      froze.idempotencyRecords,
      froze.digest,
      froze.revision,
      froze.clock_ms,
      froze.index,
      installed.sums.digest,
      installed.index,
    ];
    const found = [
      receipt.keys,
      receipt.bytes,
      receipt.idempotencyRecords,
      receipt.sourceDigest,
      receipt.revision,
      receipt.freeze_clock_ms,
      receipt.freezeIndex,
      receipt.destinationDigest,
      receipt.installIndex,
    ];
    return JSON.stringify(found) === JSON.stringify(due)
      ? null
      : `the receipt of move ${move} says ${found.join(', ')}; its shards said ${due.join(', ')}`;
  }

  #aborted(move: MoveId): string | null {
    const { aborted, undone } = this.#attempt(move);
    if (!aborted) return `the destination of move ${move} has not recorded the abort`;
    return undone ? null : `the source of move ${move} does not serve again`;
  }

  #done(machine: ControllerStateMachine, { plan, receipt, move, from, slots }: Batch): string | null {
    for (const slot of eachSlot(slots)) {
      const place = this.#options.placeOf(from, slot);
      if (place.move === move) return `${shardName(from)} is not rid of slot ${slot}: ${JSON.stringify(place)}`;
    }
    const { longestMs, office } = this.#attempt(move);
    // A driver that took over knows of the last pause only what stamps say.
    if (office !== this.#office || this.#options.clocksDiffer()) return null;
    const { pause_ms: pauseMs } = machine.receipts(plan)[receipt - 1] ?? { pause_ms: null };
    return (pauseMs ?? 0) + LATE_MS < longestMs
      ? `move ${move} tells of a pause of ${pauseMs} ms; its slots were frozen for ${longestMs} ms`
      : null;
  }

  #finished(machine: ControllerStateMachine, id: string): string | null {
    const course = this.#course;
    this.#course = null;
    const plan = machine.plan(id);
    if (plan === null || course?.id !== id) return `plan ${id} did not run`;
    return (
      sumsFault(machine, plan) ?? endFault(machine.map()!, plan, course) ?? this.#spaceFault(machine, plan, course)
    );
  }

  /**
   * Of a plan that nobody has ended. Shards that are retired lose their files as a whole. So does a member that leaves, which is
   * all that is due where the others are away.
   */
  #spaceFault(machine: ControllerStateMachine, plan: PlanState, { before, reclaims }: Course): string | null {
    const { id, moves, reason, retiring, status } = plan;
    if (status !== 'done' || reason !== null) return null;
    for (const { from, moved } of moves) {
      if (moved.length === 0 || retiring.includes(from)) continue;
      if (anyHasLeft(groupOf(before, from)?.members ?? [], membersOf(machine, from))) continue;
      if (this.#options.reclaims(from) <= (reclaims.get(from) ?? 0))
        return `${shardName(from)} was not told to give back the space of what plan ${id} has moved`;
    }
    return null;
  }
}

/** As things stood before the entry. */
interface Before {
  /** That the command is about. */
  readonly batch: Batch | undefined;
  /** Of its move. */
  readonly failures: number;
  /** Where a plan is asked for. */
  readonly map: ShardMap | null;
  /** Whose members are said to have changed. */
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

/** Also where somebody has only come: after a restart under the old configuration, two of three that had been two elect nobody. */
function areOthers(machine: ControllerStateMachine, { id, members }: ChangedGroup): boolean {
  const now = membersOf(machine, id);
  return now.length !== members.length || anyHasLeft(members, now);
}

const asksForPlan = (command: CheckedCommand): command is PlanCommand =>
  command.kind === 'reshard' || command.kind === 'move' || command.kind === 'balance';

const failuresOf = (machine: ControllerStateMachine, { plan, planMove }: Batch): number =>
  machine.plan(plan)?.moves.find(({ id }) => id === planMove)?.failures ?? 0;

/** Only failures in a row end a plan. */
function forgivenFault(machine: ControllerStateMachine, batch: Batch | undefined): string | null {
  const failures = batch === undefined ? 0 : failuresOf(machine, batch);
  return failures === 0 ? null : `${failures} attempts that failed before still count`;
}

function failuresFault({ reason }: Batch, before: number, after: number): string | null {
  const due = reason === DRIVER_ENDED ? before : before + 1;
  return after === due ? null : `${due} attempts have failed, last because ${reason}; counted are ${after}`;
}

function endFault(after: ShardMap, { status, moves }: PlanState, { asked, before }: Course): string | null {
  const wrong = ownersFault(before, after, moves);
  if (wrong !== null || status !== 'done') return wrong;
  switch (asked.kind) {
    case 'reshard':
      return reshardFault({ before, after, asked }, moves);
    case 'move':
      return arrivedFault(after, asked.slots, asked.to);
    case 'balance':
      return asked.moves.reduce<string | null>(
        (found, move) => found ?? arrivedFault(after, move.slots, move.to),
        null,
      );
  }
}

/** Each move says what its receipts come to. */
function sumsFault(machine: ControllerStateMachine, plan: PlanState): string | null {
  const receipts = machine.receipts(plan.id);
  for (const move of plan.moves) {
    const own = receipts.filter(({ planMove }) => planMove === move.id);
    const add = (of: (receipt: (typeof own)[number]) => number): number => own.reduce((sum, one) => sum + of(one), 0);
    const due = [
      add((one) => one.keys),
      add((one) => one.bytes),
      own.reduce((sum, one) => addDigests(sum, one.sourceDigest), '0'.repeat(32)),
      add((one) => countSlots(one.slots)),
    ];
    const found = [move.keys, move.bytes, move.digest, countSlots(move.moved)];
    if (JSON.stringify(found) !== JSON.stringify(due))
      return `move ${move.id} says ${found.join(', ')}; its receipts come to ${due.join(', ')}`;
  }
  return null;
}
