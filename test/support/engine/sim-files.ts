/**
 * The files of a simulated engine. Each holds a few adjacent rows, is named after their key range and is one chunk.
 *
 *   chunk := has_corrupt_block:u8 rows
 */
import type { EngineRow } from '../../../src/raft/index.ts';
import { bytesOfRows, packRows, unpackRows } from '../../../src/raft/runtime/snapshot/snapshot-codec.ts';
import type { SimEngineDisk } from './sim-engine-disk.ts';

export type RowCheck = (key: Buffer, value: Buffer) => string | null;

const FILE_ROWS = 64;
const FILE_BYTES = 64 * 1024;

/** Returns the chunks of all files, or of the key range that `file` names. */
export function chunksOf(disk: SimEngineDisk, file = '-ff'): Buffer[] {
  const [first, last] = file.split('-');
  const files: EngineRow[][] = [];
  disk.rows.scan(Buffer.from(first!, 'hex'), Buffer.from(`${last}00`, 'hex'), (key, value) => {
    const rows = files.at(-1);
    if (rows === undefined || rows.length >= FILE_ROWS || bytesOfRows(rows) >= FILE_BYTES) files.push([{ key, value }]);
    else rows.push({ key, value });
    return true;
  });
  return files.map((rows) => {
    const hasCorruptBlock = disk.faultBetween(rows[0]!.key, rows.at(-1)!.key) !== null;
    return Buffer.concat([Buffer.of(Number(hasCorruptBlock)), packRows(rows)]);
  });
}

/** Returns copies of the chunk's rows. Throws a `TransferError` if it is corrupt. */
export function checkedRows(chunk: Buffer, checkRow: RowCheck): EngineRow[] {
  const rows = unpackRows(Buffer.from(chunk.subarray(1)))!;
  const [fault] = chunk[0]
    ? ['a block of rows cannot be decoded']
    : rows.flatMap(({ key, value }) => checkRow(key, value) ?? []);
  if (fault === undefined) return rows;
  throw Object.assign(new Error(fault), {
    file: [rows[0]!, rows.at(-1)!].map(({ key }) => key.toString('hex')).join('-'),
  });
}
