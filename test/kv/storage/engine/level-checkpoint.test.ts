/** Checkpoints of a real LevelDB that is in use. */
import { randomBytes } from 'node:crypto';
import * as fs from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, afterEach, beforeEach, expect, it, vi } from 'vitest';
import { openLevelEngines } from '../../../../src/kv/storage/engine/index.ts';
import type { EngineSnapshot, StateEngine, StateEngines } from '../../../../src/raft/index.ts';
import { needsPosix } from '../../../support/platform.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';

// Test files share modules, so the engine may already be loaded without the mock.
vi.hoisted(() => vi.resetModules());
afterAll(() => vi.resetModules());

vi.mock('node:fs/promises', async (original) => {
  const actual = await original<typeof fs>();
  return { ...actual, link: vi.fn(actual.link), copyFile: vi.fn(actual.copyFile) };
});

const ROWS = 200;
let directory: string;
let engines: StateEngines;
let source: StateEngine;

/** Overwrites every row with a value that starts with `version`. */
const write = (engine: StateEngine, version: number): Promise<void> =>
  engine.write(
    Array.from({ length: ROWS }, (_, i) => ({ key: Buffer.of(1, i), value: randomBytes(200).fill(version, 0, 1) })),
  );

async function expectVersion(reader: EngineSnapshot, version: number): Promise<void> {
  const rows = await reader.range({ gte: Buffer.of(1), lt: Buffer.of(2) });
  expect(rows.map(({ value }) => value[0])).toEqual(Array(ROWS).fill(version));
}

async function expectAndClose(reader: EngineSnapshot, version: number): Promise<void> {
  await expectVersion(reader, version);
  await reader.close();
}

async function sourceFile(suffix: string): Promise<string> {
  const names = await fs.readdir(join(directory, 'source'));
  return join(directory, 'source', names.find((name) => name.endsWith(suffix))!);
}

beforeEach(async () => {
  directory = temporaryDirectory();
  engines = await openLevelEngines({ directory, writeBufferBytes: 64 * 1024 });
  source = await engines.open('source');
  await write(source, 1);
  await source.flush();
});

afterEach(async () => {
  vi.resetAllMocks();
  await source.close();
});

it.for([true, false])('creates an independent engine (hard links: %s)', async (links, context) => {
  if (links) needsPosix(context, 'checkpoints with hard links');
  if (!links) vi.mocked(fs.link).mockRejectedValue(new Error('EPERM'));
  const copy = await engines.checkpoint(source, 'copy');
  expect((await fs.stat(await sourceFile('.ldb'))).nlink).toBe(links ? 2 : 1);
  await expectVersion(copy, 1);
  await write(copy, 2);
  await copy.sync();
  await copy.reclaim(0);
  await Promise.all([copy.close(), source.close()]);
  await expectAndClose(await engines.open('source'), 1);
  await engines.remove('source');
  await expectAndClose(await engines.open('copy'), 2);
});

it('holds exactly the earlier writes while the source flushes and compacts, and keeps snapshots open', {
  tags: 'slow',
}, async () => {
  const snapshot = source.snapshot();
  for (let version = 2; version < 60; version += 3) {
    void write(source, version);
    void write(source, version + 1);
    const [copy] = await Promise.all([engines.checkpoint(source, 'copy'), write(source, version + 2)]);
    await expectAndClose(copy, version + 1);
    await engines.remove('copy');
  }
  await expectAndClose(snapshot, 1);
});

it('lets the source replace its tables while they are being copied', { tags: 'slow' }, async () => {
  vi.mocked(fs.link).mockImplementationOnce(async () => {
    await write(source, 2);
    await source.reclaim(0);
    throw new Error('EPERM');
  });
  await expectAndClose(await engines.checkpoint(source, 'copy'), 1);
});

it('starts over if a flush removes a log before it is copied', async () => {
  await write(source, 2);
  vi.mocked(fs.copyFile).mockImplementationOnce(async (from, to) => {
    await source.flush();
    await fs.copyFile(from, to);
  });
  await expectAndClose(await engines.checkpoint(source, 'copy'), 2);
});

it('leaves the source writable if the disk is full', async () => {
  vi.mocked(fs.copyFile).mockRejectedValueOnce(new Error('ENOSPC'));
  await expect(engines.checkpoint(source, 'copy')).rejects.toThrow('ENOSPC');
  await engines.remove('copy');
  await write(source, 2);
  await expectAndClose(await engines.checkpoint(source, 'copy'), 2);
});

it('fails instead of losing the writes in a corrupt log', async () => {
  await write(source, 2);
  await fs.writeFile(await sourceFile('.log'), 'oops', { flag: 'r+' });
  await expect(engines.checkpoint(source, 'copy')).rejects.toThrow('incomplete');
});

it('lets writes continue, and fails, if the files cannot be pinned promptly', { tags: 'slow' }, async () => {
  const { copyFile } = await vi.importActual<typeof fs>('node:fs/promises');
  let unblock!: () => void;
  const blocked = new Promise<void>((resolve) => {
    unblock = resolve;
  });
  vi.mocked(fs.copyFile).mockImplementation((...args) => blocked.then(() => copyFile(...args)));
  const checkpoint = engines.checkpoint(source, 'child');
  await write(source, 2);
  unblock();
  await expect(checkpoint).rejects.toThrow('were not pinned within');
  await expectVersion(source, 2);
});

it('reads only the end of a long MANIFEST', { tags: 'slow' }, async () => {
  const manifest = await sourceFile('MANIFEST-000002');
  for (let version = 2; version < 20; version++) {
    // An edit holds the first and last key of each new table, so these make edits span the file's blocks.
    await source.write([{ key: Buffer.alloc(7_000, 0), value: Buffer.of(version) }]);
    await write(source, version);
    await source.flush();
    // Any reader that began at the start of the file would fail on this.
    if (version === 10) await fs.writeFile(manifest, 'damage', { flag: 'r+' });
    await expectAndClose(await engines.checkpoint(source, `copy-${version}`), version);
  }
});
