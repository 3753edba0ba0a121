/** Docker Desktop's mounts report a transfer size (`bsize`) of 1 MiB, and count blocks of 4 KiB (`frsize`). */
import fs, { writeFileSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import { afterEach, expect, it, vi } from 'vitest';
import { diskSpace } from '../../../src/raft/index.js';
import { needsLinux } from '../../support/platform.js';
import { temporaryDirectory } from '../../support/temporary-directory.js';

const VIRTIOFS = { type: 0x6573_5546, bsize: 2 ** 20, blocks: 1_000, bfree: 200, bavail: 100, files: 0, ffree: 0 };
const SPACE = { totalBytes: 4_096_000, freeBytes: 409_600 };

function report(stats: object): void {
  vi.spyOn(fs, 'statfsSync').mockReturnValue(stats as fs.StatsFs);
  syncBuiltinESMExports();
}

afterEach(() => {
  vi.restoreAllMocks();
  vi.unstubAllEnvs();
  syncBuiltinESMExports();
});

it('counts blocks in frsize', () => {
  report({ ...VIRTIOFS, frsize: 4_096 });
  expect(diskSpace('.')).toEqual(SPACE);
});

it('reads frsize with stat, once, if Node.js does not report it', (context) => {
  needsLinux(context, 'stat -f');
  const directory = temporaryDirectory();
  writeFileSync(join(directory, 'stat'), '#!/bin/sh\necho 4096\n', { mode: 0o755 });
  vi.stubEnv('PATH', directory);
  report(VIRTIOFS);
  expect(diskSpace('.')).toEqual(SPACE);
  fs.rmSync(join(directory, 'stat'));
  expect(diskSpace('.')).toEqual(SPACE);
});
