/** The lookup that recognizes a counter without a stamp, and the records that do without it. */
import { expect, it, vi } from 'vitest';
import { backupRowOf, decodeCheckedRecord, setRevision } from '../../../../../src/kv/api/format/record-codec.ts';
import { KeyHandle } from '../../../../../src/kv/storage/store/commands/key-handle.ts';
import { recordKey } from '../../../../../src/kv/storage/store/format/key-layout.ts';
import { LEVEL_5, LEVEL_6 } from '../../../../../src/shardctrl/index.ts';
import { EVERYTHING, put } from '../support/commands.ts';
import type { Machine } from '../support/machine.ts';
import { runFor, shardWith } from '../support/transactions.ts';

const KEY = Buffer.from('{a}');
const rowOf = (shard: Machine): Buffer => Buffer.from(shard.engine.get(recordKey(KEY))!);
const append = (timeMs?: number) => ({ ...put('{a}', 'v'), kind: 'append', earlier: 0, later: 0, timeMs }) as const;

it('looks for no entry below a number that was written alone, and backs that record up as level 5 does', async () => {
  const [old, shard] = [await shardWith(EVERYTHING, LEVEL_5), await shardWith(EVERYTHING, LEVEL_6)];
  using lookUp = vi.spyOn(KeyHandle.prototype, 'revisionOf');
  for (const each of [old, shard]) for (const value of ['1', '2']) await runFor('stored', each, put('{a}', value));
  expect(lookUp).not.toHaveBeenCalled();
  expect([rowOf(old)[0], rowOf(shard)[0]]).toEqual([1, 4]);
  expect(backupRowOf(KEY, rowOf(shard))).toEqual(rowOf(old));
  const corrupt = rowOf(shard).fill(9, 16, 17);
  expect(backupRowOf(KEY, corrupt)).toBe(corrupt);
});

it('protects the counter of an append without a time that is applied at level 6', async () => {
  const shard = await shardWith(EVERYTHING, LEVEL_6);
  await runFor('appended', shard, append());
  expect(await shard.run(put('{a}', '0'))).toMatchObject({ error: { code: 'log_protected' } });
});

it('records a fork at the first append to a counter that no append has stamped', async () => {
  const shard = await shardWith(EVERYTHING, LEVEL_6);
  for (const timeMs of [undefined, 100, 200]) await runFor('appended', shard, append(timeMs));
  const row = rowOf(shard);
  expect(decodeCheckedRecord(KEY, row).stamp).toMatchObject({ forks: ':2-100', isLocal: true });
  // As a whole restore does.
  setRevision(KEY, row, 99);
  expect(decodeCheckedRecord(KEY, row).stamp).toMatchObject({ forks: ':2-100', isCounter: true, isLocal: false });
});
