/** Damages the tables of an open engine on the patched LevelDB. Every read must be right or report corruption. */
import { join } from 'node:path';
import { afterAll, beforeAll, beforeEach, expect, it, onTestFinished } from 'vitest';
import { EngineCorruptError } from '../../../src/kv/storage/engine/errors.ts';
import { openLevelEngines } from '../../../src/kv/storage/engine/index.ts';
import type { EngineRange, EngineSnapshot, StateEngine } from '../../../src/raft/index.ts';
import { blocksOf, damageAtRandom, needsPatchedLevelDb, overwrite, TABLE_PARTS } from '../../support/table-damage.ts';
import { EngineSandbox, type Image, Lehmer, readImage, tablesOf, writeImage } from './engine/level-image.ts';

const DAMAGES_PER_PART = 70;
const PAGE_ROWS = 150;
const KEYS = Array.from({ length: 900 }, (_, i) => Buffer.from(`key-${String(i).padStart(4, '0')}`));
const values: (Buffer | undefined)[] = [];
const sandbox = new EngineSandbox();
let image: Image;

/** Writes three overlapping tables, so that a row that is missed in one reveals an older version in another. */
beforeAll(async () => {
  const random = new Lehmer(1);
  const engine = await sandbox.open();
  for (const stride of [1, 2, 3]) {
    const ops = KEYS.flatMap((key, i) => {
      if (i % stride !== 0) return [];
      // LevelDB compresses only the blocks of the first half.
      const value = i < KEYS.length / 2 ? Buffer.alloc(150, `${i}.${stride}`) : random.bytes(150);
      values[i] = random.below(5) === 0 ? undefined : value;
      return { key, value: values[i] ?? null };
    });
    await engine.write(ops);
    await engine.flush();
  }
  await engine.close();
  image = readImage(sandbox.directory);
  expect(tablesOf(image)).toHaveLength(3);
});
afterAll(() => sandbox.remove());
beforeEach(needsPatchedLevelDb);

async function openCopy() {
  writeImage(sandbox.directory, image);
  const engines = await openLevelEngines({ directory: sandbox.root, cacheBytes: 1, writeBufferBytes: 65_536 });
  const tables = tablesOf(image).map((name) => join(sandbox.directory, name));
  return { engines, engine: await engines.open('e'), tables };
}

/** Returns 1 if `work` reports corruption, and 0 if it succeeds. */
async function corruptions(work: () => unknown): Promise<number> {
  try {
    await work();
    return 0;
  } catch (error) {
    if (error instanceof EngineCorruptError) return 1;
    throw error;
  }
}

const text = (parts: readonly (Buffer | undefined)[]): string => parts.map((part) => part?.toString('hex')).join();

/** Reads every key in every way, and throws at a wrong answer. Returns the number of reads that reported corruption. */
async function readAll(engine: StateEngine, snapshot: Pick<EngineSnapshot, 'range'>, damage: string): Promise<number> {
  let count = 0;
  const check = async (read: () => Promise<(Buffer | undefined)[]>, expected: (Buffer | undefined)[]) => {
    const failed = await corruptions(async () => {
      if (text(await read()) !== text(expected)) throw new Error(`wrong answer after ${damage}`);
    });
    count += failed;
  };
  for (const [i, key] of KEYS.entries()) await check(async () => [engine.get(key)], [values[i]]);
  const rows = KEYS.flatMap((key, i) => (values[i] ? [[key, values[i]]] : []));
  for (let i = 0; i < KEYS.length; i += PAGE_ROWS) {
    await check(() => engine.getMany(KEYS.slice(i, i + PAGE_ROWS)), values.slice(i, i + PAGE_ROWS));
  }
  for (let i = 0; i < rows.length; i += PAGE_ROWS) {
    const page = rows.slice(i, i + PAGE_ROWS);
    const [first, end, limit] = [Buffer.from('k'), Buffer.from('l'), page.length];
    for (const source of [engine, snapshot]) {
      const read = async (range: EngineRange) => (await source.range(range)).flatMap(({ key, value }) => [key, value]);
      await check(() => read({ gte: page[0]![0]!, lt: end, limit }), page.flat());
      await check(
        () => read({ gte: first, lt: rows[i + limit]?.[0] ?? end, limit, reverse: true }),
        page.toReversed().flat(),
      );
    }
  }
  return count;
}

it.each(TABLE_PARTS)(`gives no wrong answer after ${DAMAGES_PER_PART} random damages to the %s`, async (part) => {
  const random = new Lehmer(7 + TABLE_PARTS.indexOf(part));
  let detected = 0;
  for (let i = 0; i < DAMAGES_PER_PART; i++) {
    const { engine, tables } = await openCopy();
    try {
      // LevelDB reads a table's index and filter once, at its first use. Half of the damages come after that.
      if (i % 2 === 0) await engine.getMany(KEYS);
      const damage = damageAtRandom(tables[random.below(tables.length)]!, part, random);
      const snapshot = engine.snapshot(true);
      // After a write, a snapshot reads through a shared iterator.
      await engine.write([{ key: Buffer.from('z'), value: null }]);
      detected += await readAll(engine, snapshot, damage).finally(() => snapshot.close());
      await corruptions(() => engine.reclaim(0));
      await readAll(engine, engine, `${damage} and a compaction`);
    } finally {
      await engine.close();
    }
  }
  expect(detected).toBeGreaterThan(0);
});

it('reports a footer with a huge block size, instead of aborting the process', async () => {
  const { engine, tables } = await openCopy();
  onTestFinished(() => engine.close());
  const handle = Buffer.from('00ffffffffffffff7f', 'hex');
  for (const table of tables) overwrite(table, blocksOf(table, 'footer')[0]!.offset, Buffer.concat([handle, handle]));
  expect(() => engine.get(KEYS[0]!)).toThrow(EngineCorruptError);
});

it('fails writes as corrupt, not as a full disk, after a compaction has met a damaged block', async () => {
  const { engines, engine, tables } = await openCopy();
  const other = await engines.open('other');
  onTestFinished(() => engine.close().then(() => other.close()));
  for (const table of tables) overwrite(table, blocksOf(table, 'data').at(-2)!.offset + 40, Buffer.from('damage'));
  const ops = KEYS.map((key) => ({ key, value: Buffer.alloc(100) }));
  const writeOften = async (target: StateEngine): Promise<void> => {
    for (let i = 0; i < 50; i++) await target.write(ops);
  };
  await expect(writeOften(engine)).rejects.toThrow(EngineCorruptError);
  await expect(engine.flush()).rejects.toThrow(EngineCorruptError);
  expect(engines.full).toBe(false);
  await writeOften(other);
});

it.each<[string, (engine: StateEngine) => unknown]>([
  ['a lookup', (engine) => engine.get(KEYS[0]!)],
  ['a batch of lookups', (engine) => engine.getMany(KEYS)],
  ['a scan', (engine) => engine.range({ gte: KEYS[0]!, lt: KEYS[9]! })],
  ['a compaction', (engine) => engine.reclaim(0)],
  ['a verification', (engine) => engine.checkFiles!(async () => true)],
])('opens with a damaged block only until %s has met it', async (_, read) => {
  const { engines, engine, tables } = await openCopy();
  await engine.close();
  overwrite(tables.at(-1)!, 10, Buffer.from('damage'));
  const reopened = await engines.open('e');
  expect(await corruptions(() => read(reopened)).finally(() => reopened.close())).toBe(1);
  for (let i = 0; i < 2; i++) await expect(engines.open('e')).rejects.toThrow(EngineCorruptError);
});
