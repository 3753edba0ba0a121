/** How much of the engine is read for a page. */
import { expect, it, vi } from 'vitest';
import { copySlots } from '../../../src/kv/migration/copy-slots.js';
import { type SlotRanges, slotOfKey } from '../../../src/shardctrl/index.js';
import { EVERYTHING, put } from './support/commands.js';
import { Machine } from './support/machine.js';

const slot = slotOfKey(Buffer.from('{user}'));
const SLOTS: SlotRanges = [[slot, slot]];

it('a copy reads each large value once, not again for every page', async () => {
  const shard = await Machine.create();
  await shard.run({ kind: 'init', slots: EVERYTHING });
  for (let i = 0; i < 40; i++) await shard.run(put(`{user}${i}`, 'v'.repeat(64 * 1024)));
  await shard.run({ kind: 'begin_export', move: 7, slots: SLOTS });
  const getMany = vi.spyOn(shard.engine, 'getMany');
  const send = async () => ({ kind: 'ok' }) as const;
  const job = { move: 7, slots: SLOTS, machine: shard.machine, since: null, maxDirtyKeys: null, send };
  expect(
    await copySlots({
      ...job,
      settled: async () => {},
      maxInflight: () => 1,
      awaitLowLoad: async () => {},
      install: null,
    }),
  ).toMatchObject({
    kind: 'copied',
    records: 40,
  });
  const read = getMany.mock.calls.reduce((sum, [keys]) => sum + keys.length, 0);
  expect(read).toBeLessThan(80);
});

it('a list of few keys does not go through hidden ones two at a time', async () => {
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
