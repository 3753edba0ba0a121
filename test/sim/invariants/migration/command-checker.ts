/**
 * Spies on `KvStateMachine` and checks every command result. The first replica to apply an entry is checked against the
 * guards table (slot-model.ts) and the command invariants. Later replicas must return the same result for migration
 * steps. Reads are checked against the slot's state on the replica that serves them.
 */
import { isReserved } from '../../../../src/kv/api/data/reserved-keys.ts';
import {
  type KvCommand,
  type KvResult,
  KvStateMachine,
  type LookupResult,
} from '../../../../src/kv/storage/store/index.ts';
import type { Entry, StateEngine, ViewableRows } from '../../../../src/raft/index.ts';
import { type BeginExportCommand, SlotState, slotOfKey } from '../../../../src/shardctrl/index.ts';
import { spyOn, withSpies } from '../../common/spy.ts';
import { groupName } from '../invariant.ts';
import { type SlotStatus, UNOWNED } from './guards-table.ts';
import { type Counters, MonotonicCounters, partsOf } from './monotonic-counters.ts';
import { commandOf, type MachineView, SlotModel } from './slot-model.ts';

interface Group {
  readonly number: number;
  readonly name: string;
  readonly model: SlotModel;
  readonly counters: MonotonicCounters;
  readonly results: Map<number, string>;
  /** The highest index applied by any replica. */
  index: number;
}

/** The source of a split, right after the entry that forks. `digest` covers the slots of the move. */
export interface SourceAtFork extends Counters {
  readonly index: number;
  readonly digest: string;
}

/** Sees each command when the first replica applies it. Returns the violation, or null. */
export interface CommandInvariant {
  applied(command: KvCommand, result: KvResult, group: number): string | null;
  forked?(child: number, command: BeginExportCommand, source: SourceAtFork): string | null;
}

/** Called for each command when the first replica applies it. */
export type AppliedListener = (group: number, command: KvCommand, result: KvResult) => void;

export class CommandChecker {
  readonly #failed: (what: string) => void;
  readonly #invariants: readonly CommandInvariant[];
  readonly #groups = new Map<number, Group>();
  readonly #groupOf = new WeakMap<object, Group>();
  /** Number of entries checked, for tests. */
  checked = 0;
  #onApplied: AppliedListener = () => {};

  constructor(failed: (what: string) => void, invariants: readonly CommandInvariant[] = []) {
    this.#failed = failed;
    this.#invariants = invariants;
  }

  /** The listener runs inside `apply`, so it must schedule any reaction for later. */
  onApplied(listener: AppliedListener): void {
    this.#onApplied = listener;
  }

  /** Returns a slot's status according to the model. */
  statusOf(group: number, slot: number): SlotStatus {
    return this.#groups.get(group)?.model.statusOf(slot) ?? UNOWNED;
  }

