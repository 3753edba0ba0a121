/** What the state machine enforces for ranges and logs by itself, whatever the leader lets through. */
import { beforeEach, describe, expect, it } from 'vitest';
import { entryKey } from '../../../../../src/kv/api/data/log-keys.ts';
import { TallyCounter } from '../../../../../src/kv/api/data/range-tally.ts';
import { decodeRecord } from '../../../../../src/kv/api/format/record-codec.ts';
import { rowChange, unfinishedWrites } from '../../../../../src/kv/storage/store/backup/unfinished-writes.ts';
import { decodeCommand, encodeCommand, LOCKED, levelOf } from '../../../../../src/kv/storage/store/index.ts';
import { LEVEL_4, LEVEL_5 } from '../../../../../src/shardctrl/index.ts';
import { del, EVERYTHING, part, put } from '../support/commands.ts';
import type { Machine } from '../support/machine.ts';
import { lockOf, prepareOf, runFor, SOLO_ID, shardWith, txnOf } from '../support/transactions.ts';

const OTHER_ID = { home: 2, index: 7 };
const append = (log: string, value: string, rank = {}) =>
  ({ ...put(log, value), kind: 'append', earlier: 0, later: 0, ...rank }) as const;
const emptyFrom = (start: string, end: string) => ({
  ...part([]),
  ranges: [{ start: Buffer.from(start), end: Buffer.from(end), exists: false }],
});

let shard: Machine;

beforeEach(async () => {
  shard = await shardWith(EVERYTHING, LEVEL_5);
});

describe('a range lock', () => {
  beforeEach(() => runFor('voted', shard, prepareOf(emptyFrom('{a}/', '{a}0'))));

  it('blocks every way to write or lock a key in the range, until it is released', async () => {
    const inside = part([put('{a}/k', 'v')]);
    const commands = [
      put('{a}/k', 'v'),
      del('{a}/'),
      append('{a}', 'v'),
      txnOf(inside),
      txnOf(part([append('{a}', 'v')])),
    ];
    for (const command of [...commands, prepareOf(inside, OTHER_ID)]) expect(await shard.run(command)).toEqual(LOCKED);
    expect(await shard.run(lockOf([inside]))).toMatchObject({ verdicts: [LOCKED] });
    await runFor('stored', shard, put('{a}0', 'v'));
    await runFor('voted', shard, prepareOf(emptyFrom('{a}/', '{a}/z'), OTHER_ID));
    for (const id of [SOLO_ID, OTHER_ID]) await shard.run({ kind: 'txn_finish', id, commit: null });
    await runFor('appended', shard, append('{a}', 'v'));
  });

  it('is not granted around a locked key', async () => {
    await runFor('voted', shard, prepareOf(part([put('b', 'v')]), OTHER_ID));
    expect(await shard.run(prepareOf(emptyFrom('b', 'c'), { home: 3, index: 1 }))).toEqual(LOCKED);
    expect(await shard.run(txnOf({ ...emptyFrom('b', 'c'), success: [put('x', 'v')] }))).toEqual(LOCKED);
  });

  it('survives a restart', async () => {
    await shard.reopen();
    expect(await shard.run(put('{a}/k', 'v'))).toEqual(LOCKED);
  });
});

it('lets a backup compute the entries that a committed part has yet to append', async () => {
  const ops = [append('{a}', 'x', { later: 1 }), append('{a}', 'y', { earlier: 1 })];
  const { index } = await runFor('voted', shard, prepareOf(part(ops)));
  const writes = unfinishedWrites(shard.machine.txns.allPrepared(), [
    { prepareIndex: index, succeeded: true, revision: 9 },
  ]);
  const rows = await Promise.all(writes.map((write) => rowChange(write, async () => undefined)));
  expect(writes.map(({ key }, i) => `${key}=${decodeRecord(rows[i]!.after!).value}`)).toEqual([
    '{a}=2',
    `${entryKey(Buffer.from('{a}'), 1n)}=x`,
    `${entryKey(Buffer.from('{a}'), 2n)}=y`,
  ]);
});

it('keeps the bytes of an append, of a range and of its tally, which need level 5', () => {
  const counter = new TallyCounter();
  counter.add(Buffer.from('a'), 1);
  counter.add(Buffer.from('b'), 2 ** 40);
  const ranges = [{ start: Buffer.from('a'), end: null, ...counter.tally }, ...emptyFrom('b', 'c').ranges];
  const commands = [append('{a}', 'v', { earlier: 1, later: 2 }), prepareOf({ ...part([]), ranges })];
  const encoded = commands.map((command) => encodeCommand(command, 0));
  expect(encoded.map((bytes) => bytes.toString('hex'))).toMatchInlineSnapshot(`
    [
      "0137000000000000000000000300000000000000000000000000000000007b617d0100020076",
      "011b0000000000000000400000000000000000000000000000000000000000020000000100610002020000007a4b17164b02a3c329325672b3838d810100620101006300010000000000000000c05840",
    ]
  `);
  expect(encoded.map(decodeCommand)).toMatchObject(commands.map((command) => ({ command })));
  expect(encoded.map((bytes) => levelOf(bytes, LEVEL_4))).toEqual([LEVEL_5, LEVEL_5]);
});
