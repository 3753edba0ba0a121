/**
 * The handoff vector: for each shard from which slots have reached this one, directly or through others, the index of
 * the latest such freeze in its log. This shard's state depends on those logs up to those indexes.
 *
 *   body := list(position)    -- see checked-row.ts
 */
import type { GroupId, StateRows } from '../../../../raft/index.ts';
import type { LogPosition } from '../../../../shardctrl/index.ts';
import { addHash, hashPair, subtractHash } from '../../../api/format/digest.ts';
import { readCheckedRow, writeCheckedRow } from '../format/checked-row.ts';
import { readList, readPosition, writeList, writePosition } from '../format/command-fields.ts';
import { Table, tableStart } from '../format/key-layout.ts';
import { type RowReader, tableRows } from './slot-table.ts';

const ROW_KEY = tableStart(Table.Handoffs);
const HASH_SEED = 0x510e527f;

export class Handoffs {
  #vector: ReadonlyMap<GroupId, number> = new Map();
  #row: Buffer | null = null;
  readonly #hash: Uint32Array;

  /** The hash of the row is summed into `hash`. */
  constructor(hash: Uint32Array) {
    this.#hash = hash;
  }

  /** Replaced, never modified, by `merge`. */
  get vector(): ReadonlyMap<GroupId, number> {
    return this.#vector;
  }

  async open(engine: RowReader): Promise<void> {
    for (const { value } of await tableRows(engine, Table.Handoffs)) this.#load(value);
  }

  /** Raises the vector to at least `positions`. */
  merge(rows: StateRows, positions: readonly LogPosition[]): void {
    const merged = new Map(this.#vector);
    for (const [shard, index] of positions) merged.set(shard, Math.max(index, merged.get(shard) ?? 0));
    const row = writeCheckedRow(ROW_KEY, (writer) => writeList(writer, [...merged], (at) => writePosition(writer, at)));
    rows.put(ROW_KEY, row);
    this.#load(row);
  }

  #load(row: Buffer): void {
    if (this.#row !== null) {
      hashPair(HASH_SEED, ROW_KEY, this.#row);
      subtractHash(this.#hash, 0);
    }
    this.#vector = new Map(decodeHandoffs(row));
    this.#row = row;
    hashPair(HASH_SEED, ROW_KEY, row);
    addHash(this.#hash, 0);
  }
}

/** Throws `CorruptStateError`. */
export function decodeHandoffs(row: Buffer): LogPosition[] {
  const reader = readCheckedRow(ROW_KEY, row, 'the handoff vector');
  return readList(reader, () => readPosition(reader));
}
