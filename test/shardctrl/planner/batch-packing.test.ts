import { expect, it } from 'vitest';
import { countSlots } from '../../../src/shardctrl/index.ts';
import { DRIVER_DEFAULTS } from '../../../src/shardctrl/model/driver-settings.ts';
import { batchSizesFor, countBatches, packBatch } from '../../../src/shardctrl/planner/batch-packing.ts';

const SLOTS = [[0, 8_191]] as const;

it.each([
  ['little data', { keys: 1, bytes: 150 }, false, 16],
  ['many keys', { keys: 60, bytes: 9_000 }, false, 2],
  ['more keys than a wide batch holds', { keys: 256, bytes: 40_000 }, false, 8],
  ['large values', { keys: 1, bytes: 32 * 1024 }, false, 4],
  ['a rate limit', { keys: 60, bytes: 9_000 }, true, 125],
])('sizes the batches of a move with %s', (_, perSlot, isRateLimited, batches) => {
  expect(
    countBatches(SLOTS, () => perSlot, batchSizesFor(DRIVER_DEFAULTS, { maxRate: isRateLimited ? 1 : null }, false)),
  ).toBe(batches);
});

it('shrinks the batch after each failure, down to one slot', () => {
  const after = (failures: number) => packBatch(SLOTS, () => ({ keys: 60, bytes: 9_000 }), DRIVER_DEFAULTS, failures);
  expect([0, 1, 2, 3, 9].map(after).map(countSlots)).toEqual([4_096, 2_048, 1_024, 8, 1]);
});

it('narrows wide batches while clients slow the copy', () => {
  const keysOf = (fast: boolean, hasClients: boolean) =>
    batchSizesFor(DRIVER_DEFAULTS, { fast }, hasClients).wideBatch!.keys;
  expect(keysOf(false, true)).toBeLessThan(keysOf(false, false));
  expect(keysOf(true, true)).toBe(keysOf(false, false));
});
