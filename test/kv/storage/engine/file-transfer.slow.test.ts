/** Exports and imports the files of real LevelDB databases. */
import { randomBytes } from 'node:crypto';
import { readdirSync, rmSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { openLevelEngines } from '../../../../src/kv/storage/engine/index.ts';
import { Table } from '../../../../src/kv/storage/store/format/key-layout.ts';
import type { FileExport, StateEngine, StateEngines } from '../../../../src/raft/index.ts';
import { fillDisk, MAY_MOUNT, PrivateMounts } from '../../../e2e/support/mounts.ts';
import { blocksOf, overwrite, TABLE_PARTS } from '../../../support/table-damage.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';
import { batchesIn, batchOf, EngineSandbox, readImage, tablesOf } from './level-image.ts';

const MIB = 1024 * 1024;
const CORRUPT = { code: 'ENGINE_CORRUPT' };
let sandbox: EngineSandbox;
let engines: StateEngines;
let source: StateEngine;

beforeEach(async () => {
  sandbox = new EngineSandbox();
  engines = await openLevelEngines({ directory: sandbox.root });
  source = await engines.open('e');
  for (let n = 1; n <= 200; n++) await source.write(batchOf(n));
  await source.flush();
});
afterEach(async () => {
  await source.close();
  sandbox.remove();
});

const exportFiles = (): Promise<FileExport> => engines.exportFiles(source, Buffer.from('n'));
const tables = (): string[] => tablesOf(readImage(sandbox.directory));
const pinned = (): string[] => readdirSync(join(sandbox.root, '.trash'), { recursive: true }) as string[];
const chunkOf = (name: string, data = ''): Buffer => Buffer.from(String.fromCharCode(name.length) + name + data);
const nameOf = (chunk: Buffer): string => chunk.toString('latin1', 1, 1 + chunk[0]!);
const bytesOf = (chunks: Buffer[]): number => chunks.reduce((sum, chunk) => sum + chunk.length - 1 - chunk[0]!, 0);

async function readAll(files: FileExport): Promise<Buffer[]> {
  const chunks: Buffer[] = [];
  for (let chunk = await files.read(); chunk !== null; chunk = await files.read()) chunks.push(Buffer.from(chunk));
  await files.close();
  expect(bytesOf(chunks)).toBe(files.totalBytes);
  return chunks;
}

/** Returns the number of batches in the imported engine. */
async function receive(chunks: Buffer[], totalBytes = bytesOf(chunks)): Promise<number> {
  const files = await engines.importFiles('copy', totalBytes);
  try {
    for (const chunk of chunks) await files.write(chunk);
    const engine = await files.finish();
    expect(await engines.readStopNote('copy')).toBeNull();
    return await batchesIn(engine).finally(() => engine.close());
  } finally {
    await files.abort();
    await engines.remove('copy');
  }
}

it('copies exactly the state that it reports, during writes and compactions, without the stop note', async () => {
  await engines.writeStopNote('e', 'stopped');
  let isDone = false;
  const writing = (async () => {
    for (let n = 201; !isDone; n++) await source.write(batchOf(n));
  })();
  for (let round = 0; round < 5; round++) {
    const files = await exportFiles();
    await source.reclaim(0);
    expect(await receive(await readAll(files))).toBe(Number(files.row));
  }
  isDone = true;
  await writing;
});

it('releases each file once it is read, the rest on closing, and everything at startup', async () => {
  const files = await exportFiles();
  const before = pinned().length;
  await files.read();
  await files.read();
  expect(pinned()).toHaveLength(before - 1);
  await Promise.all([files.read(), files.close()]);
  expect(pinned()).toEqual([]);
  await exportFiles();
  await openLevelEngines({ directory: sandbox.root });
  expect(pinned()).toEqual([]);
});

describe('corruption', () => {
  it.each(TABLE_PARTS)('in the %s of a table is found by the receiver and then by the sender', async (part) => {
    const file = tables()[0]!;
    const files = await exportFiles();
    await engines.checkFile(source, file);
    overwrite(
      join(sandbox.directory, file),
      blocksOf(join(sandbox.directory, file), part)[0]!.offset,
      Buffer.from('??'),
    );
    await expect(receive(await readAll(files))).rejects.toMatchObject({ file });
    await expect(engines.checkFile(source, file)).rejects.toMatchObject(CORRUPT);
  });

  it.each(['live', 'deleted'])('of a %s row is found although its block has a valid checksum', async (state) => {
    const key = Buffer.of(Table.Record, 0x61);
    await source.write([{ key, value: Buffer.alloc(80, 1) }]);
    if (state === 'deleted') await source.write([{ key, value: null }]);
    const chunks = await readAll(await exportFiles());
    const file = tables().at(-1)!;
    await expect(receive(chunks)).rejects.toMatchObject({ file, message: expect.stringContaining('record') });
    await expect(engines.checkFile(source, file)).rejects.toMatchObject(CORRUPT);
  });

  it('is not reported for the deletion of a record', async () => {
    await source.write([{ key: Buffer.of(Table.Record, 0x61), value: null }]);
    expect(await receive(await readAll(await exportFiles()))).toBe(200);
  });

  it('by truncation fails the read, and does not count against a sender that has replaced the table', async () => {
    const files = await exportFiles();
    const file = tables()[0]!;
    await source.reclaim(0);
    truncateSync(join(sandbox.root, '.trash', pinned().find((path) => path.endsWith(file))!), 100);
    await expect(readAll(files)).rejects.toMatchObject({ file });
    await engines.checkFile(source, file);
  });
});

describe('an import', () => {
  it.each(['../e/CURRENT', '/000001.ldb', 'STOPPED', 'LOCK', '', 'CURRENT\n', '000001.ldb/x', '1.log'])(
    'rejects the file name %j',
    (name) => expect(receive([chunkOf(name, 'x')])).rejects.toThrow('invalid file name'),
  );

  it('rejects other sizes than announced, and repeated, missing or countless files', async () => {
    const chunks = await readAll(await exportFiles());
    await expect(receive(chunks, bytesOf(chunks) - 1)).rejects.toThrow('exceed their announced size');
    await expect(receive(chunks, bytesOf(chunks) + 1)).rejects.toThrow('smaller than announced');
    await expect(receive([...chunks, chunks[0]!])).rejects.toThrow('EEXIST');
    for (const missing of [/ldb/, /MANIFEST/, /CURRENT/])
      await expect(receive(chunks.filter((chunk) => !missing.test(nameOf(chunk))))).rejects.toMatchObject(CORRUPT);
    const empty = (suffix: string) => Array.from({ length: 20 }, (_, i) => chunkOf(`${100_000 + i}.${suffix}`));
    await expect(receive(empty('log'))).rejects.toThrow('too many files');
    await expect(receive(empty('ldb'))).rejects.toThrow('too short');
  });

  it('fails without blaming a file if its worker cannot start', async () => {
    const chunks = await readAll(await exportFiles());
    engines = await openLevelEngines({ directory: temporaryDirectory(), workerUrl: new URL('file:///missing.js') });
    await expect(receive(chunks)).rejects.not.toHaveProperty('file');
  });

  it.skipIf(!MAY_MOUNT)('needs space for all files and for earlier imports, and ends when the disk fills', async () => {
    const [mounts, root] = [new PrivateMounts(), temporaryDirectory()];
    onTestFinished(() => mounts.close());
    mounts.mount(root, 'size=16m');
    const small = await openLevelEngines({ directory: mounts.pathOf(root) });
    const [first, second] = [await small.importFiles('a', 8 * MIB), await small.importFiles('b', 8 * MIB)];
    const chunk = Buffer.concat([chunkOf('000001.log'), randomBytes(MIB)]);
    await first.write(chunk);
    await expect(second.write(chunk)).rejects.toThrow('needs 4 MiB more disk space');
    fillDisk(join(mounts.pathOf(root), 'ballast'));
    await expect(first.write(chunk)).rejects.toMatchObject({ code: 'ENOSPC' });
    await Promise.all([first.abort(), second.abort()]);
    await small.remove('a');
    rmSync(join(mounts.pathOf(root), 'ballast'));
    const third = await small.importFiles('c', 12 * MIB);
    await third.write(chunk).finally(() => third.abort());
  });
});
