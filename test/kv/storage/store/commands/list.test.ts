/** Tests one shard's list pages. */
import { beforeEach, describe, expect, it, vi } from 'vitest';
import { CorruptStateError } from '../../../../../src/kv/api/format/corrupt-state-error.ts';
import { Table } from '../../../../../src/kv/storage/store/format/key-layout.ts';
import type { ListPage, ListRequest } from '../../../../../src/kv/storage/store/index.ts';
import { slotOfKey } from '../../../../../src/shardctrl/index.ts';
import { del, EVERYTHING, put } from '../support/commands.ts';
import { corruptRow } from '../support/few-slots.ts';
import { Machine } from '../support/machine.ts';
import { exportAll, freeze, importPages, install } from '../support/moves.ts';

let shard: Machine;

beforeEach(async () => {
  shard = await Machine.create();
  await shard.run({ kind: 'init', slots: EVERYTHING });
});

const list = (request: Partial<ListRequest> = {}): Promise<ListPage> =>
  shard.machine.listPage({
    start: Buffer.alloc(0),
    end: null,
    limit: 100,
    maxBytes: 1_000_000,
    keysOnly: false,
    ...request,
  });
const names = (page: ListPage): string[] => page.items.map((item) => item.key.toString('latin1'));

async function all(request: Partial<ListRequest>): Promise<string[]> {
  const found: string[] = [];
  let start: Buffer | null = Buffer.from(request.start ?? []);
  while (start !== null) {
    const page = await list({ ...request, start });
    found.push(...names(page));
    start = page.next;
  }
  return found;
}

