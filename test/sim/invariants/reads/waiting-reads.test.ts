import { expect, it } from 'vitest';
import { WaitingReads } from './waiting-reads.ts';

it('tracks the count and oldest start time of reads that complete out of order', () => {
  const events: string[] = [];
  const reads = new WaitingReads(() => events.push('counted'));
  const read = (atMs: number) =>
    reads.add(atMs, { ready: () => events.push(`ready ${atMs}`), rejected: () => events.push(`refused ${atMs}`) }, () =>
      events.push(`served ${atMs}`),
    );
  const [first, second, third] = [read(1), read(2), read(3)];
  second.ready();
  expect([reads.count, reads.oldestMs]).toEqual([2, 1]);
  first.rejected();
  expect([reads.count, reads.oldestMs]).toEqual([1, 3]);
  third.ready();
  expect([reads.count, reads.oldestMs]).toEqual([0, null]);
  read(4);
  expect([reads.count, reads.oldestMs]).toEqual([1, 4]);
  expect(events).toEqual(['served 2', 'ready 2', 'counted', 'refused 1', 'served 3', 'ready 3']);
});
