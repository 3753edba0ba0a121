/** Tests complete and aborted moves between two state machines. */
import * as fc from 'fast-check';
import { describe, expect, it, vi } from 'vitest';
import type { PageRecord } from '../../../../../src/kv/api/format/page-codec.ts';
import type { KvResult } from '../../../../../src/kv/storage/store/index.ts';
import { SlotControl } from '../../../../../src/kv/storage/store/state/slot-control.ts';
import { type SlotRanges, SlotState, slotOfKey, slotsOf } from '../../../../../src/shardctrl/index.ts';
import { del, EVERYTHING, idempotencyOf, put, SWEPT_MS } from '../support/commands.ts';
import { Machine } from '../support/machine.ts';
import { exportAll, exportSince, freeze, importPages, install, keysIn, moveSlots } from '../support/moves.ts';

const SLOTS: SlotRanges = [
  [0, 4_000],
  [9_000, 9_100],
];
const KEYS = keysIn(SLOTS, 20, 'moved-');
const OUTSIDE = keysIn([[5_000, 8_000]], 5, 'other-');

async function source(): Promise<Machine> {
  const shard = await Machine.create();
  await shard.run({ kind: 'init', slots: EVERYTHING });
  for (const [i, key] of KEYS.entries()) {
    await shard.run(
      put(key, `value of ${key}`, { ttlMs: i % 3 === 0 ? 60_000 : 0, idempotency: idempotencyOf(`t${i}`, i) }),
    );
  }
  for (const key of OUTSIDE) await shard.run(put(key, 'stays'));
  return shard;
}

const lookup = (shard: Machine, key: string) => shard.machine.lookup(Buffer.from(key));

