/**
 * The shard's copy of the prefixes that only their mirrors may write. See docs/design/mirror.md.
 *
 *   body, read_only_list := epoch:f64 list(length:u16 prefix since_epoch:f64)    -- see checked-row.ts
 */
import type { ByteReader } from '../../../../raft/byte-reader.ts';
import type { StateRows } from '../../../../raft/index.ts';
import { NO_READ_ONLY, type ReadOnlyList } from '../../../../shardctrl/index.ts';
import { hasPrefix } from '../../../api/data/key-range.ts';
import { isMirrorKey } from '../../../api/data/mirror-keys.ts';
import { isReserved } from '../../../api/data/reserved-keys.ts';
import type { ByteWriter } from '../../../api/format/byte-writer.ts';
import { readList, writeList } from '../format/command-fields.ts';
import { Table, tableStart } from '../format/key-layout.ts';
import { MemoryTable, type RowFormat } from './memory-table.ts';
import type { RowReader } from './slot-table.ts';

export const EMPTY_LIST_BYTES = 12;

export function writeReadOnlyList(writer: ByteWriter, { epoch, prefixes }: ReadOnlyList): void {
  writeList(writer.f64(epoch), prefixes, ({ hex, sinceEpoch }) =>
    writer.bytes16(Buffer.from(hex, 'hex')).f64(sinceEpoch),
  );
}

export const readReadOnlyList = (reader: ByteReader): ReadOnlyList => ({
  epoch: reader.count('epoch'),
  prefixes: readList(reader, () => ({
    hex: reader.bytes16('prefix').toString('hex'),
    sinceEpoch: reader.count('epoch'),
  })),
});

export const READ_ONLY_ROW: RowFormat<ReadOnlyList, null> = {
  table: Table.ReadOnly,
  name: 'the list of read-only prefixes',
  keyOf: () => tableStart(Table.ReadOnly),
  write: writeReadOnlyList,
  read: readReadOnlyList,
};

export class ReadOnlyTable {
  readonly #table: MemoryTable<ReadOnlyList, null>;
  #list = NO_READ_ONLY;
  #prefixes: readonly Buffer[] = [];

  /** The hash of the row is summed into `hash`. */
  constructor(hash: Uint32Array) {
    this.#table = new MemoryTable(READ_ONLY_ROW, hash);
  }

  get list(): ReadOnlyList {
    return this.#list;
  }

  get isEmpty(): boolean {
    return this.#prefixes.length === 0;
  }

  /** Rejects with `CorruptStateError`. */
  async open(engine: RowReader): Promise<void> {
    await this.#table.open(engine);
    this.#use(this.#table.get(null) ?? NO_READ_ONLY);
  }

  /** Stores `list` if it is newer than the stored one. */
  merge(rows: StateRows, list: ReadOnlyList): void {
    if (list.epoch > this.#list.epoch) this.#use(this.#table.put(rows, null, list));
  }

  /**
   * True if a write must not change the key. The records of leases and the mirrors' own keys stay writable, even
   * under the empty prefix.
   * @param mirroredPrefix the prefix of the mirror that sent the write, if one did
   */
  protects(key: Buffer, mirroredPrefix?: Buffer): boolean {
    const prefix = this.#prefixes.find((each) => hasPrefix(key, each));
    return prefix !== undefined && !mirroredPrefix?.equals(prefix) && !isReserved(key) && !isMirrorKey(key);
  }

  #use(list: ReadOnlyList): void {
    this.#list = list;
    this.#prefixes = list.prefixes.map(({ hex }) => Buffer.from(hex, 'hex'));
  }
}
