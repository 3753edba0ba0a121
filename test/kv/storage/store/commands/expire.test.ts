/** Tests key expiry and the leader's scan for due keys. */
import { beforeEach, describe, expect, it, vi } from 'vitest';
import type { Condition } from '../../../../../src/kv/api/data/keys.ts';
import { CorruptStateError } from '../../../../../src/kv/api/format/corrupt-state-error.ts';
import { keyExpiryKey, Table, timeOfExpiry } from '../../../../../src/kv/storage/store/format/key-layout.ts';
import { type KvResult, RETRY_PERIOD_MS } from '../../../../../src/kv/storage/store/index.ts';
import { type SlotRanges, slotOfKey } from '../../../../../src/shardctrl/index.ts';
import { del, EVERYTHING, idempotencyOf, put, SWEPT_MS } from '../support/commands.ts';
import { A } from '../support/few-slots.ts';
import { Machine } from '../support/machine.ts';
import { freeze } from '../support/moves.ts';

let shard: Machine;

beforeEach(async () => {
  shard = await Machine.create();
  await shard.run({ kind: 'init', slots: EVERYTHING });
});

const lookup = (key: string) => shard.machine.lookup(Buffer.from(key));
const due = (limit = 100) => shard.machine.nextExpireCommand(shard.nowMs, limit);
const tick = (): Promise<KvResult> => shard.run({ kind: 'expire', keys: [], idempotency: [] });