describe('a move', () => {
  it.each(['release', 'thaw'] as const)('stops the source at %s if a frozen slot has changed', async (kind) => {
    const from = await source();
    await from.run({ kind: 'begin_export', move: 7, slots: SLOTS });
    await freeze(from, 7, SLOTS);
    const bug = vi.spyOn(SlotControl.prototype, 'serves').mockReturnValue(true);
    await from.run(put(KEYS[0]!, 'written while frozen')).finally(() => bug.mockRestore());
    await expect(from.run({ kind, move: 7, round: 1, slots: SLOTS })).rejects.toThrow('changed since their freeze');
  });

  it('transfers values, metadata and idempotency records, and leaves nothing behind', async () => {
    const [from, to] = [await source(), await Machine.create()];
    const before = KEYS.map((key) => lookup(from, key));
    const totals = from.machine.slotTotals(SLOTS);
    expect(await moveSlots(from, to, 7, SLOTS)).toMatchObject({ kind: 'installed', totals });
    expect(KEYS.map((key) => lookup(to, key))).toEqual(before);
    expect(KEYS.map((key) => lookup(from, key).kind)).toEqual(KEYS.map(() => 'not_serving'));
    expect(await to.run(put(KEYS[0]!, 'x', { idempotency: idempotencyOf('t0', 0) }))).toMatchObject({
      revision: 1,
      created: true,
    });
    expect(await to.run(put(KEYS[0]!, 'x', { idempotency: idempotencyOf('t0', 1) }))).toEqual({ kind: 'conflict' });
    expect(from.machine.purged(SLOTS)).toBe(true);
    const left = (await from.dump()).filter((row) => row.includes(Buffer.from('moved-').toString('hex')));
    expect(left).toEqual([]);
    expect(from.machine.servedTotals().keys).toBe(OUTSIDE.length);
    expect(from.machine.servedSlots()).toEqual([
      [4_001, 8_999],
      [9_101, 16_383],
    ]);
    expect(to.machine.servedSlots()).toEqual(SLOTS);
  });

  it('advances the revision and clock of the destination', async () => {
    const [from, to] = [await source(), await Machine.create()];
    await from.run(put(KEYS[0]!, 'x'));
    await from.run(del(KEYS[0]!));
    from.nowMs += 5_000;
    await from.run(put(OUTSIDE[0]!, 'y'));
    const { revision, clockMs } = from.machine;
    to.nowMs = 1;
    await moveSlots(from, to, 7, SLOTS);
    expect(to.machine.clockMs).toBe(clockMs);
    expect(await to.run(put(KEYS[0]!, 'again'))).toEqual({
      kind: 'stored',
      created: true,
      revision: revision + 1,
      version: 1,
    });
  });

  it('returns the original result for a repeated freeze or install', async () => {
    const [from, to] = [await source(), await Machine.create()];
    await from.run({ kind: 'begin_export', move: 7, slots: SLOTS });
    const receipt = await freeze(from, 7, SLOTS);
    from.nowMs += 50;
    await from.run(put(OUTSIDE[0]!, 'more'));
    await from.reopen();
    expect(await freeze(from, 7, SLOTS)).toEqual(receipt);
    await importPages(to, 7, SLOTS, await exportAll(from, SLOTS));
    const first = await install(to, 7, SLOTS, receipt);
    to.nowMs += 50;
    await to.run(put(KEYS[0]!, 'more'));
    await to.reopen();
    expect(await install(to, 7, SLOTS, receipt)).toEqual(first);
  });

  it('rejects requests for frozen slots and serves the others', async () => {
    const from = await source();
    await from.run({ kind: 'begin_export', move: 7, slots: SLOTS });
    expect(await from.run(put(KEYS[0]!, 'still'))).toMatchObject({ kind: 'stored' });
    await freeze(from, 7, SLOTS);
    const slot = slotOfKey(Buffer.from(KEYS[0]!));
    const refusal = { kind: 'not_serving', slot, state: SlotState.Frozen, move: 7 };
    expect(await from.run(put(KEYS[0]!, 'no'))).toEqual(refusal);
    expect(lookup(from, KEYS[0]!)).toEqual(refusal);
    expect(await from.run(put(OUTSIDE[0]!, 'yes'))).toMatchObject({ kind: 'stored' });
  });

  it('rejects a write proposed before the freeze and applied after it', async () => {
    const from = await source();
    await from.run({ kind: 'begin_export', move: 7, slots: SLOTS });
    from.apply({ kind: 'freeze', move: 7, round: 1, slots: SLOTS });
    expect(from.apply(put(KEYS[0]!, 'late'))).toMatchObject({ kind: 'not_serving' });
    await from.endRound();
  });

  it('defers expiry in frozen and importing slots', async () => {
    const [from, to] = [await source(), await Machine.create()];
    await from.run({ kind: 'begin_export', move: 7, slots: SLOTS });
    const receipt = await freeze(from, 7, SLOTS);
    await importPages(to, 7, SLOTS, await exportAll(from, SLOTS));
    const laterMs = from.nowMs + SWEPT_MS;
    for (const shard of [from, to]) {
      shard.nowMs = laterMs;
      expect((await shard.machine.nextExpireCommand(laterMs, 100))?.keys ?? []).toEqual([]);
      const expire = { kind: 'expire' as const, keys: [{ key: Buffer.from(KEYS[0]!), revision: 1 }], idempotency: [] };
      expect(await shard.run(expire)).toEqual({ kind: 'expired', keys: 0 });
    }
    expect(await install(to, 7, SLOTS, receipt)).toMatchObject({ kind: 'installed' });
    const due = await to.machine.nextExpireCommand(laterMs + SWEPT_MS, 100);
    expect(due?.keys.length).toBe(7);
    expect(due?.idempotency.length).toBe(20);
    expect(await to.run(due!)).toEqual({ kind: 'expired', keys: 27 });
    expect(lookup(to, KEYS[0]!)).toEqual({ kind: 'missing' });
    expect(lookup(to, KEYS[1]!).kind).toBe('found');
  });

  it('returns mismatch until a missing record arrives', async () => {
    const [from, to] = [await source(), await Machine.create()];
    await from.run({ kind: 'begin_export', move: 7, slots: SLOTS });
    const receipt = await freeze(from, 7, SLOTS);
    const records = (await exportAll(from, SLOTS)).flat();
    await importPages(to, 7, SLOTS, [records.slice(1)]);
    expect(await install(to, 7, SLOTS, receipt)).toMatchObject({ kind: 'mismatch', totals: { keys: 19 } });
    expect(to.machine.stateOf(0)).toBe(SlotState.Importing);
    await importPages(to, 7, SLOTS, [records]);
    expect(await install(to, 7, SLOTS, receipt)).toMatchObject({ kind: 'installed' });
  });

  it('copies puts and deletes made after a thaw', async () => {
    const [from, to] = [await source(), await Machine.create()];
    await from.run({ kind: 'begin_export', move: 7, slots: SLOTS });
    await freeze(from, 7, SLOTS, 1);
    await importPages(to, 7, SLOTS, await exportAll(from, SLOTS));
    expect(await to.run({ kind: 'fence', move: 7, round: 1, slots: SLOTS })).toEqual({ kind: 'ok' });
    await from.run({ kind: 'thaw', move: 7, round: 1, slots: SLOTS });
    await from.run(del(KEYS[1]!));
    await from.run(put(KEYS[2]!, 'newer', { idempotency: idempotencyOf('new', 1) }));
    // Also tracked for an incremental copy.
    const noted = (await from.dump()).filter((row) => row.startsWith('15'));
    expect(noted.length).toBe(3);
    from.nowMs += SWEPT_MS;
    const due = (await from.machine.nextExpireCommand(from.nowMs, 15))!;
    expect([due.keys.length, due.idempotency.length]).toEqual([7, 8]);
    await from.run(due);
    await from.reopen();
    const receipt = await freeze(from, 7, SLOTS, 2);
    const pages = await exportAll(from, SLOTS);
    await importPages(to, 7, SLOTS, pages.reverse());
    await to.reopen();
    await importPages(to, 7, SLOTS, pages);
    expect(await install(to, 7, SLOTS, receipt, 2)).toMatchObject({ kind: 'installed' });
    expect(lookup(to, KEYS[1]!)).toEqual({ kind: 'missing' });
    await from.run({ kind: 'release', move: 7, slots: SLOTS });
    for (const shard of [from, to]) {
      expect((await shard.dump()).filter((row) => row.startsWith('15') || row.startsWith('16'))).toEqual([]);
    }
  });

  it('restores no old data and ignores late commands when slots move back', async () => {
    const [a, b] = [await source(), await Machine.create()];
    await a.run({ kind: 'begin_export', move: 7, slots: SLOTS });
    const receipt = await freeze(a, 7, SLOTS);
    const oldPages = await exportAll(a, SLOTS);
    await importPages(b, 7, SLOTS, oldPages);
    await install(b, 7, SLOTS, receipt);
    await a.run({ kind: 'release', move: 7, slots: SLOTS });
    await b.run(del(KEYS[1]!));
    await b.run(put(KEYS[2]!, 'newer'));
    await moveSlots(b, a, 8, SLOTS);
    const [hashA, hashB] = [a.machine.stateHash(), b.machine.stateHash()];
    const late: KvResult[] = [];
    late.push(await a.run({ kind: 'release', move: 7, slots: SLOTS }));
    late.push(await a.run({ kind: 'unfreeze', move: 7, slots: SLOTS }));
    late.push(await a.run({ kind: 'freeze', move: 7, round: 2, slots: SLOTS }));
    late.push(await b.run({ kind: 'page', move: 7, slots: SLOTS, records: oldPages.flat() }));
    late.push(await install(b, 7, SLOTS, receipt));
    late.push(await b.run({ kind: 'abort_import', move: 7, slots: SLOTS }));
    expect(late.map(({ kind }) => kind)).toEqual(['ok', 'ended', 'stale', 'stale', 'stale', 'ended']);
    expect([a.machine.stateHash(), b.machine.stateHash()]).toEqual([hashA, hashB]);
    expect(lookup(a, KEYS[1]!)).toEqual({ kind: 'missing' });
    expect(a.machine.servedTotals().keys).toBe(KEYS.length - 1 + OUTSIDE.length);
  });
});

