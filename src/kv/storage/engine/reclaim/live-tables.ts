/** Lists a database's tables from LevelDB's memory. The MANIFEST has the same data, but grows without limit. */
import type { Db } from '../level-range.js';
import { tableNames } from '../recovery/table-format.js';

/** `number:size['first' @ sequence : type .. 'last' @ sequence : type]`, from `Version::DebugString`. */
const TABLE_LINE = /^ (\d+):(\d+)\['(.*)' @ \d+ : \d \.\. '(.*)' @ \d+ : \d\]$/gm;

export interface LiveTable {
  readonly name: string;
  readonly sizeBytes: number;
  /** LevelDB does not escape backslashes or quotes, so the keys can be inexact. They only delimit compactions. */
  readonly firstKey: Buffer;
  readonly lastKey: Buffer;
}

function parseKey(text: string): Buffer {
  const unescaped = text.replaceAll(/\\x([0-9a-f]{2})/g, (_, hex) => String.fromCharCode(Number.parseInt(hex, 16)));
  return Buffer.from(unescaped, 'latin1');
}

export const liveTables = (db: Db): LiveTable[] =>
  Array.from(db.getProperty('leveldb.sstables').matchAll(TABLE_LINE), ([, number, size, first, last]) => ({
    name: tableNames(Number(number))[0],
    sizeBytes: Number(size),
    firstKey: parseKey(first!),
    lastKey: parseKey(last!),
  }));
