/**
 * A reference model of one shard's slot states. Replays the shard's log through the guards table and compares each
 * result. It holds no records, so it gets digests from the real state machine.
 */
import { decodeCommand, isWrite, type KvCommand, type KvResult } from '../../../../src/kv/storage/store/index.ts';
import {
  type BeginExportCommand,
  SLOT_COUNT,
  type SlotRanges,
  SlotState,
  slotOfKey,
} from '../../../../src/shardctrl/index.ts';
import {
  type Cell,
  cell,
  type GuardedKind,
  type SlotStateName,
  type SlotStatus,
  servesWrites,
  UNOWNED,
} from './guards-table.ts';

/** The part of `KvStateMachine` that the model needs. */
export interface MachineView {
  stateOf(slot: number): SlotState;
  moveOf(slot: number): number;
  highestMoveOf(slot: number): number;
  slotTotals(slots: SlotRanges): { readonly digest: string };
}

/** State captured before a command is applied. */
export interface Before {
  readonly digest: string | null;
}

type MoveCommand = Extract<KvCommand, { readonly kind: GuardedKind; readonly slots: SlotRanges }>;

type SlotlessCommand = Extract<
  KvCommand,
  { readonly kind: 'mark' | 'forget' | 'set_level' | 'set_read_only' | 'trim' | `txn${string}` }
>;
const touchesNoSlot = (command: KvCommand): command is SlotlessCommand =>
  command.kind === 'mark' ||
  command.kind === 'forget' ||
  command.kind === 'set_level' ||
  command.kind === 'set_read_only' ||
  command.kind === 'trim' ||
  command.kind.startsWith('txn');

const isRestoreStep = (command: KvCommand): command is Extract<KvCommand, { readonly kind: `restore_${string}` }> =>
  command.kind.startsWith('restore_');

export const STATES: Readonly<Record<SlotStateName, SlotState>> = {
  none: SlotState.None,
  own: SlotState.Own,
  exporting: SlotState.Exporting,
  frozen: SlotState.Frozen,
  importing: SlotState.Importing,
};
const REJECTIONS: ReadonlySet<string> = new Set(['stale', 'busy', 'round_over']);

export class SlotModel {
  readonly #statuses = new Array<SlotStatus>(SLOT_COUNT).fill(UNOWNED);
  /** The results of each move's last accepted Freeze and Install. */
  readonly #receipts = new Map<string, string>();

  statusOf(slot: number): SlotStatus {
    return this.#statuses[slot] ?? UNOWNED;
  }

  isEmpty(): boolean {
    return this.#statuses.every(({ state }) => state === 'none');
  }

  /** Starts the model of the new shard of a split. */
  inherit({ move, slots }: BeginExportCommand): void {
    const importing: SlotStatus = { ...UNOWNED, state: 'importing', move, highestMove: move };
    for (const slot of each(slots)) this.#statuses[slot] = importing;
  }

  /** Call before the command is applied. */
  before(command: KvCommand, machine: MachineView): Before {
    return { digest: command.kind === 'install' ? machine.slotTotals(command.slots).digest : null };
  }

  /** Call after the command is applied. Returns the violation, or null. */
  read(command: KvCommand, result: KvResult, before: Before, machine: MachineView): string | null {
    if (isWrite(command)) return this.#write(slotOfKey(command.key), result);
    if (command.kind === 'record_outcome') return this.#write(slotOfKey(command.anchor), result);
    if ('writes' in command) throw new Error('the writes of a batch are checked one by one');
    if (result.kind === 'malformed' || touchesNoSlot(command)) return null;
    if (isRestoreStep(command)) return `${command.kind} in a cluster that is in use`;
    if (command.kind === 'fence_moves' || command.kind === 'reassign') return 'a recovery without a lost majority';
    if (command.kind === 'expire') return this.#expire(command, result);
    const violation = command.kind === 'init' ? this.#init(command.slots, result) : this.#step(command, result, before);
    if (violation !== null) return `${describe(command)}: ${violation}`;
    const difference = this.#compare(command.slots, machine);
    return difference === null ? null : `after ${describe(command)} ${difference}`;
  }

