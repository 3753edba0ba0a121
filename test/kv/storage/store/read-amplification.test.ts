/** Tests how much data exports and lists read from the engine. */
import { describe, expect, it, vi } from 'vitest';
import { type SlotRanges, slotOfKey } from '../../../../src/shardctrl/index.ts';
import { EVERYTHING, put } from './support/commands.ts';
import { Machine } from './support/machine.ts';
import { exportSince, freeze, importPages, install } from './support/moves.ts';

const slot = slotOfKey(Buffer.from('{user}'));
const SLOTS: SlotRanges = [[slot, slot]];

it('reads each large value once during a copy', async () => {
  const shard = await Machine.create();
  await shard.run({ kind: 'init', slots: EVERYTHING });
  for (let i = 0; i < 40; i++) await shard.run(put(`{user}${i}`, 'v'.repeat(64 * 1024)));
  // With these, the slot is read through its index.
  for (let i = 0; i < 100; i++) shard.apply(put(`{other}${i}`, 'v'));
  await shard.run({ kind: 'begin_export', move: 7, slots: SLOTS });
  const getMany = vi.spyOn(shard.engine, 'getMany');
  expect((await exportSince(shard, SLOTS, null, 32 * 1024)).flat()).toHaveLength(40);
  const read = getMany.mock.calls.reduce((sum, [keys]) => sum + keys.length, 0);
  expect(read).toBe(40);
});

it('skips hidden keys in large batches during a short list', async () => {
  const shard = await Machine.create();
  await shard.run({ kind: 'init', slots: EVERYTHING });
  for (let i = 0; i < 1_000; i++) shard.apply(put(`session:${i}`, 'v', { ttlMs: 1_000 }));
  await shard.endRound();
  shard.nowMs += 2_000;
  await shard.run(put('other', 'v'));
  const snapshot = shard.engine.snapshot.bind(shard.engine);
  let reads = 0;
  vi.spyOn(shard.engine, 'snapshot').mockImplementation(() => {
    const taken = snapshot();
    const range: typeof taken.range = (asked) => {
      reads++;
      return taken.range(asked);
    };
    return { close: () => taken.close(), range };
  });
  const range = { start: Buffer.from('session:'), end: Buffer.from('session;'), limit: 2, maxBytes: 1 << 20 };
  expect((await shard.machine.listPage({ ...range, keysOnly: true })).items).toEqual([]);
  expect(reads).toBeLessThan(20);
});

describe('mixed record sizes', { tags: 'slow' }, () => {
  const SLOT = slotOfKey(Buffer.from('{tenant}'));
  const SLOTS: SlotRanges = [[SLOT, SLOT]];
  const LARGE = 'v'.repeat(50_000);
  const MAX_READ_BYTES = 33 * LARGE.length;

  /** Reports the bytes returned by each `getMany` call. */
  function watchReads(shard: Machine, onRead: (bytes: number) => void): void {
    const { engine } = shard;
    const getMany = engine.getMany.bind(engine);
    engine.getMany = async (keys) => {
      const rows = await getMany(keys);
      onRead(rows.reduce((sum, row) => sum + (row?.length ?? 0), 0));
      return rows;
    };
  }

  it('bounds memory when large values are adjacent among small ones', async () => {
    const [from, to] = [await Machine.create(), await Machine.create()];
    await from.run({ kind: 'init', slots: EVERYTHING });
    for (let i = 0; i < 100; i++) from.apply(put(`{tenant}/image/${1_000 + i}`, LARGE));
    // The average record is 600 bytes.
    for (let i = 0; i < 9_900; i++) from.apply(put(`{tenant}/item/${10_000 + i}`, 'small'));
    await from.endRound();
    let peakBytes = 0;
    watchReads(from, (bytes) => {
      peakBytes = Math.max(peakBytes, bytes);
    });
    await from.run({ kind: 'begin_export', move: 7, slots: SLOTS });
    await importPages(to, 7, SLOTS, await exportSince(from, SLOTS, null, 32 * 1024));
    expect(peakBytes).toBeLessThan(MAX_READ_BYTES);
    const receipt = await freeze(from, 7, SLOTS);
    expect(await install(to, 7, SLOTS, receipt)).toMatchObject({ kind: 'installed' });
  });
});
