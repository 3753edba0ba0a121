/**
 * A reference model of one shard's slot states. Replays the shard's log through the guards table and compares each
 * result. It holds no records, so it gets leftovers and digests from the real state machine.
 */
import { decodeCommand, isWrite, type KvCommand, type KvResult } from '../../../../src/kv/store/index.js';
import { SLOT_COUNT, type SlotRanges, SlotState, slotOfKey, slotsOf } from '../../../../src/shardctrl/index.js';
import {
  type Cell,
  cell,
  type GuardedKind,
  NOWHERE,
  type Place,
  type PlaceState,
  servesWrites,
} from './guards-table.js';

/** The part of `KvStateMachine` that the model needs. */
export interface MachineView {
  stateOf(slot: number): SlotState;
  moveOf(slot: number): number;
  highestMoveOf(slot: number): number;
  slotStats(slots: SlotRanges): readonly { readonly slot: number }[];
  slotTotals(slots: SlotRanges): { readonly digest: string };
}

/** State captured before a command is applied. */
export interface Before {
  readonly filled: ReadonlySet<number>;
  readonly digest: string | null;
}

type MoveCommand = Extract<KvCommand, { readonly kind: GuardedKind; readonly slots: SlotRanges }>;

type Stepless = Extract<KvCommand, { readonly kind: 'mark' | 'forget' }>;
const stepsNoSlot = (command: KvCommand): command is Stepless => command.kind === 'mark' || command.kind === 'forget';

export const STATES: Readonly<Record<PlaceState, SlotState>> = {
  none: SlotState.None,
  own: SlotState.Own,
  exporting: SlotState.Exporting,
  frozen: SlotState.Frozen,
  purging: SlotState.Purging,
  importing: SlotState.Importing,
};
const REFUSALS: ReadonlySet<string> = new Set(['stale', 'busy', 'round_over']);

export class SlotReference {
  readonly #places = new Array<Place>(SLOT_COUNT).fill(NOWHERE);
  /** The results of each move's last accepted Freeze and Install. */
  readonly #receipts = new Map<string, string>();

  placeOf(slot: number): Place {
    return this.#places[slot] ?? NOWHERE;
  }

  isBlank(): boolean {
    return this.#places.every(({ state }) => state === 'none');
  }

  /** Call before the command is applied. */
  before(command: KvCommand, machine: MachineView): Before {
    if (isWrite(command) || !('move' in command)) return { filled: new Set(), digest: null };
    return {
      filled: new Set(command.kind === 'page' ? machine.slotStats(command.slots).map(({ slot }) => slot) : []),
      digest: command.kind === 'install' ? machine.slotTotals(command.slots).digest : null,
    };
  }

  /** Call after the command is applied. Returns the violation, or null. */
  read(command: KvCommand, answer: KvResult, before: Before, machine: MachineView): string | null {
    if (isWrite(command)) return this.#write(slotOfKey(command.key), answer);
    if (answer.kind === 'malformed' || stepsNoSlot(command)) return null;
    if (command.kind === 'expire') return this.#expire(command, answer);
    const wrong =
      command.kind === 'init'
        ? this.#init(command.slots, answer)
        : command.kind === 'purge'
          ? null
          : this.#step(command, answer, before);
    if (wrong !== null) return `${describe(command)}: ${wrong}`;
    const slots = command.kind === 'purge' ? slotsOf(command.parts.map(({ slot }) => slot)) : command.slots;
    if (command.kind === 'purge' || command.kind === 'delete') this.#endPurge(slots, command.move, machine);
    const apart = this.#compare(slots, machine);
    return apart === null ? null : `after ${describe(command)} ${apart}`;
  }

