/**
 * Verifies the checksum of any row, so that a snapshot does not spread corruption. Index rows
 * have no checksum; they are compared with their record when used.
 */

import { CorruptStateError } from '../../api/format/corrupt-state-error.ts';
import { idempotencyFault } from '../../api/format/idempotency-codec.ts';
import { recordFault } from '../../api/format/record-codec.ts';
import { idOfIdempotencyRow, keyOfRecord, Table } from './format/key-layout.ts';
import { changeRowFault } from './state/change-table.ts';
import { DEPARTURES_ROW } from './state/departures.ts';
import { decodeHandoffs } from './state/handoffs.ts';
import { readHistoryRow } from './state/history.ts';
import { decodeRow } from './state/memory-table.ts';
import { decodePack } from './state/packs.ts';
import { READ_ONLY_ROW } from './state/read-only-table.ts';
import { decodeReceipt } from './state/receipts.ts';
import { servedInBlock } from './state/slot-control.ts';
import { decodeMeta } from './state/store-state.ts';
import { totalsFault } from './state/totals-table.ts';
import { PREPARED_ROW, RECORD_ROW } from './state/txn-table.ts';
import { decodeMarker } from './state/unowned-rows.ts';

/** Describes the corruption in a row, or returns null if it is intact. */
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
    case Table.Handoffs:
      return faultThrownBy(() => decodeHandoffs(value));
    case Table.ReadOnly:
      return faultThrownBy(() => decodeRow(READ_ONLY_ROW, key, value));
    case Table.Departures:
      return faultThrownBy(() => decodeRow(DEPARTURES_ROW, key, value));
    case Table.Pack:
      return faultThrownBy(() => decodePack({ key, value }));
    case Table.Unowned:
      return faultThrownBy(() => decodeMarker(value));
    case Table.TxnPrepared:
      return faultThrownBy(() => decodeRow(PREPARED_ROW, key, value));
    case Table.TxnRecord:
      return faultThrownBy(() => decodeRow(RECORD_ROW, key, value));
    case Table.Record:
      return recordFault(keyOfRecord(key), value);
    case Table.Idempotency:
      return idempotencyFault(idOfIdempotencyRow(key), value);
    case Table.DirtyKey:
    case Table.Tombstone:
      return changeRowFault(key, value);
    case Table.History:
      return faultThrownBy(() => readHistoryRow(key, value));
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
