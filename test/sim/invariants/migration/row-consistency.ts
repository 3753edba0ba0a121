/**
 * Checks the rows of a quiescent shard. Every key and idempotency record is in an owned slot, and keys have their
 * index and expiry rows, with no orphans. No migration rows remain, slot states match the guards table, and each slot's counters
 * and digest match its records.
 */

import { addHash, digestText } from '../../../../src/kv/api/format/digest.ts';
import {
  hashIdempotency,
  idempotencyFault,
  parseIdempotencyId,
} from '../../../../src/kv/api/format/idempotency-codec.ts';
import { expiresOf, hashRecord, recordFault, revisionOf } from '../../../../src/kv/api/format/record-codec.ts';
import {
  decodeKeyExpiry,
  idOfIdempotencyRow,
  keyOfConsumerIndex,
  keyOfRecord,
  keyOfSlotIndex,
  subjectOfExpiry,
  Table,
  timeOfExpiry,
} from '../../../../src/kv/storage/store/format/key-layout.ts';
import { DEPARTURES_ROW, FIRST_ERA } from '../../../../src/kv/storage/store/state/departures.ts';
import { decodeRow } from '../../../../src/kv/storage/store/state/memory-table.ts';
import { unpack } from '../../../../src/kv/storage/store/state/packs.ts';
import { SlotControl } from '../../../../src/kv/storage/store/state/slot-control.ts';
import type { EngineRow } from '../../../../src/raft/index.ts';
import {
  MoveOutcome,
  SLOT_COUNT,
  type SlotRanges,
  SlotState,
  type SlotTotals,
  slotOfKey,
} from '../../../../src/shardctrl/index.ts';
import { type OutcomeName, type SlotStatus, UNOWNED } from './guards-table.ts';
import { STATES } from './slot-model.ts';

/** The part of the state machine that the check needs. */
export interface SumsView {
  slotStats(slots: SlotRanges): readonly { readonly slot: number; readonly keys: number; readonly bytes: number }[];
  slotTotals(slots: SlotRanges): SlotTotals;
}

interface Slot {
  keys: number;
  bytes: number;
  idempotency: number;
  readonly digest: Uint32Array;
}

const OUTCOMES: Readonly<Record<OutcomeName, MoveOutcome>> = {
  open: MoveOutcome.Open,
  installed: MoveOutcome.Installed,
  aborted: MoveOutcome.Aborted,
  undone: MoveOutcome.Undone,
  given: MoveOutcome.Given,
};

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');

class RowChecker {
  readonly #rows = new Map<number, EngineRow[]>();
  readonly #slots = new Map<number, Slot>();
  readonly #control = new SlotControl();
  readonly #violations: string[] = [];

  constructor(rows: Iterable<EngineRow>) {
    for (const row of rows) {
      const table = row.key[0]!;
      const known = this.#rows.get(table);
      if (known === undefined) this.#rows.set(table, [row]);
      else known.push(row);
    }
  }

  read(machine: SumsView, statusOf: (slot: number) => SlotStatus): string | null {
    this.#readControl(statusOf);
    this.#readRecords();
    this.#readIdempotency();
    for (const table of [Table.DirtyKey, Table.Tombstone, Table.Unowned])
      for (const { key } of this.#of(table)) this.#violations.push(`row ${hex(key)} is left over from a move`);
    this.#compareSums(machine);
    return this.#violations[0] ?? null;
  }

  #of(table: Table): readonly EngineRow[] {
    return this.#rows.get(table) ?? [];
  }

