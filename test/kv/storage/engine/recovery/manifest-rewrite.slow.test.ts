/** Tests opening a database whose MANIFEST has grown very large. */
import { readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { readManifest } from '../../../../../src/kv/storage/engine/recovery/manifest.ts';
import { rewriteLargeManifest } from '../../../../../src/kv/storage/engine/recovery/manifest-rewrite.ts';
import { maskedCrc } from '../../../../../src/kv/storage/engine/recovery/record-format.ts';
import { batchesIn, batchOf, EngineSandbox, manifestOf, readImage, tablesOf } from '../level-image.ts';

/** Stands in for the 2 GiB limit of `readFile`. */
const MAX_WHOLE_BYTES = 16 * 1024 * 1024;

// Test files share modules, so later ones would otherwise get those that were loaded with the mock.
afterAll(() => vi.resetModules());

vi.mock('node:fs/promises', async (original) => {
  const real = await original<typeof import('node:fs/promises')>();
  const refusing = async (path: string, options: BufferEncoding): Promise<unknown> => {
    if (statSync(path).size >= MAX_WHOLE_BYTES) {
      throw Object.assign(new RangeError('File size is too large'), { code: 'ERR_FS_FILE_TOO_LARGE' });
    }
    return real.readFile(path, options);
  };
  return { ...real, readFile: refusing };
});

const KEY = Buffer.from('a key of a table, and eight bytes');
const BLOCK_DATA_BYTES = 32 * 1024 - 7;

/** Encodes a three-byte varint. */
const three = (value: number): number[] => [(value & 0x7f) | 0x80, ((value >> 7) & 0x7f) | 0x80, value >> 14];

/** Encodes an edit padded to one block with a compaction pointer. */
function blockOf(fields: readonly number[]): Buffer {
  const record = Buffer.alloc(7 + BLOCK_DATA_BYTES);
  record.writeUInt16LE(BLOCK_DATA_BYTES, 4);
  record[6] = 1;
  record.set(fields, 7);
  const rest = 7 + fields.length;
  record.set([5, 0, ...three(record.length - rest - 5)], rest);
  record.writeUInt32LE(maskedCrc(record.subarray(6)), 0);
  return record;
}

/** Tables that were written and, one edit later, dropped. */
function editsOf(bytes: number): Buffer {
  const numbers = Array.from({ length: 300 }, (_, i) => 20_000 + i);
  const added = numbers.flatMap((n) => [7, 2, ...three(n), ...three(50_000), KEY.length, ...KEY, KEY.length, ...KEY]);
  const dropped = numbers.flatMap((n) => [6, 2, ...three(n)]);
  const pair = Buffer.concat([blockOf(added), blockOf(dropped)]);
  return Buffer.alloc(Math.ceil(bytes / pair.length) * pair.length, pair);
}

describe('a large MANIFEST', () => {
  let sandbox: EngineSandbox;

  beforeEach(async () => {
    sandbox = new EngineSandbox();
    const engine = await sandbox.open();
    for (let n = 1; n <= 30; n++) {
      await engine.write(batchOf(n));
      if (n % 10 === 0 && n < 30) await engine.flush();
    }
    const image = readImage(sandbox.directory);
    await engine.close();
    expect(tablesOf(image)).toHaveLength(2);
    for (const [name, bytes] of image) writeFileSync(join(sandbox.directory, name), bytes);
    const file = join(sandbox.directory, manifestOf(image));
    writeFileSync(file, Buffer.concat([editsOf(MAX_WHOLE_BYTES), readFileSync(file)]));
  });

  afterEach(() => sandbox.remove());

  it('is read in chunks', async () => {
    const engine = await sandbox.open();
    expect(await batchesIn(engine)).toBe(30);
    await engine.close();
  });

  it('is rewritten to an equivalent small one', async () => {
    const names = [...readImage(sandbox.directory).keys()];
    const long = (await readManifest(sandbox.directory, names))!;
    await rewriteLargeManifest(sandbox.directory, long);
    const image = readImage(sandbox.directory);
    const short = (await readManifest(sandbox.directory, [...image.keys()]))!;
    expect(short.sizeBytes).toBeLessThan(1_000);
    expect(short).toEqual({ ...long, file: short.file, sizeBytes: short.sizeBytes, nextFile: long.nextFile + 1 });
    expect(await sandbox.batchesAfterCrash(image)).toBe(30);
  });
});
