/** Tests that space reclamation needs little extra disk space and does not stall writes. */
import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { openLevelEngines } from '../../../../src/kv/storage/engine/index.ts';
import type { EngineSnapshot, StateEngine } from '../../../../src/raft/index.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';
import { ClassicLevel } from './level-class.ts';

const MIB = 1024 * 1024;
const ROWS = 1_536;
const VALUE_BYTES = MIB / 16;

afterEach(() => vi.restoreAllMocks());

const keyOf = (row: number): Buffer => Buffer.from(`k${String(row).padStart(5, '0')}`);

it('needs little extra space while compacting', async () => {
  const directory = temporaryDirectory();
  const engine = await (await openLevelEngines({ directory })).open('shard');
  // Write out of order, as clients do.
  for (let i = 0; i < ROWS; i++) await engine.write([{ key: keyOf((i * 7) % ROWS), value: randomBytes(VALUE_BYTES) }]);
  await engine.reclaim(0);
  const gone = Array.from({ length: ROWS / 8 }, (_, i) => keyOf(8 * i));
  for (const key of gone) await engine.write([{ key, value: null }]);
  const beforeBytes = await engine.sizeBytes();
  let peakBytes = 0;
  let done = false;
  const watch = async (): Promise<void> => {
    for (; !done; await sleep(2)) peakBytes = Math.max(peakBytes, await engine.sizeBytes());
  };
  const watching = watch();
  await engine.reclaim(0);
  done = true;
  await watching;
  const afterBytes = await engine.sizeBytes();
  await engine.close();
  expect(beforeBytes - afterBytes).toBeGreaterThan((ROWS / 8) * VALUE_BYTES * 0.9);
  expect(peakBytes - beforeBytes).toBeLessThan(48 * MIB);
});

it('compacts a large database in no more ranges than a small one', async () => {
  const engine = await (await openLevelEngines({ directory: temporaryDirectory() })).open('shard');
  const value = randomBytes(MIB);
  for (let i = 0; i < 400; i++) await engine.write([{ key: keyOf(i), value }]);
  let ranges = 0;
  await engine.reclaim(0, async ({ rows }) => {
    if (rows === 0) ranges++;
  });
  await engine.close();
  expect(ranges).toSatisfy((count) => count > 8 && count <= 17);
});

it('compacts nothing while a snapshot is open', async () => {
  const directory = temporaryDirectory();
  const engine = await (await openLevelEngines({ directory })).open('shard');
  for (let i = 0; i < 256; i++) await engine.write([{ key: keyOf(i), value: randomBytes(VALUE_BYTES) }]);
  await engine.flush();
  const view = engine.snapshot();
  await engine.write([{ key: keyOf(0), value: null }]);
  const beforeBytes = await engine.sizeBytes();
  expect(await engine.reclaim(0)).toBe('pinned');
  expect((await engine.sizeBytes()) - beforeBytes).toBeLessThan(MIB);
  await view.close();
  expect(await engine.reclaim(0)).toBe('done');
  expect(await engine.sizeBytes()).toBeLessThan(beforeBytes);
  await engine.close();
});

it('finishes although a long read interrupts every pass after one range', async () => {
  const engine = await (await openLevelEngines({ directory: temporaryDirectory() })).open('shard');
  for (let i = 0; i < ROWS; i++) await engine.write([{ key: keyOf(i), value: randomBytes(VALUE_BYTES) }]);
  await engine.write(Array.from({ length: ROWS / 2 }, (_, i) => ({ key: keyOf(2 * i), value: null })));
  let passes = 0;
  for (let outcome = 'pinned'; outcome !== 'done'; passes++) {
    expect(passes).toBeLessThan(20);
    const views: EngineSnapshot[] = [];
    let ranges = 0;
    outcome = await engine.reclaim(passes === 0 ? 0 : 1 / 32, async ({ rows }) => {
      // Sampling is charged with rows, and a compaction without.
      if (rows === 0 && ++ranges === 2) views.push(engine.snapshot());
    });
    await views[0]?.close();
  }
  expect(passes).toBeGreaterThan(1);
  expect(await engine.sizeBytes()).toBeLessThan(0.55 * ROWS * VALUE_BYTES);
  await engine.close();
});

