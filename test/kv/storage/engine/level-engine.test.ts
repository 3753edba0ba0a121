/** Tests that a flush succeeds while LevelDB is delaying writes or busy with compaction, and reads of keys only. */
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { openLevelEngines } from '../../../../src/kv/storage/engine/index.ts';
import type { StateEngine } from '../../../../src/raft/index.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';
import { ClassicLevel } from './level-class.ts';

let directory = '';
let engine: StateEngine;
beforeEach(async () => {
  directory = temporaryDirectory();
  engine = await (await openLevelEngines({ directory })).open('shard');
});
afterEach(async () => {
  vi.restoreAllMocks();
  await engine.close();
});

const logs = async (): Promise<string[]> =>
  (await readdir(join(directory, 'shard'))).filter((name) => name.endsWith('.log'));
/** LevelDB writes in order, so this also waits for any write that the engine has started. */
async function writeBeside(level: ClassicLevel): Promise<void> {
  for (let i = 0; i < 100; i++) await level.put('beside', `${i}`);
}
const write = (value: string): Promise<void> => engine.write([{ key: Buffer.from('k'), value: Buffer.from(value) }]);

it('retries an ignored flush with writes paused', async () => {
  await write('flushed');
  const before = await logs();
  const { compactRange } = ClassicLevel.prototype;
  const later: Promise<void>[] = [];
  let written = false;
  vi.spyOn(ClassicLevel.prototype, 'compactRange')
    .mockResolvedValueOnce(undefined)
    .mockImplementationOnce(async function (this: ClassicLevel, start, end, options) {
      await writeBeside(this);
      later.push(
        write('later').then(() => {
          written = true;
        }),
      );
      await writeBeside(this);
      expect(written).toBe(false);
      await compactRange.call(this, start, end, options);
    });
  await engine.flush();
  const after = await logs();
  expect(before.filter((name) => after.includes(name))).toEqual([]);
  await Promise.all(later);
  expect(engine.get(Buffer.from('k'))?.toString()).toBe('later');
});

it('completes a flush without waiting for other compactions', async () => {
  await write('flushed');
  const { compactRange } = ClassicLevel.prototype;
  let release = (): void => undefined;
  const others = new Promise<void>((resolve) => {
    release = resolve;
  });
  vi.spyOn(ClassicLevel.prototype, 'compactRange').mockImplementationOnce(async function (
    this: ClassicLevel,
    ...range
  ) {
    await compactRange.apply(this, range);
    await others;
  });
  await engine.flush();
  release();
});

it('creates no buffer for each counted key', async () => {
  const value = Buffer.alloc(0);
  await engine.write(['b1', 'b2', 'b3'].map((key) => ({ key: Buffer.from(key), value })));
  const rows = await engine.range({ gte: Buffer.from('b'), lt: Buffer.from('c'), value, isCount: true });
  expect(rows.map(({ key }) => String(key))).toEqual(['b3', 'b3', 'b3']);
});

it('returns the given value for a constant range, before and after a write', async () => {
  const value = Buffer.from('same');
  const rows = ['b1', 'b2', 'c'].map((key) => ({ key: Buffer.from(key), value }));
  await engine.write(rows);
  const snapshot = engine.snapshot();
  const range = { gte: Buffer.from('b'), lt: Buffer.from('c'), value };
  expect(await snapshot.range({ ...range, maxBytes: 1 })).toEqual(rows.slice(0, 1));
  expect(await snapshot.range(range)).toEqual(rows.slice(0, 2));
  await write('later');
  expect(await snapshot.range(range)).toEqual(rows.slice(0, 2));
  await snapshot.close();
});