  #write(slot: number, result: KvResult): string | null {
    const serves = servesWrites(this.statusOf(slot));
    if (serves !== (result.kind === 'not_serving')) return null;
    return `a write to slot ${slot}, which is ${this.statusOf(slot).state}, returned ${result.kind}`;
  }

  /** Expiry must skip keys whose slots stopped being served after the scan. */
  #expire({ keys, idempotency }: Extract<KvCommand, { kind: 'expire' }>, result: KvResult): string | null {
    const served = [...keys, ...idempotency].filter(({ key }) => servesWrites(this.statusOf(slotOfKey(key)))).length;
    const gone = result.kind === 'expired' ? result.keys : 0;
    return gone <= served ? null : `${gone} keys and idempotency records expired, and only ${served} were served`;
  }

  #init(slots: SlotRanges, result: KvResult): string | null {
    const statuses = each(slots).map((slot) => this.statusOf(slot));
    const expected = statuses.every(({ state, highestMove }) => state === statuses[0]!.state && highestMove === 0)
      ? 'ok'
      : 'stale';
    if (expected !== result.kind) return `returned ${result.kind}, expected ${expected}`;
    if (expected === 'ok') {
      const owned: SlotStatus = { ...UNOWNED, state: 'own' };
      for (const slot of each(slots)) this.#statuses[slot] = owned;
    }
    return null;
  }

  #step(command: MoveCommand, result: KvResult, before: Before): string | null {
    const cells = this.#cells(command);
    const { result: expected, next } = cells[0]![1];
    if (cells.some(([, other]) => other.result !== expected || (other.next === null) !== (next === null))) {
      return REJECTIONS.has(result.kind)
        ? null
        : `returned ${result.kind} for slots in mixed states, expected a rejection`;
    }
    if (next !== null && command.kind === 'install' && command.digest !== before.digest) {
      return result.kind === 'mismatch' ? null : `returned ${result.kind}, but digests differ`;
    }
    // `AtomicCommit` checks that a Freeze is busy if its slots have locks.
    if (next !== null && command.kind === 'freeze' && result.kind === 'busy') {
      const deferred: SlotStatus = { ...next, state: 'exporting' };
      for (const slot of each(command.slots)) this.#statuses[slot] = deferred;
      return null;
    }
    if (expected !== result.kind) {
      const slot = cells[0]![0][0]!;
      return `returned ${result.kind}, expected ${expected} (slot ${slot} is ${JSON.stringify(this.statusOf(slot))})`;
    }
    for (const [slots, { next: status }] of cells)
      if (status !== null) for (const slot of slots) this.#statuses[slot] = status;
    return this.#receipt(command, result, next !== null);
  }

  /** Looks up the table once for each run of adjacent slots with the same status. */
  #cells(command: MoveCommand): [slots: number[], cell: Cell][] {
    const round = 'round' in command ? command.round : 0;
    const cells: [slots: number[], cell: Cell][] = [];
    let status: SlotStatus | null = null;
    for (const slot of each(command.slots)) {
      if (this.statusOf(slot) !== status) {
        status = this.statusOf(slot);
        cells.push([[], cell(status, { kind: command.kind, move: command.move, round })]);
      }
      cells[cells.length - 1]![0].push(slot);
    }
    return cells;
  }

  /** A duplicate must return the original receipt. */
  #receipt(command: MoveCommand, result: KvResult, first: boolean): string | null {
    if (result.kind !== 'frozen' && result.kind !== 'installed') return null;
    const name = `${result.kind} ${command.move}`;
    const text = JSON.stringify(result);
    if (first) this.#receipts.set(name, text);
    else if (this.#receipts.get(name) !== text) return `returned ${text}, originally ${this.#receipts.get(name)}`;
    return null;
  }

  #compare(slots: SlotRanges, machine: MachineView): string | null {
    for (const slot of each(slots)) {
      const { state, move, highestMove } = this.statusOf(slot);
      if (
        machine.stateOf(slot) === STATES[state] &&
        machine.moveOf(slot) === move &&
        machine.highestMoveOf(slot) === highestMove
      )
        continue;
      const found = [machine.stateOf(slot), machine.moveOf(slot), machine.highestMoveOf(slot)];
      const expected = [STATES[state], move, highestMove];
      return `slot ${slot} has state, move and highest move ${found.join(', ')}; the table says ${expected.join(', ')}`;
    }
    return null;
  }
}

function each(slots: SlotRanges): number[] {
  const all: number[] = [];
  for (const [first, last] of slots) for (let slot = first; slot <= last; slot++) all.push(slot);
  return all;
}

function describe(command: Exclude<KvCommand, { readonly key: Uint8Array }>): string {
  const move = 'move' in command ? ` of move ${command.move}` : '';
  const round = 'round' in command ? `, round ${command.round}` : '';
  return `${command.kind}${move}${round}`;
}

/** Returns null if the entry cannot be decoded. */
export function commandOf(data: Uint8Array): KvCommand | null {
  const decoded = decodeCommand(data);
  return 'command' in decoded ? decoded.command : null;
}
