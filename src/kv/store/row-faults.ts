/**
 * Every row that carries a checksum, asked whether it is what was written (F38): rot is found where rows are streamed to
 * another replica, by the one that has it. Rows of indexes (slots, times of expiry) have none: what they say is compared
 * with the record when it is used.
 */
import { CorruptStateError } from './format/corrupt-state-error.js';

import { idempotencyFault } from './format/idempotency-codec.js';
import { idOfIdempotencyRow, keyOfRecord, Table } from './format/key-layout.js';
import { recordFault } from './format/record-codec.js';
import { changeRowFault } from './state/change-table.js';
import { decodeReceipt } from './state/receipts.js';
import { servedInBlock } from './state/slot-control.js';
import { decodeMeta } from './state/store-state.js';
import { totalsFault } from './state/totals-table.js';

/** Why the row is not what was written, or null. */
export function rowFault(key: Buffer, value: Buffer): string | null {
  switch (key[0]) {
    case Table.Meta:
      return faultThrownBy(() => decodeMeta(value));
    case Table.Control:
      return servedInBlock(key[1]!, value, () => {});
    case Table.Totals:
    case Table.TotalsJournal:
      return totalsFault(key, value);
    case Table.Receipt:
      return faultThrownBy(() => decodeReceipt(key, value));
    case Table.Record:
      return recordFault(keyOfRecord(key), value);
    case Table.Idempotency:
      return idempotencyFault(idOfIdempotencyRow(key), value);
    case Table.DirtyKey:
    case Table.Tombstone:
      return changeRowFault(key, value);
    default:
      return null;
  }
}

function faultThrownBy(decode: () => unknown): string | null {
  try {
    decode();
    return null;
  } catch (error) {
    if (error instanceof CorruptStateError) return error.message;
    throw error;
  }
}