  #readControl(statusOf: (slot: number) => SlotStatus): void {
    for (const { key, value } of this.#of(Table.Control)) {
      const fault = this.#control.decodeBlock(key[1]!, value);
      if (fault !== null) this.#violations.push(fault);
    }
    let before = UNOWNED;
    for (let slot = 0; slot < SLOT_COUNT; slot++) {
      const place = statusOf(slot);
      // Adjacent slots usually have the same status.
      if (slot > 0 && place === before && this.#equalsPrevious(slot)) continue;
      before = place;
      const { state, outcome, move, highestMove, freezeRound, fencedRound } = place;
      const expected = [STATES[state], OUTCOMES[outcome], move, highestMove, freezeRound, fencedRound];
      const control = this.#control;
      const found = [
        control.state[slot],
        control.outcome[slot],
        control.move[slot],
        control.highestMove[slot],
        control.freezeRound[slot],
        control.fencedRound[slot],
      ];
      if (found.some((value, i) => value !== expected[i])) {
        this.#violations.push(
          `the row of slot ${slot} says ${found.join(', ')}; the guards table says ${expected.join(', ')}`,
        );
        return;
      }
    }
  }

  #equalsPrevious(slot: number): boolean {
    const { state, outcome, move, highestMove, freezeRound, fencedRound } = this.#control;
    return (
      state[slot] === state[slot - 1] &&
      outcome[slot] === outcome[slot - 1] &&
      move[slot] === move[slot - 1] &&
      highestMove[slot] === highestMove[slot - 1] &&
      freezeRound[slot] === freezeRound[slot - 1] &&
      fencedRound[slot] === fencedRound[slot - 1]
    );
  }

  #slot(slot: number, what: string): Slot {
    if (this.#control.state[slot] !== SlotState.Own)
      this.#violations.push(`${what} is in slot ${slot}, which is not owned`);
    const known = this.#slots.get(slot);
    if (known !== undefined) return known;
    const fresh: Slot = { keys: 0, bytes: 0, idempotency: 0, digest: new Uint32Array(4) };
    this.#slots.set(slot, fresh);
    return fresh;
  }

  #readRecords(): void {
    const index = new Set<string>();
    const expiries = new Set<string>();
    for (const { key: row, value } of this.#of(Table.Record)) {
      const key = keyOfRecord(row);
      const number = slotOfKey(key);
      const slot = this.#slot(number, `record ${key}`);
      const fault = recordFault(key, value);
      if (fault !== null) this.#violations.push(fault);
      slot.keys++;
      slot.bytes += key.length + value.length;
      hashRecord(key, value);
      addHash(slot.digest, 0);
      index.add(`${number} ${hex(key)}`);
      if (expiresOf(value) !== 0) expiries.add(`${expiresOf(value)} ${number} ${revisionOf(value)} ${hex(key)}`);
    }
    this.#compare(
      'index row',
      index,
      this.#of(Table.SlotIndex).map(({ key }) => `${key.readUInt16BE(1)} ${hex(keyOfSlotIndex(key))}`),
    );
    for (const { key: row } of this.#of(Table.ConsumerIndex)) {
      const key = keyOfConsumerIndex(row);
      if (!index.has(`${slotOfKey(key)} ${hex(key)}`))
        this.#violations.push(`consumer row ${key} belongs to no record`);
    }
    const found = this.#of(Table.KeyExpiry).map(({ key, value }) => {
      const { slot, revision } = decodeKeyExpiry(value) ?? { slot: Number.NaN, revision: Number.NaN };
      return `${timeOfExpiry(key)} ${slot} ${revision} ${hex(subjectOfExpiry(key))}`;
    });
    this.#compare('expiry row', expiries, found);
  }

  #readIdempotency(): void {
    const [departures] = this.#of(Table.Departures);
    const eras = departures ? decodeRow(DEPARTURES_ROW, departures.key, departures.value) : FIRST_ERA;
    const packed = this.#of(Table.Pack).flatMap((pack) => unpack(pack, eras));
    for (const { key: row, value } of [...this.#of(Table.Idempotency), ...packed]) {
      const place = idOfIdempotencyRow(row);
      const { slot: number, key, idempotencyKey } = parseIdempotencyId(place);
      if (number !== slotOfKey(key))
        this.#violations.push(`idempotency record ${idempotencyKey} of ${key} is stored in slot ${number}`);
      const fault = idempotencyFault(place, value);
      if (fault !== null) this.#violations.push(fault);
      const slot = this.#slot(number, `idempotency record ${idempotencyKey} of ${key}`);
      slot.idempotency++;
      slot.bytes += place.length + value.length;
      hashIdempotency(place, value);
      addHash(slot.digest, 0);
    }
  }

  #compare(what: string, expected: ReadonlySet<string>, found: readonly string[]): void {
    const rows = new Set(found);
    for (const row of expected) if (!rows.has(row)) this.#violations.push(`there is no ${what} ${row}`);
    for (const row of rows) if (!expected.has(row)) this.#violations.push(`${what} ${row} belongs to no record`);
  }

  #compareSums(machine: SumsView): void {
    const stats = new Map(machine.slotStats([[0, SLOT_COUNT - 1]]).map((stat) => [stat.slot, stat]));
    for (const slot of new Set([...stats.keys(), ...this.#slots.keys()])) {
      const expected = this.#slots.get(slot) ?? { keys: 0, bytes: 0, idempotency: 0, digest: new Uint32Array(4) };
      const { keys, bytes } = stats.get(slot) ?? { keys: 0, bytes: 0 };
      const { digest, idempotencyRecords } = machine.slotTotals([[slot, slot]]);
      const found = [keys, bytes, idempotencyRecords, digest];
      const wanted = [expected.keys, expected.bytes, expected.idempotency, digestText(expected.digest)];
      if (found.some((value, i) => value !== wanted[i]))
        this.#violations.push(`sums of slot ${slot} are ${found.join(', ')}; its records come to ${wanted.join(', ')}`);
    }
  }
}

/**
 * Returns the first violation, or null. `rows` are all rows of a replica, in any order. The shard must have no move in
 * progress.
 */
export const checkRows = (
  rows: Iterable<EngineRow>,
  machine: SumsView,
  statusOf: (slot: number) => SlotStatus,
): string | null => new RowChecker(rows).read(machine, statusOf);