  /** True if the shard has no slot that is owned or moving. */
  isEmpty(group: number): boolean {
    return this.#groups.get(group)?.model.isEmpty() ?? true;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withSpies(run, [
      spyOn(
        KvStateMachine.prototype,
        'open',
        (open) =>
          function (this: KvStateMachine, engine: StateEngine, rows: ViewableRows) {
            self.opened(this, (engine as StateEngine & { readonly name?: string }).name ?? '');
            return open.call(this, engine, rows);
          },
      ),
      spyOn(
        KvStateMachine.prototype,
        'apply',
        (apply) =>
          function (this: KvStateMachine, entry: Entry, isAwaited = true) {
            // The checks need the whole result from the first replica, even if that is a follower.
            return self.applied(this, entry, (isFirst) => apply.call(this, entry, isAwaited || isFirst), isAwaited);
          },
      ),
      spyOn(
        KvStateMachine.prototype,
        'lookup',
        (lookup) =>
          function (this: KvStateMachine, key: Uint8Array) {
            return self.read(this, key, lookup.call(this, key));
          },
      ),
    ]);
  }

  opened(machine: object, engine: string): void {
    const number = Number(/^g(\d+)-/.exec(engine)?.[1] ?? Number.NaN);
    if (Number.isNaN(number)) throw new Error(`engine ${JSON.stringify(engine)} belongs to no group`);
    this.#groupOf.set(machine, this.#group(number));
  }

  #group(number: number): Group {
    const known = this.#groups.get(number);
    const name = groupName(number);
    const group = known ?? {
      number,
      name,
      model: new SlotModel(),
      counters: new MonotonicCounters(),
      results: new Map(),
      index: 0,
    };
    this.#groups.set(number, group);
    return group;
  }

  applied(
    machine: MachineView & Counters,
    entry: Entry,
    apply: (isFirst: boolean) => KvResult,
    isAwaited = true,
  ): KvResult {
    const group = this.#groupOf.get(machine);
    if (group === undefined) throw new Error('apply called on a state machine that was never opened');
    if (entry.index > group.index) return this.#first(group, machine, entry, () => apply(true));
    return this.#again(group, entry, apply(false), isAwaited);
  }

  read(
    machine: Pick<MachineView, 'stateOf'> & Pick<KvStateMachine, 'clockMs'> & Partial<Pick<KvStateMachine, 'txns'>>,
    key: Uint8Array,
    result: LookupResult,
  ): LookupResult {
    const slot = slotOfKey(key);
    const state = machine.stateOf(slot);
    const serves = state === SlotState.Own || state === SlotState.Exporting;
    if (serves === (result.kind === 'not_serving'))
      this.#failed(`guards table: a read of slot ${slot}, which is in state ${state}, returned ${result.kind}`);
    const expiresMs = result.kind === 'found' ? result.record.expiresMs : 0;
    // A lease outlives its deadline until a transaction ends it.
    if (expiresMs !== 0 && expiresMs <= machine.clockMs && !machine.txns?.isLocked(key) && !isReserved(key))
      this.#failed(`expiry: a key that expired at ${expiresMs} was read at ${machine.clockMs}`);
    return result;
  }

  #first(group: Group, machine: MachineView & Counters, entry: Entry, apply: () => KvResult): KvResult {
    const command = commandOf(entry.data);
    if (command === null) return apply();
    const before = group.model.before(command, machine);
    const wasOwn = command.kind === 'begin_export' && group.model.statusOf(command.slots[0]![0]).state === 'own';
    const result = apply();
    group.index = entry.index;
    this.checked++;
    if (isStep(entry)) group.results.set(entry.index, JSON.stringify(result));
    const parts = partsOf(command, result);
    for (const [part, outcome] of parts) {
      const violation = group.model.read(part, outcome, before, machine);
      if (violation !== null) this.#failed(`guards table: ${group.name} at index ${entry.index}: ${violation}`);
    }
    if (wasOwn && result.kind === 'ok') this.#exportBegan(command, machine, entry.index);
    const decrease = group.counters.applied(command, result, machine);
    if (decrease !== null) this.#failed(`counters: ${group.name} at index ${entry.index}: ${decrease}`);
    for (const [part, outcome] of parts) {
      for (const invariant of this.#invariants) {
        const violated = invariant.applied(part, outcome, group.number);
        if (violated !== null) this.#failed(`${violated} (${group.name} at index ${entry.index})`);
      }
      this.#onApplied(group.number, part, outcome);
    }
    return result;
  }

  #exportBegan(command: BeginExportCommand, machine: MachineView & Counters, index: number): void {
    if (command.child === undefined) return;
    const { revision, clockMs } = machine;
    const source = { index, revision, clockMs, digest: machine.slotTotals(command.slots).digest };
    this.#group(command.child.id).model.inherit(command);
    for (const invariant of this.#invariants) {
      const violated = invariant.forked?.(command.child.id, command, source) ?? null;
      if (violated !== null) this.#failed(violated);
    }
  }

  #again(group: Group, entry: Entry, result: KvResult, isAwaited: boolean): KvResult {
    // A replica that does not respond leaves out parts of these results. The state hashes show what it has stored.
    const isPartial = !isAwaited && ['committed', 'decided', 'verdicts', 'voted', 'begun'].includes(result.kind);
    if (!isStep(entry) || isPartial) return result;
    const before = group.results.get(entry.index);
    const now = JSON.stringify(result);
    if (before !== now)
      this.#failed(`guards table: ${group.name} at index ${entry.index}: returned ${now} here, ${before} elsewhere`);
    return result;
  }
}

/** Slot commands have tags from 4 up. Lower tags are key writes and expiry. */
const isStep = (entry: Entry): boolean => (entry.data[1] ?? 0) >= 4;
