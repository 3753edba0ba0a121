/** Tests the undocumented behaviour of the LevelDB binding that level-binding.ts relies on. */
import { randomBytes } from 'node:crypto';
import { mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { openLevelEngines } from '../../../../src/kv/storage/engine/index.ts';
import { BatchPool, type Db, liveTables, openIterator } from '../../../../src/kv/storage/engine/level-binding.ts';
import { needsPosix } from '../../../support/platform.ts';
import { ClassicLevel } from './level-class.ts';
import { corruptBlock } from './level-image.ts';

const KEY = Buffer.from('k');
const ALL = { gte: Buffer.of(0), lt: Buffer.of(0xff), highWaterMarkBytes: 2 ** 30 };

let directory: string;
let db: Db;
beforeEach(async () => {
  directory = join(mkdtempSync(join(tmpdir(), 'level-binding-')), 'shard');
  db = new ClassicLevel<Uint8Array, Buffer>(directory, { keyEncoding: 'buffer', valueEncoding: 'buffer' }) as Db;
  await db.open();
});
afterEach(async () => {
  await db.close();
  rmSync(dirname(directory), { recursive: true });
});

const compact = (): Promise<void> => db.compactRange(ALL.gte, ALL.lt);

it('runs on the versions whose source level-binding.ts was checked against', () => {
  let require = createRequire(import.meta.url);
  // Each package is resolved from the one that loads it.
  const versions = ['level', 'classic-level', 'abstract-level'].map((name) => {
    require = createRequire(require.resolve(name));
    return require('./package.json').version;
  });
  expect(versions).toEqual(['10.0.0', '3.0.0', '3.1.1']);
});

it('keeps an iterator on its rows without a snapshot that compaction would respect', async () => {
  const value = randomBytes(100_000);
  await db.put(KEY, value);
  await compact();
  const snapshot = db.snapshot();
  const { iterator } = openIterator(db, snapshot, ALL);
  const release = vi.spyOn(snapshot as unknown as { _close(): Promise<void> }, '_close');
  void snapshot.close();
  expect(release).toHaveBeenCalled();
  await db.del(KEY);
  await compact();
  expect(liveTables(db)).toEqual([]);
  expect((await iterator.nextv(2)).map(([, found]) => found.equals(value))).toEqual([true]);
});

it('reports a block that an unfinished iterator has skipped', { tags: 'slow' }, async () => {
  const keys = Array.from({ length: 2_000 }, (_, i) => Buffer.from(`row ${1_000 + i}`));
  await db.batch(keys.map((key) => ({ type: 'put', key, value: Buffer.from(`${key} `.repeat(30)) })));
  await compact();
  corruptBlock(directory);
  const before = openIterator(db, db.snapshot(), ALL);
  expect(await before.iterator.nextv(10)).toHaveLength(10);
  await before.abortAndCheck();
  const across = openIterator(db, db.snapshot(), ALL);
  const page = await across.iterator.nextv(1_500);
  expect(page.at(-1)![0]).not.toEqual(keys[1_499]);
  await expect(across.abortAndCheck()).rejects.toMatchObject({ code: 'LEVEL_CORRUPTION' });
});

it('lists the live tables with their sizes and key ranges', async () => {
  const [firstKey, lastKey] = [Buffer.from("\x01'a\n"), Buffer.of(0x7a, 0xfe)];
  await db.batch([firstKey, KEY, lastKey].map((key) => ({ type: 'put', key, value: KEY })));
  await compact();
  const name = readdirSync(directory).find((file) => file.endsWith('.ldb'))!;
  expect(liveTables(db)).toEqual([{ name, sizeBytes: statSync(join(directory, name)).size, firstKey, lastKey }]);
});

it('writes no info log, and removes an existing one', async (context) => {
  needsPosix(context, 'disabling the info log');
  const infoLogs = () =>
    readdirSync(directory).filter((name) => {
      const stats = statSync(join(directory, name));
      return name.startsWith('LOG') && stats.isFile() && stats.size > 0;
    });
  await compact();
  await db.close();
  await db.open();
  await db.close();
  expect(infoLogs()).toEqual(['LOG', 'LOG.old']);
  const engines = await openLevelEngines({ directory: dirname(directory) });
  for (let opened = 0; opened < 2; opened++) {
    const engine = await engines.open(basename(directory));
    await engine.write([{ key: KEY, value: KEY }]);
    await engine.flush();
    await engine.close();
    expect(infoLogs()).toEqual([]);
  }
});

it('writes again through the same native batch, without its earlier rows', async () => {
  const created = vi.spyOn(db, 'batch');
  const batches = new BatchPool(db);
  const other = Buffer.from('other');
  await batches.encode([{ key: KEY, value: KEY }])();
  expect(await db.get(KEY)).toEqual(KEY);
  await db.put(KEY, other);
  await batches.encode([{ key: other, value: other }])();
  expect(await db.getMany([KEY, other])).toEqual([other, other]);
  await batches.encode([{ key: other, value: null }])();
  expect(await db.get(other)).toBeUndefined();
  expect(created).toHaveBeenCalledTimes(1);
});
