/**
 * Stores the results of `freeze` and `install`, so that a repeated command returns the same result. A receipt is
 * dropped when its move is no longer any slot's `highestMove`.
 *
 *   row := version:u8=1 crc:u32 kind:u8 round:f64 index:f64 revision:f64 clock_ms:f64
 *          keys:f64 bytes:f64 idempotency:f64 digest:16
 */
import type { StateRows } from '../../../raft/index.js';
import type { MoveId, SlotTotals } from '../../../shardctrl/index.js';
import { DecodeError } from '../format/byte-reader.js';
import { readCheckedRow, writeCheckedRow } from '../format/checked-row.js';
import { CorruptStateError } from '../format/corrupt-state-error.js';
import { addHash, hashPair, subtractHash } from '../format/digest.js';
import { receiptKey, Table } from '../format/key-layout.js';
import { type RowReader, tableRows } from './slot-table.js';

const HASH_SEED = 0x3c6ef372;

export interface Receipt {
  readonly kind: 'freeze' | 'install';
  readonly round: number;
  /** The log index of the command. */
  readonly index: number;
  /** The shard's revision and clock at that index. */
  readonly revision: number;
  readonly clockMs: number;
  readonly sums: SlotTotals;
}

interface StoredReceipt {
  readonly receipt: Receipt;
  readonly row: Buffer;
}

export class Receipts {
  readonly #moves = new Map<MoveId, StoredReceipt>();
  readonly #hash: Uint32Array;

  /** The hashes of all rows are summed into `hash`. */
  constructor(hash: Uint32Array) {
    this.#hash = hash;
  }

  async open(engine: RowReader): Promise<void> {
    for (const { key, value } of await tableRows(engine, Table.Receipt)) {
      const move = Number(key.readBigUInt64BE(1));
      this.#add(key, move, { receipt: decodeReceipt(key, value), row: value });
    }
  }

  get(move: MoveId): Receipt | null {
    return this.#moves.get(move)?.receipt ?? null;
  }

  put(rows: StateRows, move: MoveId, receipt: Receipt): void {
    this.drop(rows, move);
    const key = receiptKey(move);
    const row = encode(key, receipt);
    this.#add(key, move, { receipt, row });
    rows.put(key, row);
  }

  #add(key: Buffer, move: MoveId, stored: StoredReceipt): void {
    this.#moves.set(move, stored);
    hashPair(HASH_SEED, key, stored.row);
    addHash(this.#hash, 0);
  }

  drop(rows: StateRows, move: MoveId): void {
    const stored = this.#moves.get(move);
    if (stored === undefined) return;
    const key = receiptKey(move);
    this.#moves.delete(move);
    hashPair(HASH_SEED, key, stored.row);
    subtractHash(this.#hash, 0);
    rows.delete(key);
  }
}

function encode(key: Buffer, { kind, round, index, revision, clockMs, sums }: Receipt): Buffer {
  return writeCheckedRow(key, (writer) => {
    writer.u8(kind === 'freeze' ? 1 : 2);
    writer.f64(round).f64(index).f64(revision).f64(clockMs);
    writer.f64(sums.keys).f64(sums.bytes).f64(sums.idempotencyRecords).raw(Buffer.from(sums.digest, 'hex'));
  });
}

/** Throws `CorruptStateError`. */
export function decodeReceipt(key: Buffer, row: Buffer): Receipt {
  try {
    const reader = readCheckedRow(key, row, 'a receipt');
    const kind = reader.u8('kind') === 1 ? 'freeze' : 'install';
    const round = reader.count('round');
    const index = reader.count('index');
    const revision = reader.count('revision');
    const clockMs = reader.count('clock');
    const keys = reader.count('keys');
    const bytes = reader.count('bytes');
    const idempotencyRecords = reader.count('idempotency records');
    const digest = reader.raw(16, 'digest').toString('hex');
    reader.end();
    return { kind, round, index, revision, clockMs, sums: { keys, bytes, digest, idempotencyRecords } };
  } catch (error) {
    if (error instanceof DecodeError) throw new CorruptStateError(`a receipt ${error.message}`);
    throw error;
  }
}