describe('expiry', () => {
  it('hides a key exactly when the replicated clock reaches its expiry', async () => {
    await shard.run(put('a', '1', { ttlMs: 100 }));
    shard.nowMs += 99;
    expect(lookup('a').kind).toBe('found');
    await tick();
    expect(lookup('a').kind).toBe('found');
    shard.nowMs += 1;
    await tick();
    expect(lookup('a')).toEqual({ kind: 'missing' });
  });

  it('ignores a timestamp that goes backwards', async () => {
    await shard.run(put('a', '1', { ttlMs: 100 }));
    shard.nowMs += 1_000;
    await tick();
    shard.nowMs -= 5_000;
    expect(await shard.run(put('b', '1', { ttlMs: 10 }))).toMatchObject({ kind: 'stored' });
    expect(shard.machine.clockMs).toBe(1_001_000);
    expect(lookup('a')).toEqual({ kind: 'missing' });
    expect(lookup('b')).toMatchObject({ record: { expiresMs: 1_001_010 } });
  });

  it('is replaced or cleared by a later put', async () => {
    await shard.run(put('a', '1', { ttlMs: 100 }));
    await shard.run(put('b', '1', { ttlMs: 100 }));
    await shard.run(put('a', '2'));
    await shard.run(put('b', '2', { ttlMs: 300 }));
    shard.nowMs += 100;
    expect(await due()).toBeNull();
    expect((await shard.dump()).filter((row) => row.startsWith('13')).length).toBe(1);
    shard.nowMs += 200;
    expect(await due()).toEqual({ kind: 'expire', keys: [{ key: Buffer.from('b'), revision: 4 }], idempotency: [] });
  });

  it('removes only keys that are due and unchanged', async () => {
    await shard.run(put('a', '1', { ttlMs: 100 }));
    await shard.run(put('b', '1', { ttlMs: 100 }));
    const rows = await shard.countRows();
    shard.nowMs += 100;
    const found = await due();
    expect(found?.keys.map(({ key }) => key.toString())).toEqual(['a', 'b']);
    await shard.run(put('b', 'kept', { ttlMs: 100 }));
    expect(await shard.run(found!)).toEqual({ kind: 'expired', keys: 1 });
    expect(lookup('b').kind).toBe('found');
    // The record, slot index, expiry index and totals of `a`.
    expect(await shard.countRows()).toBe(rows - 4);
    expect(await shard.run(found!)).toEqual({ kind: 'expired', keys: 0 });
    expect(
      await shard.run({ kind: 'expire', keys: [{ key: Buffer.from('b'), revision: 3 }], idempotency: [] }),
    ).toEqual({
      kind: 'expired',
      keys: 0,
    });
  });

  it('leaves a rewritten key to the next command', async () => {
    await shard.run(put('a', '1', { ttlMs: 100 }));
    shard.nowMs += 100;
    const found = await due();
    await shard.run(put('a', '2', { ttlMs: 10 }));
    shard.nowMs += 10;
    expect(await shard.run(found!)).toEqual({ kind: 'expired', keys: 0 });
    expect(await shard.run((await due())!)).toEqual({ kind: 'expired', keys: 1 });
  });

  it('consumes a revision', async () => {
    await shard.run(put('a', '1', { ttlMs: 100 }));
    shard.nowMs += 100;
    await shard.run((await due())!);
    expect(await shard.run(put('a', '2'))).toEqual({ kind: 'stored', created: true, revision: 3, version: 1 });
  });

  const cases: readonly [string, Condition, KvResult, KvResult][] = [
    ['none', { kind: 'none' }, { kind: 'stored', created: true, revision: 2, version: 1 }, { kind: 'missing' }],
    ['absent', { kind: 'absent' }, { kind: 'stored', created: true, revision: 2, version: 1 }, { kind: 'missing' }],
    [
      'exists',
      { kind: 'exists' },
      { kind: 'precondition_failed', revision: null },
      { kind: 'precondition_failed', revision: null },
    ],
  ];
  for (const [name, condition, onPut, onDelete] of cases) {
    it(`treats an expired key as absent for condition ${name}`, async () => {
      for (const [write, result] of [
        [put('a', '2', { condition }), onPut],
        [del('a', { condition }), onDelete],
      ] as const) {
        shard = await Machine.create();
        await shard.run({ kind: 'init', slots: EVERYTHING });
        await shard.run(put('a', '1', { ttlMs: 100 }));
        shard.nowMs += 100;
        expect(await shard.run(write)).toEqual(result);
        expect(shard.machine.servedTotals().keys).toBe(result.kind === 'stored' ? 1 : 0);
        expect((await shard.dump()).filter((row) => row.startsWith('13'))).toEqual([]);
      }
    });
  }

  it('finds due keys in batches, earliest first, after a restart', async () => {
    for (let i = 0; i < 25; i++) shard.apply(put(`k${i}`, 'v', { ttlMs: 100 - i }));
    await shard.endRound();
    await shard.reopen();
    shard.nowMs += 100;
    const batches: number[] = [];
    for (let found = await due(10); found !== null; found = await due(10)) {
      if (batches.length === 0) expect(found.keys[0]!.key.toString()).toBe('k24');
      batches.push(found.keys.length);
      await shard.run(found);
    }
    expect(batches).toEqual([10, 10, 5]);
    expect(shard.machine.servedTotals().keys).toBe(0);
  });

  it('does not rescan rows that were already removed', async () => {
    for (let i = 0; i < 50; i++) shard.apply(put(`k${i}`, 'v', { ttlMs: 1_000 + i }));
    await shard.endRound();
    const beganMs = shard.nowMs;
    shard.nowMs += 60_000;
    for (let batch = 0; batch < 3; batch++) await shard.run((await due(10))!);
    const range = vi.spyOn(shard.engine, 'range');
    await due(10);
    const begins = range.mock.calls.map(([{ gte }]) => Buffer.from(gte)).find((gte) => gte[0] === Table.KeyExpiry)!;
    // 30 keys are gone, and only the last batch is scanned again.
    expect(timeOfExpiry(begins)).toBeGreaterThanOrEqual(beganMs + 1_020);
  });

  it('skips unserved slots until they are served again', { tags: 'slow' }, async () => {
    const slot = slotOfKey(Buffer.from('{gone}'));
    const slots: SlotRanges = [[slot, slot]];
    const options = { ttlMs: 600_000, idempotency: idempotencyOf('t', 1) };
    for (let i = 0; i < 2_500; i++) shard.apply(put(`{gone}${i}`, 'v', options));
    shard.apply(put('stays', 'v', { ttlMs: 600_001 }));
    await shard.endRound();
    await shard.run({ kind: 'begin_export', move: 1, slots });
    await freeze(shard, 1, slots);
    shard.nowMs += 600_001;
    // Recent rows are scanned twice, in case they had not reached the engine.
    for (let i = 0; i < 2; i++) expect((await due())!.keys.map(({ key }) => key.toString())).toEqual(['stays']);
    const range = vi.spyOn(shard.engine, 'range');
    await shard.run((await due())!);
    expect(await due()).toBeNull();
    const rows = await Promise.all(
      range.mock.results.map(({ value }) => value as ReturnType<typeof shard.engine.range>),
    );
    expect(rows.flat().length).toBeLessThan(5);
    await shard.run({ kind: 'unfreeze', move: 1, slots });
    shard.nowMs += SWEPT_MS;
    const left = (await due(10_000))!;
    expect([left.keys.length, left.idempotency.length]).toEqual([2_500, 2_500]);
  });

  it('finds a key that expires before the time of the previous scan', async () => {
    expect(await shard.machine.nextExpireCommand(shard.nowMs + 5_000, 10)).toBeNull();
    await shard.run(put('a', '1', { ttlMs: 100 }));
    shard.nowMs += 6_000;
    expect((await due())?.keys.length).toBe(1);
  });

  it('finds a key that had not reached the engine during the previous scan', async () => {
    expect(await due()).toBeNull();
    shard.apply(put('a', '1', { ttlMs: 1 }));
    shard.nowMs += 1_000;
    expect(await due()).toBeNull();
    await shard.endRound();
    expect((await due())?.keys.length).toBe(1);
  });

  it('does not read the engine while nothing is due', async () => {
    let reads = 0;
    const range = shard.engine.range.bind(shard.engine);
    shard.engine.range = (wanted) => {
      reads++;
      return range(wanted);
    };
    await shard.run(put('a', '1', { ttlMs: 60_000 }));
    expect(await due()).toBeNull();
    const first = reads;
    for (let second = 0; second < 59; second++) {
      shard.nowMs += 1_000;
      expect(await due()).toBeNull();
    }
    expect(reads).toBe(first);
    shard.nowMs += 1_000;
    await shard.run((await due())!);
    expect(await due()).toBeNull();
    const last = reads;
    shard.nowMs += 1_000_000;
    expect(await due()).toBeNull();
    expect(reads).toBe(last);
  });
});

