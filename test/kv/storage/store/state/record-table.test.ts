/** Tests the values of index rows, which depend on the feature level. */
import { expect, it } from 'vitest';
import { Table, tableStart } from '../../../../../src/kv/storage/store/format/key-layout.js';
import { scanReport } from '../support/checkpoints.js';
import { put, token } from '../support/commands.js';
import { shardAfter } from '../support/few-slots.js';
import type { Machine } from '../support/machine.js';

const FINALIZE = { kind: 'set_level', level: 1 } as const;
const write = (key: string) => put(key, '', { idempotency: token('t', 1), ttlMs: 60_000 });

async function tablesWithEmptyValues(shard: Machine): Promise<unknown[]> {
  expect((await scanReport(shard)).findings).toEqual([]);
  const rows = await shard.engine.range({ gte: tableStart(Table.Meta), lt: tableStart(0xff) });
  return rows.filter(({ value }) => value.length === 0).map(({ key }) => key[0]);
}

it('writes no empty value, for which the LevelDB binding would leak memory', async () => {
  expect(await tablesWithEmptyValues(await shardAfter(FINALIZE, write('{a}')))).toEqual([]);
});

it('keeps index values empty at level 0, and verifies a shard with both kinds', async () => {
  const shard = await shardAfter(write('{a}1'), FINALIZE, write('{a}2'));
  expect(await tablesWithEmptyValues(shard)).toEqual([Table.SlotIndex, Table.IdempotencyExpiry]);
});
