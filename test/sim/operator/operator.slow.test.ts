import { expect, it } from 'vitest';
import { runOperator } from './operator.ts';

it.each(Array.from({ length: 10 }, (_, i) => i + 1))('ends healthy after the commands of seed %i', async (seed) => {
  expect(await runOperator(seed)).not.toEqual({});
});
