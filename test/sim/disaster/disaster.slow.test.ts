import { expect, it } from 'vitest';
import { runDisaster } from './disaster.ts';

it.each(Array.from({ length: 15 }, (_, i) => i + 1))('recovers from disaster %i', async (seed) => {
  expect(await runDisaster(seed)).not.toEqual([]);
});
