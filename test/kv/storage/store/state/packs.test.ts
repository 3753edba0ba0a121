/** The idempotency records of a batch share a row, and must otherwise behave like those with their own. */
import { beforeEach, describe, expect, it } from 'vitest';
import { decodePageRecord } from '../../../../../src/kv/api/format/page-codec.ts';
import { Table } from '../../../../../src/kv/storage/store/format/key-layout.ts';
import { IDEMPOTENCY_TTL_MS } from '../../../../../src/kv/storage/store/index.ts';
import { tableRows } from '../../../../../src/kv/storage/store/state/slot-table.ts';
import { LEVEL_5, LEVEL_6 } from '../../../../../src/shardctrl/index.ts';
import { scanReport } from '../support/checkpoints.ts';
import { idempotencyOf, put } from '../support/commands.ts';
import { A, BOTH, corruptRow, shardAfter, times } from '../support/few-slots.ts';
import { Machine } from '../support/machine.ts';
import { exportSince, freeze, importPages, install, moveSlots } from '../support/moves.ts';

const keyed = (key: string, request = 1) => put(key, 'v', { idempotency: idempotencyOf('shared', request) });
const WRITES = times(6, (i) => keyed(`{${'ab'[i % 2]}}${i}`));
const OF_A = WRITES.filter((_, i) => i % 2 === 0);
const BATCH = { kind: 'batch', writes: WRITES } as const;
const SPLIT = {
  kind: 'begin_export',
  move: 5,
  slots: A,
  child: { id: 2, members: [{ node: 'n', replica: 1 }] },
} as const;

let shard: Machine;
let results: readonly unknown[];

const rowsIn = async (table: number, of = shard) => (await tableRows(of.engine, table)).length;
const records = (of = shard) => of.machine.slotTotals(BOTH).idempotencyRecords;
const expectSound = async (of = shard) => expect((await scanReport(of)).findings).toEqual([]);

async function expectReplayed(of: Machine, writes = WRITES) {
  for (const write of writes) expect(await of.run(write)).toEqual(results[WRITES.indexOf(write)]);
}

async function expireAll(of = shard) {
  of.nowMs += IDEMPOTENCY_TTL_MS;
  await of.run((await of.machine.nextExpireCommand(of.nowMs, 128))!);
}

async function emptyShard() {
  const other = await Machine.create();
  await other.run({ kind: 'set_level', level: LEVEL_6 });
  return other;
}

beforeEach(async () => {
  shard = await shardAfter({ kind: 'set_level', level: LEVEL_6 });
  ({ results } = (await shard.run(BATCH)) as { results: readonly unknown[] });
});

