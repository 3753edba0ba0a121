/** Tests the rebuild of the idempotency filter, and the sweep for expired records. */
import { beforeEach, describe, expect, it, vi } from 'vitest';
import { CorruptStateError } from '../../../../../src/kv/api/format/corrupt-state-error.ts';
import { IDEMPOTENCY_SWEEP_MS } from '../../../../../src/kv/storage/store/commands/idempotency-scans.ts';
import { idempotencyRowKeyOf, Table } from '../../../../../src/kv/storage/store/format/key-layout.ts';
import { RETRY_PERIOD_MS } from '../../../../../src/kv/storage/store/index.ts';
import type { ThrottledJob } from '../../../../../src/raft/index.ts';
import { EVERYTHING, idempotencyOf, put, SWEPT_MS } from '../support/commands.ts';
import { A } from '../support/few-slots.ts';
import { Machine } from '../support/machine.ts';
import { moveSlots } from '../support/moves.ts';

let shard: Machine;

const keyed = (key: string, id = 't') => put(key, 'v', { idempotency: idempotencyOf(id, 1) });
const job = (pace = async () => {}): ThrottledJob => ({
  step: { rows: 3, bytes: 10_000 },
  pace,
  hold: () => () => {},
  cancel() {},
});
const records = (): number => shard.machine.slotTotals(EVERYTHING).idempotencyRecords;

/** Returns how many idempotency rows the first attempt of a write reads from the engine. */
async function lookupsOfNewWrite(machine = shard): Promise<number> {
  const get = vi.spyOn(machine.engine, 'get');
  await machine.run(keyed('{a}', `new-${machine.index}`));
  const lookups = get.mock.calls.filter(([key]) => key[0] === Table.Idempotency).length;
  get.mockRestore();
  return lookups;
}

beforeEach(async () => {
  shard = await Machine.create();
  await shard.run({ kind: 'init', slots: EVERYTHING });
});

describe('the filter', () => {
  it.each([
    ['a restart', () => shard.reopen().then(() => shard)],
    ['a snapshot', () => Machine.restoredFrom(shard)],
  ])('is rebuilt after %s, and a retry is recognized before and afterwards', async (_, load) => {
    const writes = Array.from({ length: 10 }, (_, i) => keyed(`k${i}`));
    const results = [];
    for (const write of writes) results.push(await shard.run(write));
    expect(await lookupsOfNewWrite()).toBe(0);
    shard = await load();
    expect([shard.machine.needsFilterRebuild, await lookupsOfNewWrite()]).toEqual([true, 1]);
    expect(await shard.run(writes[0]!)).toEqual(results[0]);
    await shard.machine.rebuildFilter(job());
    expect([shard.machine.needsFilterRebuild, await lookupsOfNewWrite()]).toEqual([false, 0]);
    expect(writes.map((write) => shard.apply(write))).toEqual(results);
  });

  it('includes records that have not reached the engine, and those written during the rebuild', async () => {
    for (let i = 0; i < 10; i++) await shard.run(keyed(`k${i}`));
    await shard.reopen();
    const writes = [keyed('unwritten')];
    const results = [shard.apply(writes[0]!)];
    await shard.machine.rebuildFilter(
      job(async () => {
        writes.push(keyed(`during-${writes.length}`));
        results.push(await shard.run(writes.at(-1)!));
      }),
    );
    expect(writes.length).toBeGreaterThan(2);
    expect(writes.map((write) => shard.apply(write))).toEqual(results);
    expect(shard.machine.needsFilterRebuild).toBe(false);
  });

  it('follows slots to another shard, and frees their memory on the source', async () => {
    const [first, to] = [await shard.run(keyed('{a}')), await Machine.create()];
    await moveSlots(shard, to, 7, A);
    expect([await to.run(keyed('{a}')), await lookupsOfNewWrite(to)]).toEqual([first, 0]);
    expect([shard.machine.needsFilterRebuild, to.machine.needsFilterRebuild]).toEqual([true, false]);
    await shard.machine.rebuildFilter(job());
    expect([shard.machine.needsFilterRebuild, shard.machine.filterBytes]).toEqual([false, 0]);
  });

  it('still has an expired record that is stored, so that reusing its key replaces it', async () => {
    await shard.run(keyed('a'));
    shard.nowMs += 10 * SWEPT_MS;
    expect(await shard.run(keyed('a'))).toMatchObject({ version: 2 });
    expect(records()).toBe(1);
  });

  it('is not rebuilt from rows that contradict the totals', async () => {
    for (const key of ['a', 'b']) await shard.run(keyed(key));
    await shard.engine.write([{ key: idempotencyRowKeyOf(Buffer.from('a'), 't'), value: null }]);
    await shard.reopen();
    await expect(shard.machine.rebuildFilter(job())).rejects.toThrow(CorruptStateError);
    expect(await lookupsOfNewWrite()).toBe(1);
  });
});

describe('the sweep', () => {
  /** Lets time pass in steps, deletes what is due, and returns how many records each step has deleted. */
  async function sweep(durationMs: number, steps: number, between = async () => {}): Promise<number[]> {
    const deleted: number[] = [];
    for (let i = 0; i < steps; i++) {
      shard.nowMs += durationMs / steps;
      const before = records();
      const next = () => shard.machine.nextExpireCommand(shard.nowMs, 16);
      for (let command = await next(); command !== null; command = await next()) await shard.run(command);
      deleted.push(before - records());
      await between();
    }
    return deleted;
  }

  it.each([
    ['one leader', async () => {}],
    ['a new leader at every step', () => shard.reopen()],
  ])('deletes every record in time and evenly, with %s', { tags: 'slow' }, async (_, between) => {
    for (let i = 0; i < 400; i++) shard.apply(keyed(`k${i}`));
    await shard.endRound();
    await sweep(RETRY_PERIOD_MS - 1, 1);
    await shard.run(put('clock', 'v'));
    expect(records()).toBe(400);
    const deleted = await sweep(IDEMPOTENCY_SWEEP_MS + 20, 20, between);
    expect([records(), shard.machine.filterBytes]).toEqual([0, 0]);
    expect(Math.max(...deleted)).toBeLessThan(40);
  });

  it('continues within a slot that has more records than one command', async () => {
    for (let i = 0; i < 100; i++) shard.apply(keyed('hot', `old-${i}`));
    shard.nowMs += SWEPT_MS;
    for (let i = 0; i < 600; i++) shard.apply(keyed('hot', `new-${i}`));
    await shard.endRound();
    await sweep(IDEMPOTENCY_SWEEP_MS, 1);
    expect(records()).toBe(600);
  });

  it('reads nothing while no record can have expired', async () => {
    await shard.run(keyed('a'));
    await sweep(1, 1);
    const range = vi.spyOn(shard.engine, 'range');
    await sweep(RETRY_PERIOD_MS - 100, 10);
    expect(range).not.toHaveBeenCalled();
  });
});
