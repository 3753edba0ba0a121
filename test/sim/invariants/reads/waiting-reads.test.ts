import { expect, it } from 'vitest';
import { WaitingReads } from './waiting-reads.js';

it('tracks the count and oldest start time of reads that complete out of order', () => {
  const told: string[] = [];
  const reads = new WaitingReads(() => told.push('counted'));
  const ask = (atMs: number) =>
    reads.add(atMs, { ready: () => told.push(`ready ${atMs}`), rejected: () => told.push(`refused ${atMs}`) }, () =>
      told.push(`served ${atMs}`),
    );
  const [first, second, third] = [ask(1), ask(2), ask(3)];
  second.ready();
  expect([reads.count, reads.oldestMs]).toEqual([2, 1]);
  first.rejected();
  expect([reads.count, reads.oldestMs]).toEqual([1, 3]);
  third.ready();
  expect([reads.count, reads.oldestMs]).toEqual([0, null]);
  ask(4);
  expect([reads.count, reads.oldestMs]).toEqual([1, 4]);
  expect(told).toEqual(['served 2', 'ready 2', 'counted', 'refused 1', 'served 3', 'ready 3']);
});
