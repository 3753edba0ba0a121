import { randomBytes } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Level } from 'level';
import { afterAll, beforeAll, expect, it, vi } from 'vitest';
import { type Db, liveTables } from '../../../../src/kv/storage/engine/level-binding.ts';
import { checkLiveTables } from '../../../../src/kv/storage/engine/live-table-check.ts';
import { checkTable } from '../../../../src/kv/storage/engine/recovery/table-check.ts';

const CORRUPT = { code: 'ENGINE_CORRUPT' };
const directory = mkdtempSync(join(tmpdir(), 'quorate-tables-'));
const path = join(directory, 'copy');
let table: Buffer;

beforeAll(async () => {
  const db = new Level<Uint8Array, Buffer>(directory, { keyEncoding: 'buffer', valueEncoding: 'buffer' }) as Db;
  for (let i = 0; i < 60; i++) await db.put(Buffer.of(i), randomBytes(i === 30 ? 300_000 : 10_000));
  await db.compactRange(Buffer.of(0), Buffer.of(255));
  table = readFileSync(join(directory, liveTables(db)[0]!.name));
  await db.close();
});
afterAll(() => rmSync(directory, { recursive: true }));

function check(bytes: Uint8Array, afterRead = async () => true): Promise<void> {
  writeFileSync(path, bytes);
  return checkLiveTables(
    'e',
    () => [{ path, sizeBytes: table.length }],
    (file) => checkTable(file, { afterRead }),
  );
}

it('accepts an intact table, and stops when told to', async () => {
  await check(table);
  const afterRead = vi.fn(async () => false);
  await check(table, afterRead);
  expect(afterRead).toHaveBeenCalledOnce();
});

it.each([0, 262_144, 500_000, 880_000, -2_000, -100, -1])('detects a flipped bit at byte %i', async (at) => {
  await expect(check(table.with(at, table.at(at)! ^ 1))).rejects.toMatchObject(CORRUPT);
});

it('detects a truncated table', async () => {
  await expect(check(table.subarray(0, -1))).rejects.toMatchObject(CORRUPT);
});

it('reports a missing table only if it is still in use', async () => {
  const tables = [{ path: join(directory, 'missing'), sizeBytes: 100 }];
  await expect(checkLiveTables('e', () => tables, checkTable)).rejects.toMatchObject(CORRUPT);
  await checkLiveTables('e', () => tables.splice(0), checkTable);
});
