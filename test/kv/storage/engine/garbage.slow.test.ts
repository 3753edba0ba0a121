/** Tests that the engine finds its garbage without being told, and leaves live data alone. */
import { randomBytes } from 'node:crypto';
import fs, { readdir, statfs } from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { openLevelEngines } from '../../../../src/kv/storage/engine/index.ts';
import type { StateEngine } from '../../../../src/raft/index.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';
import { ClassicLevel } from './level-class.ts';

const MIB = 1024 * 1024;
const ROWS_PER_MIB = 16;
const SHARE = 1 / 4;

let directory: string;
let engine: StateEngine;
const open = async (): Promise<StateEngine> => (await openLevelEngines({ directory })).open('shard');
beforeEach(async () => {
  directory = temporaryDirectory();
  engine = await open();
});
afterEach(async () => {
  vi.restoreAllMocks();
  syncBuiltinESMExports();
  await engine.close();
});

/** Includes bytes that LevelDB escapes, or fails to, when it lists its tables. */
const keyOf = (row: number): Buffer => Buffer.from(`\x10'\\\n${String(row).padStart(6, '0')}`);
const rows = (count: number): number[] => Array.from({ length: count }, (_, row) => row);
const write = (numbers: readonly number[], value: Buffer | null) =>
  engine.write(numbers.map((row) => ({ key: keyOf(row), value })));
const tables = async () => (await readdir(join(directory, 'shard'))).filter((name) => name.endsWith('.ldb'));

async function fill(mib: number): Promise<number[]> {
  const all = rows(mib * ROWS_PER_MIB);
  for (const row of all) await write([row], randomBytes(MIB / ROWS_PER_MIB));
  await engine.reclaim(0);
  return all;
}

it.each([
  { what: 'deleted', every: 1, value: null, maxMib: 1 },
  { what: 'overwritten', every: 1, value: Buffer.from('small'), maxMib: 1 },
  { what: 'alternately deleted', every: 2, value: null, maxMib: 13 },
])('frees $what rows after a restart', async ({ every, value, maxMib }) => {
  await write(
    (await fill(24)).filter((row) => row % every === 0),
    value,
  );
  await engine.close();
  engine = await open();
  expect(await engine.sizeBytes()).toBeGreaterThan(23 * MIB);
  expect(await engine.reclaim(SHARE)).toBe('done');
  expect(await engine.sizeBytes()).toBeLessThan(maxMib * MIB);
  expect(engine.get(keyOf(0)) ?? null).toEqual(value);
});

it('removes tombstones that slow scans down, although they take little space', async () => {
  await write(rows(20_000), Buffer.alloc(0));
  await write(rows(20_000), null);
  await engine.reclaim(SHARE);
  expect(await engine.sizeBytes()).toBeLessThan(20_000);
});

it('tolerates garbage below the share, and does not sample an unchanged database again', async () => {
  await write(
    (await fill(12)).filter((row) => row % 12 === 0),
    null,
  );
  const before = await tables();
  await engine.reclaim(SHARE);
  expect(await tables()).toEqual(before);
  const lookups = vi.spyOn(ClassicLevel.prototype, 'getMany');
  await engine.reclaim(SHARE);
  expect(lookups).not.toHaveBeenCalled();
  await engine.reclaim(1 / 32);
  expect(await engine.sizeBytes()).toBeLessThan(11.2 * MIB);
});

it('starts no compaction that could fill the disk', async () => {
  const all = await fill(12);
  await write(
    all.filter((row) => row % 2 === 0),
    null,
  );
  const before = await tables();
  const stats = await statfs(directory);
  const mocked = vi.spyOn(fs, 'statfs');
  syncBuiltinESMExports();
  const setFree = (bytes: number) =>
    mocked.mockResolvedValue(Object.assign(stats, { bavail: bytes, bsize: 1, frsize: 1 }));
  setFree(0);
  expect(await engine.canFlush()).toBe(false);
  expect(await engine.reclaim(SHARE)).toBe('disk_full');
  setFree(4 * MIB);
  expect(await engine.reclaim(SHARE)).toBe('disk_full');
  expect(await tables()).toEqual(before);
  await write(all, null);
  expect(await engine.reclaim(SHARE)).toBe('done');
  expect(await engine.sizeBytes()).toBeLessThan(MIB);
});
