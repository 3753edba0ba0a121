import { describe, expect, it, vi } from 'vitest';
import type { SlotRanges } from '../../../../../src/shardctrl/index.ts';
import { EVERYTHING, idempotencyOf, put } from '../support/commands.ts';
import { Machine } from '../support/machine.ts';
import { exportSince, importPages } from '../support/moves.ts';

const MOST: SlotRanges = [
  [0, 5_000],
  [6_000, 13_000],
];
const FEW: SlotRanges = [
  [0, 2_000],
  [9_000, 11_000],
];

async function filled(): Promise<Machine> {
  const shard = await Machine.create();
  await shard.run({ kind: 'init', slots: EVERYTHING });
  for (let i = 0; i < 600; i++) shard.apply(put(`key-${i}`, 'value', { idempotency: idempotencyOf(`t${i}`, 1) }));
  await shard.endRound();
  return shard;
}

describe.each([
  ['key order', MOST],
  ['slot order', FEW],
])('an export in %s', (order, slots) => {
  it('is chosen by the share of the shard that moves', async () => {
    const from = await filled();
    const lookups = vi.spyOn(from.engine, 'getMany');
    await exportSince(from, slots, null);
    expect(lookups.mock.calls.length === 0 ? 'key order' : 'slot order').toBe(order);
  });

  it('resumes after each page without a gap or a repeat', async () => {
    const { machine } = await filled();
    const sum = { keys: 0, bytes: 0 };
    let position: Buffer | null = null;
    do {
      const records = machine.exportRecords(slots, position);
      await records.next({ rows: 7, bytes: 1_000 });
      sum.keys += records.keys;
      sum.bytes += records.bytes;
      position = records.position;
    } while (position !== null);
    expect(machine.slotTotals(slots)).toMatchObject(sum);
  });

  it('is imported without a lookup', async () => {
    const [from, to] = [await filled(), await Machine.create()];
    const lookups = vi.spyOn(to.engine, 'get');
    await importPages(to, 7, slots, await exportSince(from, slots, null, 5_000));
    expect(lookups).not.toHaveBeenCalled();
    expect(to.machine.slotTotals(slots)).toEqual(from.machine.slotTotals(slots));
  });
});

it('ends a page within a long run of keys that stay', async () => {
  const shard = await filled();
  for (let i = 0; i < 1_100; i++) shard.apply(put(`a{a}${i}`, 'stays'));
  for (let i = 0; i < 1_500; i++) shard.apply(put(`b{b}${i}`, 'moves'));
  await shard.endRound();
  const records = shard.machine.exportRecords(MOST, null);
  expect([await records.next({ rows: 7, bytes: 1_000 }), records.isDone]).toEqual([[], false]);
});
