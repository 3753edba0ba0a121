/** Scans all records and index rows of a checkpoint, verifies their checksums and recomputes each slot's totals. */

import type { EngineRow } from '../../../../raft/index.ts';
import { SLOT_COUNT, slotOfKey } from '../../../../shardctrl/index.ts';
import { consumerOf } from '../../../api/data/log-keys.ts';
import { hashIdempotency, idempotencyFault } from '../../../api/format/idempotency-codec.ts';
import { expiresOf, hashRecord, headFault, revisionOf, slotOf, valueFault } from '../../../api/format/record-codec.ts';
import {
  encodeKeyExpiry,
  idempotencyKeyOfPack,
  idOfIdempotencyRow,
  keyExpiryKey,
  keyOfConsumerIndex,
  keyOfRecord,
  keyOfSlotIndex,
  packExpiryKey,
  subjectOfExpiry,
  Table,
  tableStart,
} from '../format/key-layout.ts';
import { newSlotArrays, type SlotArrays } from '../format/slot-totals.ts';
import { rowFault } from '../row-faults.ts';
import type { Eras } from '../state/departures.ts';
import { decodePack, unpack } from '../state/packs.ts';
import { SLOT_INDEX_ROWS } from '../state/record-table.ts';
import { eachRow, type ScanPace, type ScanSource } from './each-row.ts';
import type { Findings } from './findings.ts';
import { IndexCheck } from './index-check.ts';
import { countRecord } from './slot-arrays.ts';

const TIME_BYTES = 9;
const MIN_ID_BYTES = 5;
/** A pack has no slot, so a fault in the expiry index of packs is reported for this one. */
const PACK_SLOT = 0;

export class RecordScan {
  readonly totals: SlotArrays = newSlotArrays();
  readonly indexes: IndexCheck = new IndexCheck();
  /** Slots with a record too corrupt to hash. */
  readonly corruptSlots: Set<number> = new Set();
  readonly #findings: Findings;
  /** Bytes scanned, counted as in the slot totals. */
  recordBytes = 0;

  constructor(findings: Findings) {
    this.#findings = findings;
  }

  /** Returns false if cancelled. */
  async run(reader: ScanSource, pace: ScanPace): Promise<boolean> {
    const tables: readonly (readonly [number, (key: Buffer, value: Buffer) => void])[] = [
      [Table.Record, (key, value) => this.#record(keyOfRecord(key), value)],
      [Table.SlotIndex, (key) => this.#indexed(key)],
      [Table.Idempotency, (key, value) => this.#idempotency(idOfIdempotencyRow(key), value)],
      [Table.KeyExpiry, (key, value) => this.#keyExpiry(key, value)],
      [Table.ConsumerIndex, (key) => this.#consumer(key)],
      [Table.Pack, (key, value) => this.#pack({ key, value }, reader.eras)],
      [Table.PackExpiry, (key) => this.indexes.found('expiry', PACK_SLOT, key)],
    ];
    for (const [table, visit] of tables) {
      const visitRow = (row: EngineRow): boolean => {
        visit(row.key, row.value);
        return true;
      };
      const value = table === Table.SlotIndex ? SLOT_INDEX_ROWS.value : undefined;
      if (!(await eachRow(reader, tableStart(table), tableStart(table + 1), pace, visitRow, value))) return false;
    }
    return true;
  }

  #record(key: Buffer, row: Buffer): void {
    const slot = slotOfKey(key);
    const bytes = key.length + row.length;
    this.recordBytes += bytes;
    this.indexes.expected('index', slot, key);
    if (consumerOf(key) !== null) this.indexes.countConsumer(slot, 'record');
    const inHead = headFault(key, row);
    const fault = inHead ?? valueFault(row);
    if (fault !== null) this.#findings.add('rotten', [[slot, slot]], key, fault);
    if (inHead !== null) {
      this.corruptSlots.add(slot);
      countRecord(this.totals, slot, bytes, true, false);
      return;
    }
    if (slotOf(row) !== slot) {
      this.#findings.add('rotten', [[slot, slot]], key, `record header has the wrong slot ${slotOf(row)}`);
    }
    hashRecord(key, row);
    countRecord(this.totals, slot, bytes, true, true);
    const expiresMs = expiresOf(row);
    if (expiresMs === 0) return;
    this.indexes.expected('expiry', slot, keyExpiryKey(expiresMs, key), encodeKeyExpiry(slot, revisionOf(row)));
  }

  #indexed(row: Buffer): void {
    const slot = row.length < 4 ? SLOT_COUNT : row.readUInt16BE(1);
    if (slot >= SLOT_COUNT) return this.#invalidKey('index', row);
    this.indexes.found('index', slot, keyOfSlotIndex(row));
  }

  #idempotency(id: Buffer, row: Buffer): void {
    const fault = idempotencyFault(id, row);
    const slot = id.length < MIN_ID_BYTES ? SLOT_COUNT : id.readUInt16BE(0);
    if (slot >= SLOT_COUNT)
      return this.#findings.addWithoutSlot('rotten', fault ?? 'idempotency record has an invalid slot');
    const bytes = id.length + row.length;
    this.recordBytes += bytes;
    if (fault !== null) {
      this.#findings.add('rotten', [[slot, slot]], null, fault);
      this.corruptSlots.add(slot);
      countRecord(this.totals, slot, bytes, false, false);
      return;
    }
    hashIdempotency(id, row);
    countRecord(this.totals, slot, bytes, false, true);
  }

  #pack(pack: EngineRow, eras: Eras): void {
    const fault = rowFault(pack.key, pack.value);
    if (fault !== null) return this.#findings.addWithoutSlot('rotten', fault);
    const indexKey = packExpiryKey(decodePack(pack).expiresMs, idempotencyKeyOfPack(pack.key));
    this.indexes.expected('expiry', PACK_SLOT, indexKey);
    for (const { key, value } of unpack(pack, eras)) this.#idempotency(idOfIdempotencyRow(key), value);
  }

  #keyExpiry(row: Buffer, value: Buffer): void {
    if (row.length <= TIME_BYTES) return this.#invalidKey('expiry', row);
    this.indexes.found('expiry', slotOfKey(subjectOfExpiry(row)), row, value);
  }

  #consumer(row: Buffer): void {
    const key = keyOfConsumerIndex(row);
    if (consumerOf(key) === null) return this.#invalidKey('index', row);
    this.indexes.countConsumer(slotOfKey(key), 'row');
  }

  #invalidKey(what: 'index' | 'expiry', row: Buffer): void {
    this.#findings.addWithoutSlot('rotten', `${what} row has an invalid key ${row.toString('hex')}`);
  }
}
