/** Tests the values of index rows. */
import { expect, it } from 'vitest';
import { Table, tableStart } from '../../../../../src/kv/storage/store/format/key-layout.ts';
import { scanReport } from '../support/checkpoints.ts';
import { idempotencyOf, put } from '../support/commands.ts';
import { shardAfter } from '../support/few-slots.ts';

it('writes no empty value, for which the LevelDB binding would leak memory', async () => {
  const shard = await shardAfter(put('{a}', '', { idempotency: idempotencyOf('t', 1), ttlMs: 60_000 }));
  expect((await scanReport(shard)).findings).toEqual([]);
  const rows = await shard.engine.range({ gte: tableStart(Table.Meta), lt: tableStart(0xff) });
  expect(rows.filter(({ value }) => value.length === 0)).toEqual([]);
});
