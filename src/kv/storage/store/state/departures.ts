/**
 * Tells which records in a pack still belong to the shard. A pack has records of many slots, so it stays when some of
 * them leave. If such a slot returns, its import brings the records that it has by then, and the pack's must not count again.
 *
 * Each loss of slots therefore starts a new *era*. A packed record is live unless its slot has left in a later era
 * than the pack's.
 *
 *   row := list(first_slot:u16 era:u32)    -- runs of slots, with the era that their last departure has started
 */
import type { StateRows } from '../../../../raft/index.ts';
import { SLOT_COUNT, type SlotRanges } from '../../../../shardctrl/index.ts';
import { readList, writeList } from '../format/command-fields.ts';
import { Table, tableStart } from '../format/key-layout.ts';
import { MemoryTable, type RowFormat } from './memory-table.ts';
import type { RowReader } from './slot-table.ts';

/** Never modified, so a scan can keep it together with its snapshot. */
export interface Eras {
  readonly current: number;
  readonly bySlot: Uint32Array;
}

export const FIRST_ERA: Eras = { current: 0, bySlot: new Uint32Array(SLOT_COUNT) };

export const DEPARTURES_ROW: RowFormat<Eras, void> = {
  table: Table.Departures,
  name: 'the departures of slots',
  keyOf: () => tableStart(Table.Departures),
  write(writer, { bySlot }) {
    const firsts: number[] = [];
    for (let slot = 0; slot < SLOT_COUNT; slot++) if (bySlot[slot] !== bySlot[slot - 1]) firsts.push(slot);
    writeList(writer, firsts, (slot) => writer.u16(slot).u32(bySlot[slot]!));
  },
  read(reader) {
    const runs = readList(reader, () => ({ first: reader.u16('slot'), era: reader.u32('era') }));
    const bySlot = new Uint32Array(SLOT_COUNT);
    for (const [i, { first, era }] of runs.entries()) bySlot.fill(era, first, runs[i + 1]?.first);
    return { current: runs.reduce((latest, { era }) => Math.max(latest, era), 0), bySlot };
  },
};

export class Departures {
  readonly #table: MemoryTable<Eras, void>;
  #eras = FIRST_ERA;

  /** The hash of the row is summed into `hash`. */
  constructor(hash: Uint32Array) {
    this.#table = new MemoryTable(DEPARTURES_ROW, hash);
  }

  get eras(): Eras {
    return this.#eras;
  }

  async open(engine: RowReader): Promise<void> {
    await this.#table.open(engine);
    this.#eras = this.#table.get() ?? FIRST_ERA;
  }

  /** Needs feature level 6. */
  add(rows: StateRows, slots: SlotRanges): void {
    const eras = { current: this.#eras.current + 1, bySlot: this.#eras.bySlot.slice() };
    for (const [first, last] of slots) eras.bySlot.fill(eras.current, first, last + 1);
    this.#eras = this.#table.put(rows, undefined, eras);
  }
}
