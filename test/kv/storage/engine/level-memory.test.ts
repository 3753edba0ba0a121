/** Tests how engines use memory: the budget for memtables, what snapshots keep, and the compression estimate. */
import { randomBytes } from 'node:crypto';
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import { openLevelEngines, writeBufferBytesFor } from '../../../../src/kv/storage/engine/index.ts';
import { maxOpenFilesFor } from '../../../../src/kv/storage/engine/level-tuning.ts';
import { collectGarbage } from '../../../support/collect-garbage.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';

const MIB = 1024 * 1024;
const GIB = 1024 * MIB;

async function open() {
  const directory = temporaryDirectory();
  const engines = await openLevelEngines({ directory, writeBufferBytes: 32 * MIB, memtableBytes: () => 4 * MIB });
  const filled = async (name: string, rows: number, value: () => Buffer = () => randomBytes(1_024)) => {
    const engine = await engines.open(name);
    onTestFinished(() => engine.close());
    await engine.write(Array.from({ length: rows }, (_, i) => ({ key: Buffer.from(`k${i}`), value: value() })));
    return engine;
  };
  const hasTables = async (name: string) => (await readdir(join(directory, name))).some((file) => /ldb$/.test(file));
  return { engines, filled, hasTables };
}

it('flushes the largest memtable when all exceed their budget', async () => {
  const { filled, hasTables } = await open();
  await (await filled('closed', 3_500)).close();
  await filled('large', 3_000);
  await filled('small', 500);
  expect(await hasTables('large')).toBe(false);
  await filled('last', 1_000);
  await expect.poll(() => hasTables('large'), { timeout: 10_000 }).toBe(true);
  expect([await hasTables('small'), await hasTables('last')]).toEqual([false, false]);
});

it('limits a single memtable by the budget, the replay time and the disk', () => {
  expect(writeBufferBytesFor(24 * MIB, 100 * GIB)).toSatisfy((bytes) => bytes >= 18 * MIB && bytes <= 24 * MIB);
  expect(writeBufferBytesFor(GIB, 100 * GIB)).toBeLessThanOrEqual(24 * MIB);
  expect(writeBufferBytesFor(GIB, 4 * GIB)).toBe(4 * MIB);
});

it('keeps all tables of 100 GiB open if their indexes fit, and otherwise divides the memory among the engines', () => {
  expect(maxOpenFilesFor(3 * GIB, 25)).toBeGreaterThan(2_048);
  expect([1, 8, 16, 100].map((engines) => maxOpenFilesFor(256 * MIB, engines))).toEqual([650, 650, 330, 74]);
});

it.each([1, 2])('estimates a compression ratio of %i', async (ratio) => {
  const { engines, filled } = await open();
  expect(await engines.compressionRatio()).toBe(1);
  await (await filled('shard', 1_000, () => Buffer.concat([randomBytes(1_024 / ratio)], 1_024))).flush();
  expect(Math.abs((await engines.compressionRatio()) / ratio - 1)).toBeLessThan(0.15);
});

it('keeps none of the rows that an open snapshot has returned', async () => {
  const { filled } = await open();
  const engine = await filled('shard', 2);
  const snapshot = engine.snapshot();
  // After a write, all reads of the snapshot share one iterator.
  await engine.write([{ key: Buffer.from('other'), value: null }]);
  const range = { gte: Buffer.from('k'), lt: Buffer.from('l'), limit: 1 };
  const value = await snapshot.range(range).then((rows) => new WeakRef(rows[0]!.value));
  await setImmediate();
  collectGarbage();
  expect(value.deref()).toBeUndefined();
  await snapshot.close();
});

it('reports when snapshots keep more flushed memtables than twice the budget', async () => {
  const { engines, filled } = await open();
  const engine = await filled('shard', 1);
  const snapshots = [];
  for (let i = 0; i < 3; i++) {
    expect(engines.retainsTooMuch).toBe(false);
    snapshots.push(engine.snapshot(), engine.snapshot());
    await engine.write([{ key: Buffer.from('k'), value: Buffer.alloc(3 * MIB) }]);
    await engine.flush();
  }
  await snapshots.pop()!.close();
  expect(engines.retainsTooMuch).toBe(true);
  await snapshots.pop()!.close();
  expect(engines.retainsTooMuch).toBe(false);
});