describe('expire command', () => {
  const idempotentPut = (key: string, ttlMs = 0) => put(key, 'v', { ttlMs, idempotency: idempotencyOf('t', 1) });

  it('includes a key that becomes due after a restart', async () => {
    await shard.run(put('a', 'v', { ttlMs: RETRY_PERIOD_MS }));
    await shard.reopen();
    expect([await due(), await due()]).toEqual([null, null]);
    shard.nowMs += RETRY_PERIOD_MS;
    expect([shard.machine.mayBeDue(shard.nowMs - 1), shard.machine.mayBeDue(shard.nowMs)]).toEqual([false, true]);
    expect(await shard.run((await due())!)).toEqual({ kind: 'expired', keys: 1 });
  });

  it.each([1, 2, 3, 4])('counts keys and idempotency records against one limit of %i', async (limit) => {
    for (const key of ['a', 'b']) await shard.run(idempotentPut(key, 1));
    shard.nowMs += SWEPT_MS;
    const { keys, idempotency } = (await due(limit))!;
    expect(keys.length + idempotency.length).toBe(limit);
  });

  it('skips a slot that froze before it was applied', async () => {
    await shard.run(idempotentPut('{a}', 1));
    shard.nowMs += SWEPT_MS;
    const late = (await due())!;
    await shard.run({ kind: 'begin_export', move: 7, slots: A });
    const { digest } = await freeze(shard, 7, A);
    expect(await shard.run(late)).toEqual({ kind: 'expired', keys: 0 });
    expect(shard.machine.slotTotals(A).digest).toBe(digest);
  });

  it('includes all due keys of a slot that is served again', async () => {
    for (const ttlMs of [1, 2]) await shard.run(put(`{a}${ttlMs}`, 'v', { ttlMs }));
    await shard.run({ kind: 'begin_export', move: 7, slots: A });
    await freeze(shard, 7, A);
    shard.nowMs += 2;
    expect([await due(), await due()]).toEqual([null, null]);
    await shard.run({ kind: 'unfreeze', move: 7, slots: A });
    expect((await due())?.keys).toHaveLength(2);
  });

  it('keeps a reused idempotency key when applied twice', async () => {
    await shard.run(idempotentPut('a'));
    shard.nowMs += SWEPT_MS;
    const command = (await due())!;
    await shard.run(command);
    expect(await shard.run(command)).toEqual({ kind: 'expired', keys: 0 });
    const first = await shard.run(idempotentPut('a'));
    await shard.run(command);
    expect(await shard.run(idempotentPut('a'))).toEqual(first);
  });

  it('is not built from a corrupt expiry row', async () => {
    await shard.engine.write([{ key: keyExpiryKey(1, Buffer.from('a')), value: Buffer.alloc(1) }]);
    await expect(due()).rejects.toThrow(CorruptStateError);
  });
});
