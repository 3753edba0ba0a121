import { existsSync, readdirSync, statSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { DiskReserve } from '../../../src/kv/node/disk-reserve.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const MIB = 1024 * 1024;
const ROOMY = { totalBytes: 256 * MIB, freeBytes: 200 * MIB };

let dataDir = '';
beforeEach(() => {
  dataDir = temporaryDirectory();
  vi.useFakeTimers({ toFake: ['performance'] });
});
afterEach(() => {
  vi.useRealTimers();
});

const file = (): string => join(dataDir, 'reserve', 'space');
const allocatedMib = (): number => (existsSync(file()) ? Math.round((statSync(file()).blocks * 512) / MIB) : 0);

it('follows the size of the data, up to a sixteenth of the disk', async () => {
  const reserve = new DiskReserve(dataDir);
  const sizes: number[] = [];
  for (const dataMib of [0, 40, 150, 40, 0]) {
    await reserve.update(ROOMY, dataMib * MIB, false);
    sizes.push(allocatedMib());
  }
  expect(sizes).toEqual([4, 8, 16, 16, 4]);
});

it('is released once the disk has stayed full, and restored only when writes would be accepted', async () => {
  const reserve = new DiskReserve(dataDir);
  const after = async (freeMib: number): Promise<[number, boolean]> => {
    vi.advanceTimersByTime(2_000);
    await reserve.update({ ...ROOMY, freeBytes: freeMib * MIB }, 0, false);
    return [allocatedMib(), reserve.isSpent];
  };
  expect(await after(200)).toEqual([4, false]);
  expect(await after(0)).toEqual([4, false]);
  expect(await after(0)).toEqual([0, true]);
  expect(readdirSync(join(dataDir, 'reserve'))).toEqual([]);
  expect(await after(65)).toEqual([0, true]);
  expect(await after(70)).toEqual([4, false]);
});

it('does not grow into the last space below the write limit', async () => {
  const reserve = new DiskReserve(dataDir);
  await reserve.update(ROOMY, 40 * MIB, false);
  await reserve.update({ ...ROOMY, freeBytes: 73 * MIB }, 64 * MIB, false);
  expect(allocatedMib()).toBe(8);
});

it('replaces a sparse file', async () => {
  await new DiskReserve(dataDir).update(ROOMY, 0, false);
  truncateSync(file(), 0);
  truncateSync(file(), 4 * MIB);
  await new DiskReserve(dataDir).update(ROOMY, 0, false);
  expect(allocatedMib()).toBe(4);
});

it('makes room for a write that exceeds a quota', async () => {
  const reserve = new DiskReserve(dataDir);
  await reserve.update(ROOMY, 0, false);
  reserve.retrying(() => {
    if (existsSync(file())) throw Object.assign(new Error('UNKNOWN: unknown error, write'), { errno: -122 });
  });
  expect(reserve.isSpent).toBe(true);
});
