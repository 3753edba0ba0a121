/** Docker Desktop's mounts report a transfer size (`bsize`) of 1 MiB, and count blocks of 4 KiB (`frsize`). */
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { afterEach, expect, it, vi } from 'vitest';
import { diskSpace } from '../../../src/raft/index.ts';

const VIRTIOFS = { type: 0x6573_5546, bsize: 2 ** 20, blocks: 1_000, bfree: 200, bavail: 100, files: 0, ffree: 0 };
const SPACE = { totalBytes: 4_096_000, freeBytes: 409_600 };

function report(stats: object): void {
  vi.spyOn(fs, 'statfsSync').mockReturnValue(stats as fs.StatsFs);
  syncBuiltinESMExports();
}

afterEach(() => {
  vi.restoreAllMocks();
  syncBuiltinESMExports();
});

it('counts blocks in frsize', () => {
  report({ ...VIRTIOFS, frsize: 4_096 });
  expect(diskSpace('.')).toEqual(SPACE);
});
