/** Tests how memtable sizes are assigned to engines. */
import { randomBytes } from 'node:crypto';
import { mkdtemp, readdir, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { largeWriteBuffersFor, openLevelEngines } from '../../../../src/kv/store/engine/index.js';
import { WriteBuffers } from '../../../../src/kv/store/engine/level-write-buffers.js';

const MIB = 1024 * 1024;
const GIB = 1024 * MIB;

it('limits the large memtables and reassigns one on close', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'write-buffers-'));
  onTestFinished(() => rm(directory, { recursive: true, force: true }));
  const engines = await openLevelEngines({ directory, largeWriteBuffers: 1 });
  const value = randomBytes(MIB);
  // LevelDB flushes the first memtable before starting a third, so no wait is needed.
  const filled = async (name: string) => {
    const engine = await engines.open(name);
    onTestFinished(() => engine.close());
    for (let i = 0; i < 14; i++) await engine.write([{ key: Buffer.from(`k${i}`), value }]);
    return { engine, hasTables: (await readdir(join(directory, name))).some((file) => file.endsWith('.ldb')) };
  };
  const first = await filled('first');
  expect(first.hasTables).toBe(false);
  expect((await filled('second')).hasTables).toBe(true);
  await first.engine.close();
  expect((await filled('third')).hasTables).toBe(false);

  const withSmallBuffer = await engines.open('first');
  onTestFinished(() => withSmallBuffer.close());
  for (let i = 0; i < 14; i++) expect(withSmallBuffer.get(Buffer.from(`k${i}`))?.equals(value)).toBe(true);
});

it('jitters large sizes between 16 and 32 MiB', () => {
  const sizes = Array.from({ length: 200 }, () => new WriteBuffers(1).acquire('g1-1'));
  expect(Math.min(...sizes)).toBeGreaterThanOrEqual(16 * MIB);
  expect(Math.max(...sizes)).toBeLessThanOrEqual(32 * MIB);
  expect(Math.max(...sizes) - Math.min(...sizes)).toBeGreaterThan(8 * MIB);
});

it.each([
  [0.25, 100, 0],
  [2, 100, 4],
  [256, 100, 8],
  [256, 4, 0],
])('%d GiB of memory and a disk of %d GiB allow %d large buffers', (memory, disk, count) => {
  expect(largeWriteBuffersFor(memory * GIB, disk * GIB)).toBe(count);
});