  #write(slot: number, answer: KvResult): string | null {
    const serves = servesWrites(this.placeOf(slot));
    if (serves !== (answer.kind === 'not_serving')) return null;
    return `a write to slot ${slot}, which is ${this.placeOf(slot).state}, returned ${answer.kind}`;
  }

  /** Expiry must skip keys whose slots stopped being served after the scan. */
  #expire({ keys, idempotency }: Extract<KvCommand, { kind: 'expire' }>, answer: KvResult): string | null {
    const served = [...keys, ...idempotency].filter(({ key }) => servesWrites(this.placeOf(slotOfKey(key)))).length;
    const gone = answer.kind === 'expired' ? answer.keys : 0;
    return gone <= served ? null : `${gone} keys and idempotency records expired, and only ${served} were served`;
  }

  #init(slots: SlotRanges, answer: KvResult): string | null {
    const places = each(slots).map((slot) => this.placeOf(slot));
    const due = places.every(({ state, floor }) => state === places[0]!.state && floor === 0) ? 'ok' : 'stale';
    if (due !== answer.kind) return `returned ${answer.kind}, expected ${due}`;
    if (due === 'ok') {
      const owned: Place = { ...NOWHERE, state: 'own' };
      for (const slot of each(slots)) this.#places[slot] = owned;
    }
    return null;
  }

  #step(command: MoveCommand, answer: KvResult, before: Before): string | null {
    const cells = this.#cells(command, before);
    const { answer: due, next } = cells[0]![1];
    if (cells.some(([, other]) => other.answer !== due || (other.next === null) !== (next === null))) {
      return REFUSALS.has(answer.kind)
        ? null
        : `returned ${answer.kind} for slots in mixed states, expected a rejection`;
    }
    if (next !== null && command.kind === 'install' && command.digest !== before.digest) {
      return answer.kind === 'mismatch' ? null : `returned ${answer.kind}, but digests differ`;
    }
    if (due !== answer.kind) {
      const slot = cells[0]![0][0]!;
      return `returned ${answer.kind}, expected ${due} (slot ${slot} is ${JSON.stringify(this.placeOf(slot))})`;
    }
    for (const [slots, { next: place }] of cells)
      if (place !== null) for (const slot of slots) this.#places[slot] = place;
    return this.#receipt(command, answer, next !== null);
  }

  /** Looks up the table once for each run of adjacent slots with the same status. */
  #cells(command: MoveCommand, { filled }: Before): [slots: number[], cell: Cell][] {
    const round = 'round' in command ? command.round : 0;
    const cells: [slots: number[], cell: Cell][] = [];
    let place: Place | null = null;
    let purged = false;
    for (const slot of each(command.slots)) {
      if (this.placeOf(slot) !== place || !filled.has(slot) !== purged) {
        place = this.placeOf(slot);
        purged = !filled.has(slot);
        cells.push([[], cell(place, { kind: command.kind, move: command.move, round, purged })]);
      }
      cells[cells.length - 1]![0].push(slot);
    }
    return cells;
  }

  /** A duplicate must return the original receipt. */
  #receipt(command: MoveCommand, answer: KvResult, first: boolean): string | null {
    if (answer.kind !== 'frozen' && answer.kind !== 'installed') return null;
    const name = `${answer.kind} ${command.move}`;
    const text = JSON.stringify(answer);
    if (first) this.#receipts.set(name, text);
    else if (this.#receipts.get(name) !== text) return `returned ${text}, originally ${this.#receipts.get(name)}`;
    return null;
  }

  /** A slot leaves the purging state once it is empty, and only through a command of its own move. */
  #endPurge(slots: SlotRanges, move: number, machine: MachineView): void {
    const filled = new Set(machine.slotStats(slots).map(({ slot }) => slot));
    const ended = new Map<Place, Place>();
    for (const slot of each(slots)) {
      const place = this.placeOf(slot);
      if (place.state !== 'purging' || place.move !== move || filled.has(slot)) continue;
      if (!ended.has(place)) ended.set(place, { ...place, state: 'none', move: 0 });
      this.#places[slot] = ended.get(place)!;
    }
  }

  #compare(slots: SlotRanges, machine: MachineView): string | null {
    for (const slot of each(slots)) {
      const { state, move, floor } = this.placeOf(slot);
      if (
        machine.stateOf(slot) === STATES[state] &&
        machine.moveOf(slot) === move &&
        machine.highestMoveOf(slot) === floor
      )
        continue;
      const found = [machine.stateOf(slot), machine.moveOf(slot), machine.highestMoveOf(slot)];
      const due = [STATES[state], move, floor];
      return `slot ${slot} has state, move and floor ${found.join(', ')}; the table says ${due.join(', ')}`;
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
