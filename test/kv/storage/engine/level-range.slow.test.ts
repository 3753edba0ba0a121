/**
 * Tests the workarounds in level-range.ts: concurrent reads must not resurrect old rows (google/leveldb#320), and
 * deleted rows must not block the event loop.
 */
import { randomBytes } from 'node:crypto';
import { AbstractIterator } from 'abstract-level';
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { openLevelEngines } from '../../../../src/kv/storage/engine/index.ts';
import type { EngineRow, StateEngine } from '../../../../src/raft/index.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';
import { ClassicLevel } from './level-class.ts';

describe('row versions', () => {
  const KEY = Buffer.from('k');
  const MIB = 1024 * 1024;

  let engine: StateEngine;
  let level: ClassicLevel<Uint8Array, Buffer>;
  beforeEach(async () => {
    engine = await (await openLevelEngines({ directory: temporaryDirectory() })).open('shard');
    const get = vi.spyOn(ClassicLevel.prototype, 'getSync');
    await engine.write([{ key: KEY, value: Buffer.from('first') }]);
    engine.get(KEY);
    level = get.mock.contexts[0] as typeof level;
    vi.restoreAllMocks();
  });
  afterEach(() => engine.close());

  /** Writes a table that overlaps all others. */
  async function writeEnds(): Promise<void> {
    await engine.write([Buffer.alloc(0), Buffer.alloc(16, 0xff)].map((key) => ({ key, value: null })));
  }

  /** Writes more versions than fit in a table, deletes the row and compacts. */
  async function changeAndDelete(): Promise<void> {
    for (let i = 0; i < 24; i++) await engine.write([{ key: KEY, value: randomBytes(MIB) }]);
    await engine.write([{ key: KEY, value: null }]);
    await engine.flush();
    await writeEnds();
    await level.compactRange(Buffer.from([0x00]), Buffer.from([0xff]));
  }

  async function mergeAgain(): Promise<void> {
    await writeEnds();
    await engine.flush();
  }

  it('keeps a row deleted that was compacted under an open snapshot', async () => {
    const before = engine.snapshot();
    await changeAndDelete();
    const rows = await before.range({ gte: KEY, lt: Buffer.from('l') });
    expect(rows.map(({ value }) => value.toString())).toEqual(['first']);
    await before.close();
    await mergeAgain();
    expect(engine.get(KEY)?.length).toBeUndefined();
  });

  it('keeps a row deleted that was compacted during getMany', async () => {
    const others = Array.from({ length: 1_000_000 }, (_, i) => Buffer.from(`other ${i}`));
    const lookup = engine.getMany(others);
    await changeAndDelete();
    await lookup;
    await mergeAgain();
    expect(engine.get(KEY)?.length).toBeUndefined();
  });

  const ROW = Buffer.from('b');

  /**
   * Creates two level-2 tables (`a` and `k`) and one above them. It splits when `ROW` grows, and its first half can
   * then be compacted alone.
   */
  async function prepareTables(): Promise<void> {
    await engine.flush();
    await engine.write([{ key: Buffer.from('a'), value: randomBytes(MIB) }]);
    await engine.flush();
    await engine.write([
      { key: Buffer.from('a'), value: randomBytes(1.5 * MIB) },
      { key: ROW, value: Buffer.from('first') },
      { key: Buffer.from('z'), value: randomBytes(MIB) },
    ]);
    await engine.flush();
  }

  const writeSecond = (): Promise<void> => engine.write([{ key: ROW, value: randomBytes(MIB) }]);
  const mergeRow = (): Promise<void> => level.compactRange(ROW, ROW);
  const mergeFirstTable = (): Promise<void> => level.compactRange(Buffer.from('a'), Buffer.from('a'));
  const blockEventLoop = (ms: number): unknown => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);

  it('keeps the newest value if compaction runs before the write resolves', async () => {
    await prepareTables();
    const written = writeSecond();
    blockEventLoop(100);
    const merged = mergeRow();
    blockEventLoop(1000);
    await Promise.all([written, merged]);
    await mergeFirstTable();
    expect(engine.get(ROW)?.length).toBe(MIB);
  });

  it('keeps the newest value if getMany spans the write and the compaction', async () => {
    await prepareTables();
    const lookup = engine.getMany([ROW]);
    const written = writeSecond();
    const longLookup = engine.getMany(Array.from({ length: 1_000_000 }, (_, i) => Buffer.from(`A ${i}`)));
    await lookup;
    await written;
    await mergeRow();
    await longLookup;
    await mergeFirstTable();
    expect(engine.get(ROW)?.length).toBe(MIB);
  });
});

