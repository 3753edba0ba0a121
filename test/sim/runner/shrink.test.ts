import { describe, expect, it } from 'vitest';
import type { Fault } from '../faults/catalog.ts';
import { type Attempt, shrink } from './shrink.ts';

describe('shrink', () => {
  const all: Attempt = { faults: ['kill', 'loss', 'pause', 'slot_moves'], seconds: 60 };
  const needs =
    (...needed: Fault[]) =>
    async ({ faults, seconds }: Attempt): Promise<string | null> =>
      needed.every((fault) => faults.includes(fault)) && seconds >= 20 ? `with ${faults.join(' ')}` : null;

  it('keeps only the faults and duration needed to fail', async () => {
    expect(await shrink(all, needs('loss', 'slot_moves'))).toEqual({
      faults: ['loss', 'slot_moves'],
      seconds: 30,
      violation: 'with loss slot_moves',
      runs: 7,
    });
  });

  it('returns null if the seed passes', async () => {
    expect(await shrink(all, needs('corruption'))).toBeNull();
  });

  it('keeps at least one fault', async () => {
    expect((await shrink(all, needs()))?.faults).toEqual(['slot_moves']);
  });
});