describe('a copy', () => {
  it('fills pages across slot ranges', async () => {
    const from = await source();
    const slots = slotsOf(KEYS.map((key) => slotOfKey(Buffer.from(key))));
    expect(slots.length).toBeGreaterThan(10);
    await from.run({ kind: 'begin_export', move: 7, slots });
    const whole = await exportSince(from, slots, null, 1_000_000);
    expect(whole.map(({ length }) => length)).toEqual([2 * KEYS.length]);
    const pages = await exportSince(from, slots, null, 300);
    expect(pages.flat()).toEqual(whole[0]);
    // A page ends with the record that reaches its size.
    for (const page of pages.slice(0, -1)) {
      const bytes = page.map(({ length }) => length);
      expect(bytes.reduce((a, b) => a + b)).toBeGreaterThanOrEqual(300);
      expect(bytes.slice(0, -1).reduce((a, b) => a + b)).toBeLessThan(300);
    }
  });
});

describe('init', () => {
  it('is idempotent and rejects other slot sets', async () => {
    const half: SlotRanges = [[0, 8_000]];
    const shard = await Machine.create();
    expect(await shard.run({ kind: 'init', slots: half })).toEqual({ kind: 'ok' });
    expect(await shard.run({ kind: 'init', slots: half })).toEqual({ kind: 'ok' });
    expect(await shard.run({ kind: 'init', slots: EVERYTHING })).toEqual({ kind: 'stale' });
    await shard.reopen();
    expect(await shard.run({ kind: 'init', slots: EVERYTHING })).toEqual({ kind: 'stale' });
    expect(shard.machine.servedSlots()).toEqual(half);
    await shard.run({ kind: 'begin_export', move: 7, slots: half });
    expect(await shard.run({ kind: 'init', slots: half })).toEqual({ kind: 'stale' });
    await shard.run({ kind: 'unfreeze', move: 7, slots: half });
    expect(await shard.run({ kind: 'init', slots: half })).toEqual({ kind: 'stale' });
  });

  it('assigns untouched slots even after a move to the shard', async () => {
    const [from, to, aborted] = [await source(), await Machine.create(), await Machine.create()];
    await moveSlots(from, to, 7, SLOTS);
    expect(await to.run({ kind: 'init', slots: SLOTS })).toEqual({ kind: 'stale' });
    expect(await to.run({ kind: 'init', slots: [[5_000, 6_000]] })).toEqual({ kind: 'ok' });
    expect(to.machine.serves(5_500)).toBe(true);
    await aborted.run({ kind: 'abort_import', move: 7, slots: SLOTS });
    expect(await aborted.run({ kind: 'init', slots: SLOTS })).toEqual({ kind: 'stale' });
    expect(await aborted.run({ kind: 'init', slots: [[5_000, 6_000]] })).toEqual({ kind: 'ok' });
  });
});

