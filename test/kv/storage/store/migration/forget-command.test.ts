/** Tests which dirty keys and tombstones are kept and deleted. */
import { describe, expect, it } from 'vitest';
import { CorruptStateError } from '../../../../../src/kv/api/format/corrupt-state-error.ts';
import { Table } from '../../../../../src/kv/storage/store/format/key-layout.ts';
import type { KvCommand } from '../../../../../src/kv/storage/store/index.ts';
import { tableRows } from '../../../../../src/kv/storage/store/state/slot-table.ts';
import { del, idempotencyOf, put } from '../support/commands.ts';
import { A, B, BOTH, corruptRow, shardAfter, times } from '../support/few-slots.ts';
import { Machine } from '../support/machine.ts';
import { exportSince, freeze, importPages } from '../support/moves.ts';

const BEGIN: KvCommand = { kind: 'begin_export', move: 7, slots: BOTH };
const UNDO: KvCommand = { kind: 'unfreeze', move: 7, slots: BOTH };
const ABORT: KvCommand = { kind: 'abort_import', move: 7, slots: BOTH };

const changeRows = async ({ engine }: Machine): Promise<Buffer[]> =>
  [...(await tableRows(engine, Table.DirtyKey)), ...(await tableRows(engine, Table.Tombstone))].map(({ key }) => key);

/** Creates and deletes keys in each exporting slot. */
function exporting(count = 1): Promise<Machine> {
  const keys = times(count, (i) => [`{a}${i}`, `{b}${i}`]).flat();
  return shardAfter(...keys.map((key) => put(key, 'v')), BEGIN, ...keys.map((key) => del(key)));
}

async function frozen(count = 1): Promise<Machine> {
  const shard = await exporting(count);
  await freeze(shard, 7, BOTH);
  return shard;
}

async function importing(count = 1): Promise<Machine> {
  const shard = await Machine.create();
  await importPages(shard, 7, BOTH, await exportSince(await exporting(count), BOTH, 0, 1 << 20));
  return shard;
}

describe.each([
  ['exported', exporting, UNDO],
  ['frozen', frozen, UNDO],
  ['imported', importing, ABORT],
])('tracked changes of %s slots', (_, make, end) => {
  it('survive a late forget and are deleted when the move ends', async () => {
    const shard = await make();
    expect(shard.machine.nextForgetCommand(9)).toBeNull();
    await shard.run({ kind: 'forget', rows: await changeRows(shard) });
    expect(await changeRows(shard)).toHaveLength(2);
    await shard.run(end);
    expect(await changeRows(shard)).toEqual([]);
    expect(shard.machine.nextForgetCommand(9)).toBeNull();
  });

  it('are deleted up to 1,000 at once, and the rest by idempotent commands', { tags: 'slow' }, async () => {
    const shard = await make(501);
    await shard.run(end);
    const piece = shard.machine.nextForgetCommand(100)!;
    for (const command of [piece, piece]) await shard.run(command);
    expect(await changeRows(shard)).toHaveLength(401);
    expect(shard.machine.purged(A)).toBe(false);
    for (const command of [shard.machine.nextForgetCommand(999)!, piece]) await shard.run(command);
    expect(await changeRows(shard)).toEqual([]);
    expect(shard.machine.stateHash()).toBe((await Machine.restoredFrom(shard)).machine.stateHash());
  });
});

describe('a restarted source', () => {
  it('exports the same changes, then only later ones', async () => {
    const shard = await shardAfter(BEGIN, put('{b}', 'v', { idempotency: idempotencyOf('t', 1) }));
    const pages = await exportSince(shard, B, 0);
    await shard.reopen();
    expect(await exportSince(shard, B, 0)).toEqual(pages);
    const note = shard.machine.changeSequence;
    await shard.run(put('{b}', 'again'));
    expect((await exportSince(shard, BOTH, note)).flat()).toHaveLength(1);
  });

  it('does not open with a corrupt or truncated dirty key', async () => {
    const shard = await exporting();
    await corruptRow(shard, Table.DirtyKey);
    await expect(shard.reopen()).rejects.toThrow(CorruptStateError);
    expect(shard.machine.checkRow((await changeRows(shard))[0]!, Buffer.alloc(3))).toContain('checksum');
  });
});

it('deletes the rows of a finished move during another move', async () => {
  const shard = await exporting(501);
  await shard.run(UNDO);
  await shard.run({ kind: 'begin_export', move: 8, slots: B });
  expect(shard.machine.nextForgetCommand(9)?.rows).toHaveLength(9);
});

it('includes dirty keys in the state hash', async () => {
  const shard = await exporting();
  const hash = shard.machine.stateHash();
  await shard.engine.write([{ key: (await changeRows(shard))[0]!, value: null }]);
  await shard.reopen();
  expect(shard.machine.stateHash()).not.toBe(hash);
});