describe('snapshot reads over deleted rows', () => {
  const DELETED = 1_000;
  const END = Buffer.of(0xff);

  let engine: StateEngine;
  beforeEach(async () => {
    engine = await (await openLevelEngines({ directory: temporaryDirectory() })).open('shard');
    await engine.write([{ key: Buffer.of(0), value: Buffer.from('kept') }]);
    await engine.flush();
  });
  afterEach(() => engine.close());

  const keyOf = (table: number, i: number): Buffer => Buffer.from([table, i >>> 16, (i >>> 8) & 0xff, i & 0xff]);

  async function fill(table: number, count: number, value: Buffer | null): Promise<void> {
    await engine.write(Array.from({ length: count }, (_, i) => ({ key: keyOf(table, i), value })));
  }

  /**
   * Fills table 2 and deletes its rows. A seek steps over deleted rows on the event loop, so the returned function
   * checks that no seek has landed between `lastKept` and the end of the deleted rows.
   */
  async function deleteRowsAfter(lastKept: Buffer): Promise<() => void> {
    await fill(2, DELETED, Buffer.alloc(0));
    await fill(2, DELETED, null);
    const seek = vi.spyOn(AbstractIterator.prototype, 'seek');
    onTestFinished(() => seek.mockRestore());
    return () => {
      const targets = seek.mock.calls.map(([key]) => key as Buffer);
      expect(targets).not.toEqual([]);
      expect(targets.filter((key) => key.compare(lastKept) > 0 && key.compare(keyOf(2, DELETED)) < 0)).toEqual([]);
    };
  }

  /** Reads a snapshot after a later write, two rows per page. */
  async function readEarlier(): Promise<EngineRow[]> {
    const snapshot = engine.snapshot();
    await fill(1, 1, Buffer.from('later'));
    const rows: EngineRow[] = [];
    for (let gte: Buffer = Buffer.of(0); ;) {
      const page = await snapshot.range({ gte, lt: END, limit: 2 });
      if (page.length === 0) break;
      rows.push(...page);
      gte = Buffer.concat([page.at(-1)!.key, Buffer.of(0)]);
    }
    await snapshot.close();
    return rows;
  }

  it.each([2, 3])('does not block on deleted rows after the last of %i rows', async (count) => {
    await fill(1, count, Buffer.from('kept'));
    const expectNoSlowSeek = await deleteRowsAfter(keyOf(1, count - 1));
    const rows = await readEarlier();
    expect(rows.map(({ value }) => value.toString())).toEqual(Array.from({ length: count + 1 }, () => 'kept'));
    expectNoSlowSeek();
  });

  it('does not block on deleted rows at a page boundary', async () => {
    await fill(1, 1, Buffer.from('kept'));
    const expectNoSlowSeek = await deleteRowsAfter(keyOf(1, 0));
    await fill(3, 2, Buffer.from('kept'));
    const rows = await readEarlier();
    expect(rows.slice(1).map(({ key }) => key)).toEqual([keyOf(1, 0), keyOf(3, 0), keyOf(3, 1)]);
    expectNoSlowSeek();
  });

  it('does not block on deleted rows between adjacent ranges', async () => {
    await fill(1, 2, Buffer.from('kept'));
    const expectNoSlowSeek = await deleteRowsAfter(keyOf(1, 1));
    await fill(3, 2, Buffer.from('kept'));
    const snapshot = engine.snapshot();
    await fill(1, 1, Buffer.from('later'));
    expect(await snapshot.range({ gte: Buffer.of(1), lt: Buffer.of(2) })).toHaveLength(2);
    expect(await snapshot.range({ gte: Buffer.of(2), lt: Buffer.of(3) })).toHaveLength(0);
    expect(await snapshot.range({ gte: Buffer.of(3), lt: Buffer.of(4) })).toHaveLength(2);
    expectNoSlowSeek();
    await snapshot.close();
  });
});