describe('receipts', () => {
  it('are dropped once later moves cover all their slots', async () => {
    const [from, to] = [await source(), await Machine.create()];
    const receiptsOf = async (shard: Machine): Promise<number[]> =>
      (await shard.dump()).filter((row) => row.startsWith('04')).map((row) => Number.parseInt(row.slice(2, 18), 16));
    await moveSlots(from, to, 7, SLOTS);
    expect([await receiptsOf(from), await receiptsOf(to)]).toEqual([[7], [7]]);
    await to.run({ kind: 'begin_export', move: 8, slots: [SLOTS[0]!] });
    expect(await receiptsOf(to)).toEqual([7]);
    await to.run({ kind: 'begin_export', move: 9, slots: [SLOTS[1]!] });
    expect(await receiptsOf(to)).toEqual([]);
  });
});

describe('a cancelled move', () => {
  it('gives up the records of an aborted import, and accepts the next one', async () => {
    const [from, to] = [await source(), await Machine.create()];
    await from.run({ kind: 'begin_export', move: 7, slots: SLOTS });
    await freeze(from, 7, SLOTS);
    const pages = await exportAll(from, SLOTS);
    await importPages(to, 7, SLOTS, pages);
    expect(await to.run({ kind: 'abort_import', move: 7, slots: SLOTS })).toEqual({ kind: 'aborted' });
    expect(await from.run({ kind: 'unfreeze', move: 7, slots: SLOTS })).toEqual({ kind: 'ok' });
    expect(to.machine.purged(SLOTS)).toBe(true);
    expect((await to.dump()).filter((row) => /^1[0-6]/.test(row))).toEqual([]);
    expect(await moveSlots(from, to, 8, SLOTS)).toMatchObject({ kind: 'installed' });
  });

  it('rejects a late page or install, whether or not the import had started', async () => {
    for (const begun of [true, false]) {
      const [from, to] = [await source(), await Machine.create()];
      await from.run({ kind: 'begin_export', move: 7, slots: SLOTS });
      const receipt = await freeze(from, 7, SLOTS);
      const pages = await exportAll(from, SLOTS);
      if (begun) await importPages(to, 7, SLOTS, pages.slice(1));
      await to.run({ kind: 'abort_import', move: 7, slots: SLOTS });
      await from.run({ kind: 'unfreeze', move: 7, slots: SLOTS });
      expect(await to.run({ kind: 'page', move: 7, slots: SLOTS, records: pages[0]! })).toEqual({ kind: 'aborted' });
      expect(await install(to, 7, SLOTS, receipt)).toEqual({ kind: 'aborted' });
      expect(to.machine.servedSlots()).toEqual([]);
      expect(await from.run({ kind: 'begin_export', move: 7, slots: SLOTS })).toEqual({ kind: 'undone' });
      expect(await from.run(put(KEYS[0]!, 'goes on'))).toMatchObject({ kind: 'stored' });
    }
  });
});