describe('with a compaction backlog', () => {
  const VALUE_BYTES = 64 * 1024;

  it('delays writes more with each table in level 0, and serves reads meanwhile', async () => {
    const engine = await (await openLevelEngines({ directory: temporaryDirectory() })).open('shard');
    const level0 = vi.spyOn(ClassicLevel.prototype, 'getProperty');
    for (const [tables, minMs] of [
      [6, 50],
      [11, 1_900],
    ] as const) {
      level0.mockReturnValue(String(tables));
      const startMs = performance.now();
      const written = engine.write([{ key: keyOf(tables), value: randomBytes(MIB) }]);
      expect(engine.delaysWrites).toBe(true);
      expect(await engine.getMany([keyOf(tables)])).toEqual([undefined]);
      await written;
      expect(performance.now() - startMs).toBeGreaterThan(minMs);
    }
    level0.mockReturnValue('5');
    await engine.write([{ key: keyOf(0), value: null }]);
    expect(engine.delaysWrites).toBe(false);
    await engine.close();
  });

  it('postpones a routine pass', async () => {
    const engine = await (await openLevelEngines({ directory: temporaryDirectory() })).open('shard');
    for (const value of [randomBytes(8 * MIB), null]) {
      await engine.write([{ key: keyOf(0), value }]);
      await engine.flush();
    }
    const { getProperty } = ClassicLevel.prototype;
    vi.spyOn(ClassicLevel.prototype, 'getProperty').mockImplementation(function (this: ClassicLevel, name) {
      return name === 'leveldb.sstables' ? getProperty.call(this, name) : '4';
    });
    expect(await engine.reclaim(1 / 4)).toBe('busy');
    vi.restoreAllMocks();
    expect(await engine.reclaim(1 / 4)).toBe('done');
    expect(await engine.sizeBytes()).toBeLessThan(MIB);
    await engine.close();
  });

  it.each([
    { level: 0, tables: '4' },
    { level: 1, tables: '17' },
  ])('pauses while level $level has $tables tables', async ({ level, tables }) => {
    const directory = temporaryDirectory();
    const engine = await (await openLevelEngines({ directory })).open('shard');
    // Enough for several compaction ranges.
    for (let i = 0; i < 800; i++) {
      await engine.write([{ key: Buffer.from(`k${(i * 7) % 800}`), value: randomBytes(VALUE_BYTES) }]);
    }
    await engine.flush();
    let waiting = true;
    const polled: string[] = [];
    const { getProperty } = ClassicLevel.prototype;
    vi.spyOn(ClassicLevel.prototype, 'getProperty').mockImplementation(function (this: ClassicLevel, name) {
      if (name === 'leveldb.sstables') return getProperty.call(this, name);
      polled.push(name);
      return waiting && name === `leveldb.num-files-at-level${level}` ? tables : '0';
    });
    const compact = vi.spyOn(ClassicLevel.prototype, 'compactRange');
    const done = engine.reclaim(0);
    await vi.waitUntil(() => polled.length > 5, { timeout: 30_000 });
    const before = compact.mock.calls.length;
    await vi.waitUntil(() => polled.length > 12, { timeout: 30_000 });
    expect(compact).toHaveBeenCalledTimes(before);
    waiting = false;
    await done;
    expect(compact.mock.calls.length).toBeGreaterThan(before + 1);
    await engine.close();
  });
});

describe('closing a long-lived snapshot', () => {
  const ROWS = 128;
  const VALUE_BYTES = 32 * 1024;
  const HOUR_MS = 3_600_000;

  async function writeAll(engine: StateEngine): Promise<void> {
    for (let i = 0; i < ROWS; i++) {
      await engine.write([{ key: Buffer.from(`k${(i * 7) % ROWS}`), value: randomBytes(VALUE_BYTES) }]);
    }
    await engine.flush();
  }

  /** Compacts everything, so that LevelDB writes no further table on its own. */
  async function compactAll(engine: StateEngine): Promise<void> {
    const get = vi.spyOn(ClassicLevel.prototype, 'getSync');
    engine.get(Buffer.from('k0'));
    const level = get.mock.contexts[0] as ClassicLevel<Uint8Array, Buffer>;
    await level.compactRange(Buffer.of(0), Buffer.of(0xff));
  }

  it('frees the tables it pinned without further writes', async () => {
    const directory = temporaryDirectory();
    const engine = await (await openLevelEngines({ directory, writeBufferBytes: 512 * 1024 })).open('shard');
    await writeAll(engine);
    const view = engine.snapshot();
    for (let i = 0; i < 4; i++) await writeAll(engine);
    await compactAll(engine);
    const beforeBytes = await engine.sizeBytes();
    const laterMs = performance.now() + HOUR_MS;
    vi.spyOn(performance, 'now').mockReturnValue(laterMs);
    await view.close();
    await vi.waitFor(
      async () => expect(beforeBytes - (await engine.sizeBytes())).toBeGreaterThan((ROWS * VALUE_BYTES) / 2),
      { timeout: 10_000 },
    );
    await engine.close();
  });

  it('shares its flush with the long reads that end soon afterwards', async () => {
    const engine = await (await openLevelEngines({ directory: temporaryDirectory() })).open('shard');
    const views = Array.from({ length: 5 }, () => engine.snapshot());
    const flushes = vi.spyOn(ClassicLevel.prototype, 'compactRange');
    vi.spyOn(performance, 'now').mockReturnValue(performance.now() + HOUR_MS);
    await views.pop()!.close();
    await vi.waitFor(() => expect(flushes).toHaveResolvedTimes(1));
    for (const view of views) {
      await engine.write([{ key: Buffer.from('k'), value: Buffer.from('v') }]);
      await view.close();
    }
    await engine.close();
    expect(flushes).toHaveBeenCalledTimes(1);
  });
});
