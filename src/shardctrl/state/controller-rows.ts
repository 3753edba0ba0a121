/**
 * Row format of the controller state.
 *
 *   key   := 'M'                          metadata: cluster id, epoch, next ids, clock
 *          | 'E' epoch:u48                a map delta or a full map
 *          | 'P' plan:u48                 a plan without its moves
 *          | 'V' plan:u48 move:u48        a move
 *          | 'R' plan:u48 number:u48      a receipt
 *          | 'F' plan:u48                 the slot statistics a plan was based on, if any
 *          | 'L' plan:u48                 the layout from before a plan (feature level 5)
 *          | 'B' move:u48                 a batch in flight
 *          | 'T' shard:u48                a tombstone
 *          | 'C' group:u48                a membership change in flight
 *          | 'O' name                     a role
 *          | 'K' id                       a token's hash, roles and expiry
 *          | 'X' prefix                   the revoked tokens whose ids have this prefix (revocations.ts)
 *          | 'Q' id                       the roles of a revoked or expired token (feature level 6)
 *          | 'U'                          the newest completed backup, if any
 *          | 'Y' shard:u48                the shard's last verification (feature level 2)
 *          | 'S'                          cluster settings, if ever changed
 *   value := version:u8 crc32c:u32 json   integers are big-endian; the checksum covers the JSON
 *
 * The state digest is the sum of all row hashes, so it can be updated incrementally. It covers the JSON text: property
 * order and stored messages must be identical on all replicas.
 */

import { createHash } from 'node:crypto';
import { crc32c } from 'node:zlib';
import { ReplicaCorruptError, type StateRows } from '../../raft/index.ts';

const VERSION = 1;
const HEADER_BYTES = 5;
const MASK = (1n << 128n) - 1n;

export const RowKind = {
  Meta: 0x4d,
  Epoch: 0x45,
  Plan: 0x50,
  Move: 0x56,
  Receipt: 0x52,
  Batch: 0x42,
  Tombstone: 0x54,
  Change: 0x43,
  Role: 0x4f,
  Token: 0x4b,
  Revocations: 0x58,
  FormerToken: 0x51,
  LastBackup: 0x55,
  Verification: 0x59,
  Settings: 0x53,
  SlotStats: 0x46,
  Layout: 0x4c,
} as const;
export type RowKind = (typeof RowKind)[keyof typeof RowKind];

export function rowKey(kind: RowKind, ...numbers: readonly number[]): Buffer {
  const key = Buffer.alloc(1 + 6 * numbers.length);
  key[0] = kind;
  for (let i = 0; i < numbers.length; i++) key.writeUIntBE(numbers[i]!, 1 + 6 * i, 6);
  return key;
}

function encodeRow(value: unknown): Buffer {
  const json = Buffer.from(JSON.stringify(value));
  const row = Buffer.allocUnsafe(HEADER_BYTES + json.length);
  row[0] = VERSION;
  row.writeUInt32BE(crc32c(json), 1);
  json.copy(row, HEADER_BYTES);
  return row;
}

/** Describes why a row is unreadable, or returns null if it is intact. */
export function rowFault(key: Uint8Array, row: Buffer): string | null {
  const name = `controller row ${Buffer.from(key).toString('hex')}`;
  if (row[0] !== VERSION) return `${name} has unsupported format ${row[0]} (expected ${VERSION})`;
  const intact = row.length > HEADER_BYTES && row.readUInt32BE(1) === crc32c(row.subarray(HEADER_BYTES));
  return intact ? null : `${name} is corrupt`;
}

/** Returns the row's JSON bytes. Throws if it is corrupt. */
function checkRow(key: Uint8Array, row: Buffer): Buffer {
  const fault = rowFault(key, row);
  if (fault !== null) throw new ReplicaCorruptError(fault);
  return row.subarray(HEADER_BYTES);
}

/** Throws if the row is corrupt. */
export const decodeRow = (key: Uint8Array, row: Buffer): unknown => JSON.parse(checkRow(key, row).toString('utf8'));

/** Reads and writes rows as JSON values and maintains their digest. */
export class DigestedRows {
  readonly #rows: StateRows;
  #sum = 0n;

  constructor(rows: StateRows) {
    this.#rows = rows;
  }

  /** Also called for each existing row when the state is opened. */
  addToDigest(key: Uint8Array, row: Uint8Array): void {
    this.#sum = (this.#sum + hashOf(key, row)) & MASK;
  }

  get(key: Uint8Array): unknown {
    const row = this.#rows.get(key);
    return row === undefined ? undefined : decodeRow(key, row);
  }

  put(key: Uint8Array, value: unknown): void {
    this.#removeFromDigest(key);
    const row = encodeRow(value);
    this.addToDigest(key, row);
    this.#rows.put(key, row);
  }

  delete(key: Uint8Array): void {
    this.#removeFromDigest(key);
    this.#rows.delete(key);
  }

  #removeFromDigest(key: Uint8Array): void {
    const old = this.#rows.get(key);
    if (old === undefined) return;
    // Subtracting the hash of a corrupt row would silently corrupt the digest.
    checkRow(key, old);
    this.#sum = (this.#sum - hashOf(key, old)) & MASK;
  }

  digest(): string {
    return this.#sum.toString(16).padStart(32, '0');
  }
}

function hashOf(key: Uint8Array, row: Uint8Array): bigint {
  const hash = createHash('sha256').update(Uint8Array.of(key.length)).update(key).update(row).digest('hex');
  return BigInt(`0x${hash.slice(0, 32)}`);
}