describe('pages', () => {
  it('produce the same slots when reordered or duplicated', { tags: 'slow' }, async () => {
    const from = await source();
    const first = (await exportAll(from, SLOTS)).flat();
    await from.run(del(KEYS[3]!));
    await from.run({ kind: 'begin_export', move: 7, slots: SLOTS });
    await from.run(put(KEYS[4]!, 'newer'));
    await from.run(del(KEYS[5]!));
    await freeze(from, 7, SLOTS);
    const now = (await exportAll(from, SLOTS)).flat();
    // Earlier records may be mixed in only if they still exist or their change was tracked.
    const stale = first.filter((record) => !Buffer.from(record).includes(KEYS[3]!));
    const { digest } = from.machine.slotTotals(SLOTS);
    const all: PageRecord[] = [...stale, ...now];
    await fc.assert(
      fc.property(
        fc.shuffledSubarray(all, { minLength: 0 }),
        fc.shuffledSubarray(all, { minLength: all.length }),
        fc.integer({ min: 1, max: 9 }),
        async (some, every, pageLength) => {
          const to = await Machine.create();
          const records = [...some, ...every];
          for (let at = 0; at < records.length; at += pageLength) {
            to.apply({ kind: 'page', move: 7, slots: SLOTS, records: records.slice(at, at + pageLength) });
          }
          expect(to.machine.slotTotals(SLOTS).digest).toBe(digest);
          expect(to.machine.slotTotals(SLOTS)).toEqual(from.machine.slotTotals(SLOTS));
        },
      ),
      { seed: 7, numRuns: 60 },
    );
  });

  it('keep the newer record of a reused idempotency key in either order', async () => {
    const from = await source();
    await from.run({ kind: 'begin_export', move: 7, slots: SLOTS });
    const first = (await exportAll(from, SLOTS)).flat();
    from.nowMs += 600_000;
    await from.run(put(KEYS[0]!, 'again', { idempotency: idempotencyOf('t0', 99) }));
    const receipt = await freeze(from, 7, SLOTS);
    const now = (await exportAll(from, SLOTS)).flat();
    for (const pages of [
      [first, now],
      [now, first],
    ]) {
      const to = await Machine.create();
      await importPages(to, 7, SLOTS, pages);
      expect(await install(to, 7, SLOTS, receipt)).toMatchObject({ kind: 'installed' });
      to.nowMs = from.nowMs;
      expect(await to.run(put(KEYS[0]!, 'again', { idempotency: idempotencyOf('t0', 99) }))).toMatchObject({
        kind: 'stored',
      });
      expect(await to.run(put(KEYS[0]!, 'else', { idempotency: idempotencyOf('t0', 0) }))).toEqual({
        kind: 'conflict',
      });
    }
  });

  it('are rejected entirely if one record is corrupt or in another slot', async () => {
    const [from, to] = [await source(), await Machine.create()];
    const records = (await exportAll(from, SLOTS)).flat();
    const [foreign] = (await exportAll(from, [[5_000, 8_000]])).flat();
    const hash = to.machine.stateHash();
    for (let bit = 0; bit < records[0]!.length * 8; bit += 3) {
      const damaged = Buffer.from(records[0]!);
      damaged[bit >>> 3]! ^= 1 << (bit & 7);
      const result = await to.run({ kind: 'page', move: 7, slots: SLOTS, records: [records[1]!, damaged] });
      expect(result.kind).toBe('malformed');
    }
    const result = await to.run({ kind: 'page', move: 7, slots: SLOTS, records: [records[1]!, foreign!] });
    expect(result).toMatchObject({ kind: 'malformed' });
    expect(to.machine.slotTotals(SLOTS).keys).toBe(0);
    expect(hash.split('-')[0]).toBe(to.machine.stateHash().split('-')[0]);
  });
});