describe('list', () => {
  it('returns keys in byte order within the bounds, for any page size', async () => {
    const keys = ['a', 'a\0', 'a/b', 'b', 'ba', '\x7f'];
    for (const key of [...keys].reverse()) shard.apply(put(key, key));
    shard.apply({ ...put('', 'x'), key: Buffer.from([0xff]) });
    await shard.endRound();
    expect(await all({})).toEqual([...keys, '\xff']);
    for (const limit of [1, 2, 3]) expect(await all({ limit })).toEqual([...keys, '\xff']);
    expect(await all({ maxBytes: 1 })).toEqual([...keys, '\xff']);
    expect(await all({ start: Buffer.from('a\0'), end: Buffer.from('b'), limit: 1 })).toEqual(['a\0', 'a/b']);
    expect(await list({ start: Buffer.from('x'), end: Buffer.from('b') })).toMatchObject({ items: [], next: null });
  });

  it('has no empty page after a full last page', async () => {
    for (const key of ['a', 'b', 'c', 'd']) await shard.run(put(key, key));
    const page = await list({ limit: 4 });
    expect([names(page), page.next]).toEqual([['a', 'b', 'c', 'd'], null]);
    expect((await list({ limit: 2 })).next?.toString()).toBe('c');
  });

  it('returns metadata with or without values', async () => {
    await shard.run(put('a', 'value', { contentType: 'text/plain', ttlMs: 1_000 }));
    const item = { revision: 1, version: 1, contentType: 'text/plain', expiresMs: shard.nowMs + 1_000 };
    expect((await list()).items).toEqual([{ key: Buffer.from('a'), value: Buffer.from('value'), ...item }]);
    expect((await list({ keysOnly: true })).items).toEqual([
      { key: Buffer.from('a'), value: Buffer.alloc(0), ...item },
    ]);
  });

  it('hides expired keys, deleted keys and unserved slots', async () => {
    for (const key of ['a', 'b', 'c']) await shard.run(put(key, key));
    await shard.run(put('d', 'd', { ttlMs: 10 }));
    await shard.run(del('a'));
    shard.nowMs += 10;
    const slot = slotOfKey(Buffer.from('b'));
    await shard.run({ kind: 'begin_export', move: 1, slots: [[slot, slot]] });
    expect(names(await list())).toEqual(['b', 'c']);
    await freeze(shard, 1, [[slot, slot]]);
    const page = await list();
    expect(names(page)).toEqual(['c']);
    expect(page.served).toEqual([
      [0, slot - 1],
      [slot + 1, 16_383],
    ]);
  });

  it('ends a page early after skipping much data, then resumes', { tags: 'slow' }, async () => {
    const moving = '{moving}';
    const slot = slotOfKey(Buffer.from(moving));
    for (const key of ['a', 'z', '~']) await shard.run(put(key, key));
    for (let i = 10; i < 50; i++) await shard.run(put(`${moving}${i}`, 'v'.repeat(1024 * 1024)));
    await shard.run({ kind: 'begin_export', move: 1, slots: [[slot, slot]] });
    expect((await all({ keysOnly: true })).length).toBe(43);
    await freeze(shard, 1, [[slot, slot]]);
    const page = await list();
    expect(names(page)).toEqual(['a', 'z']);
    expect(page.next?.toString()).toMatch(/^{moving}2/);
    for (const limit of [1, 100]) expect(await all({ limit })).toEqual(['a', 'z', '~']);
    expect(await list({ end: Buffer.from(moving) })).toMatchObject({ next: null });
  });

  it('ends a keys-only page early if the values are large', { tags: 'slow' }, async () => {
    const keys = Array.from({ length: 40 }, (_, i) => `k${i + 10}`);
    for (const key of keys) await shard.run(put(key, 'v'.repeat(1024 * 1024)));
    const page = await list({ keysOnly: true });
    expect(names(page)).toEqual(keys.slice(0, 16));
    expect(page.next?.toString()).toMatch(/^k2/);
    expect(await all({ keysOnly: true })).toEqual(keys);
  });

  it('reports the slots served when the page began', async () => {
    for (let i = 0; i < 400; i++) shard.apply(put(`k${i}`, 'v'));
    await shard.endRound();
    const page = list({ limit: 1_000 });
    await shard.run({ kind: 'begin_export', move: 1, slots: EVERYTHING });
    const receipt = await freeze(shard, 1, EVERYTHING);
    const begun = await page;
    expect([begun.items.length, begun.served]).toEqual([400, EVERYTHING]);
    expect(await list()).toEqual({ items: [], served: [], next: null, skippedBytes: 426_000 });
    const to = await Machine.create();
    await importPages(to, 1, EVERYTHING, await exportAll(shard, EVERYTHING, 10_000));
    shard = to;
    const importing = list({ limit: 1_000 });
    await install(to, 1, EVERYTHING, receipt);
    expect(await importing).toEqual({ items: [], served: [], next: null, skippedBytes: 426_000 });
    expect((await list({ limit: 1_000 })).items.length).toBe(400);
  });
});

describe('list page', () => {
  it('ends with the item that reaches maxBytes', async () => {
    for (const key of ['a', 'b', 'c', 'd']) await shard.run(put(key, 'four'));
    expect(names(await list({ maxBytes: 10 }))).toEqual(['a', 'b']);
    expect(names(await list({ maxBytes: 11 }))).toEqual(['a', 'b', 'c']);
  });

  it('reads a short range with one call to the engine', async () => {
    await shard.run(put('a', 'value'));
    await list();
    const snapshot = shard.engine.snapshot();
    const range = vi.spyOn(snapshot, 'range');
    vi.spyOn(shard.engine, 'snapshot').mockReturnValueOnce(snapshot);
    expect(names(await list())).toEqual(['a']);
    expect(range.mock.calls.map(([{ gte }]) => gte[0])).toEqual([Table.Record]);
  });

  it('is empty and covers no slots on a new shard', async () => {
    shard = await Machine.create();
    expect(await list()).toEqual({ items: [], served: [], next: null });
  });

  it.each([
    ['a record header during a keys-only list', Table.Record, 20, true],
    ['a value', Table.Record, -1, false],
  ])('detects corruption in %s and closes its snapshot', async (_, table, at, keysOnly) => {
    await shard.run(put('a', 'value'));
    await list();
    await corruptRow(shard, table, at);
    await expect(list({ keysOnly })).rejects.toThrow(CorruptStateError);
    expect(shard.engines.openSnapshots('shard')).toBe(0);
  });
});
