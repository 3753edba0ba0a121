/**
 * Stores the results of `freeze` and `install`, so that a repeated command returns the same result. A receipt is
 * dropped when its move is no longer any slot's `highestMove`.
 *
 *   row := version:u8=1 crc:u32 kind:u8 round:f64 index:f64 revision:f64 clock_ms:f64
 *          keys:f64 bytes:f64 idempotency:f64 digest:16
 */
import type { MoveId, SlotTotals } from '../../../../shardctrl/index.ts';
import { receiptKey, Table } from '../format/key-layout.ts';
import { decodeRow, MemoryTable, type RowFormat } from './memory-table.ts';

export interface Receipt {
  readonly kind: 'freeze' | 'install';
  readonly round: number;
  /** The log index of the command. */
  readonly index: number;
  /** The shard's revision and clock at that index. */
  readonly revision: number;
  readonly clockMs: number;
  readonly totals: SlotTotals;
}

const RECEIPT_ROW: RowFormat<Receipt, MoveId> = {
  table: Table.Receipt,
  name: 'a receipt',
  keyOf: receiptKey,
  write(writer, { kind, round, index, revision, clockMs, totals }) {
    writer.u8(kind === 'freeze' ? 1 : 2);
    writer.f64(round).f64(index).f64(revision).f64(clockMs);
    writer.f64(totals.keys).f64(totals.bytes).f64(totals.idempotencyRecords).raw(Buffer.from(totals.digest, 'hex'));
  },
  read(reader) {
    const kind = reader.u8('kind') === 1 ? 'freeze' : 'install';
    const round = reader.count('round');
    const index = reader.count('index');
    const revision = reader.count('revision');
    const clockMs = reader.count('clock');
    const keys = reader.count('keys');
    const bytes = reader.count('bytes');
    const idempotencyRecords = reader.count('idempotency records');
    const digest = reader.raw(16, 'digest').toString('hex');
    return { kind, round, index, revision, clockMs, totals: { keys, bytes, digest, idempotencyRecords } };
  },
};

export class Receipts extends MemoryTable<Receipt, MoveId> {
  constructor(hash: Uint32Array) {
    super(RECEIPT_ROW, hash);
  }
}

/** Throws `CorruptStateError`. */
export const decodeReceipt = (key: Buffer, row: Buffer): Receipt => decodeRow(RECEIPT_ROW, key, row);