describe('the records of a batch with one idempotency key', () => {
  it('are deleted together with those that expire within a few seconds', async () => {
    const expiresMs = shard.machine.clockMs + IDEMPOTENCY_TTL_MS;
    expect(await shard.machine.nextExpireCommand(expiresMs - 1, 128)).toBeNull();
    const dueAfter = times(51, (i) => shard.machine.mayBeDue(expiresMs + 100 * i));
    expect([dueAfter[0], dueAfter.at(-1)]).toEqual([expiresMs % 5_000 === 0, true]);
  });

  it('take one row, and give the same state as single writes', async () => {
    expect([await rowsIn(Table.Pack), await rowsIn(Table.Idempotency)]).toEqual([1, 0]);
    const single = await shardAfter({ kind: 'set_level', level: LEVEL_6 }, ...WRITES);
    expect(shard.machine.stateHash()).toBe(single.machine.stateHash());
    await expectSound();
  });

  it('have their own rows below level 6, and are found there afterwards', async () => {
    const old = await shardAfter({ kind: 'set_level', level: LEVEL_5 }, BATCH, { kind: 'set_level', level: LEVEL_6 });
    expect(await old.run(BATCH)).toEqual({ kind: 'batched', results });
    expect([await rowsIn(Table.Pack, old), await rowsIn(Table.Idempotency, old)]).toEqual([0, 6]);
  });

  it('answer a retry of the batch, of a part, and of a single write, also after a restart', async () => {
    await shard.reopen();
    expect(await shard.run(BATCH)).toEqual({ kind: 'batched', results });
    await shard.machine.rebuildFilter({
      step: { rows: 3, bytes: 100 },
      async pace() {},
      hold: () => () => {},
      cancel() {},
    });
    await expectReplayed(shard);
    const part = { kind: 'batch', writes: [WRITES[5]!, keyed('{a}new'), keyed('{a}0', 2), keyed('{a}new')] } as const;
    const created = expect.objectContaining({ created: true, revision: 7 });
    expect(await shard.run(part)).toEqual({
      kind: 'batched',
      results: [results[5], created, { kind: 'conflict' }, created],
    });
    await expectSound();
  });

  it('answer a repeat within the batch', async () => {
    const write = put('{a}twice', 'v', { idempotency: idempotencyOf('other', 1) });
    const repeated = await shard.run({ kind: 'batch', writes: times(4, () => write) });
    expect(repeated).toEqual({ kind: 'batched', results: times(4, () => expect.objectContaining({ version: 1 })) });
  });

  it('get their own rows once the pack is full', async () => {
    const writes = times(100, (i) => put(`{a}${i}`.padEnd(1_000), 'v', { idempotency: idempotencyOf('long', 1) }));
    const first = await shard.run({ kind: 'batch', writes });
    expect(await rowsIn(Table.Idempotency)).toBe(37);
    expect(await shard.run({ kind: 'batch', writes })).toEqual(first);
  });

  it('expire together, except one that has been replaced', async () => {
    shard.nowMs += IDEMPOTENCY_TTL_MS;
    expect(await shard.run(keyed('{a}0', 2))).toMatchObject({ version: 2 });
    await expectSound();
    await shard.run((await shard.machine.nextExpireCommand(shard.nowMs, 128))!);
    expect([records(), await rowsIn(Table.Pack), await rowsIn(Table.PackExpiry)]).toEqual([1, 0, 0]);
    await expectSound();
  });

  it('follow a slot to another shard and back', async () => {
    const other = await emptyShard();
    await moveSlots(shard, other, 5, A);
    await expectReplayed(other, OF_A);
    await expectSound();
    await moveSlots(other, shard, 6, A);
    await expectReplayed(shard);
    await expectSound();
    await expireAll();
    expect(records()).toBe(await rowsIn(Table.Idempotency));
    await expectSound();
  });

  it('are sent as changes if the batch arrives during the copy', async () => {
    const other = await emptyShard();
    await shard.run({ kind: 'begin_export', move: 5, slots: A });
    await importPages(other, 5, A, await exportSince(shard, A, null));
    await shard.run({
      kind: 'batch',
      writes: WRITES.map((write) => ({ ...write, idempotency: idempotencyOf('2', 1) })),
    });
    const receipt = await freeze(shard, 5, A);
    await importPages(other, 5, A, await exportSince(shard, A, 0));
    expect(await install(other, 5, A, receipt)).toMatchObject({ kind: 'installed', totals: { idempotencyRecords: 6 } });
  });

  it('stay in the totals of a frozen slot when the pack expires', async () => {
    await shard.run({ kind: 'begin_export', move: 5, slots: A });
    const { digest } = await freeze(shard, 5, A);
    await expireAll();
    expect([records(), await rowsIn(Table.Pack), shard.machine.slotTotals(A).digest]).toEqual([3, 0, digest]);
    await expectSound();
  });

  it.each([false, true])('are divided by a split (expired meanwhile: %s)', async (expires) => {
    await shard.run(SPLIT);
    const child = await shard.fork();
    if (expires) await expireAll();
    const receipt = await freeze(shard, 5, A);
    await importPages(child, 5, A, await exportSince(shard, A, 0));
    expect(await install(child, 5, A, receipt)).toMatchObject({ kind: 'installed' });
    await shard.run({ kind: 'release', move: 5, slots: A });
    expect([records(), records(child)]).toEqual(expires ? [0, 0] : [3, 3]);
    if (!expires) await expectReplayed(child, OF_A);
    await expectSound(child);
    await expectSound();
  });

  it('are in a backup of their slots', async () => {
    const view = shard.machine.openBackupView(shard.index);
    expect(await view.select(A, [])).toMatchObject({ idempotencyRecords: 3 });
    const kinds: string[] = [];
    for (let cursor: Buffer | null = Buffer.alloc(0); cursor !== null;) {
      const page = await view.page(cursor, { rows: 2, bytes: 100 });
      kinds.push(...page.records.map((record) => decodePageRecord(record).kind));
      cursor = page.next;
    }
    expect(kinds).toEqual([...times(3, () => 'key'), ...times(3, () => 'idempotency')]);
  });

  it('stop the replica, and are reported by a verification, if the pack is corrupt', async () => {
    await corruptRow(shard, Table.Pack, 20);
    expect((await scanReport(shard)).findings).toContainEqual(expect.objectContaining({ kind: 'rotten' }));
    expect(() => shard.apply(WRITES[0]!)).toThrow('checksum of a pack');
  });
});
