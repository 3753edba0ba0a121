import { expect, it } from 'vitest';
import { QuotaLedger, type ShardCount } from '../../../../src/kv/data/space/quota-ledger.ts';

const count = (shard: 1 | 2, bytes: number, more: Partial<ShardCount> = {}): ShardCount => ({
  ...{ shard, node: 'n1', bytes, isComplete: true, writtenBytes: 0, startedMs: 0 },
  slots: [shard === 1 ? [0, 8_191] : [8_192, 16_383]],
  ...more,
});

function usedAfter(...rounds: ShardCount[][]): number {
  const ledger = new QuotaLedger();
  for (const counts of rounds) ledger.update(counts);
  return ledger.usedBytes;
}

const COUNTED = [count(1, 100), count(2, 200)];

it('keeps the share of a silent shard, and follows the others across a change of leader', () => {
  expect(usedAfter(COUNTED, [count(1, 110, { writtenBytes: 10 })], [count(1, 140, { node: 'n2' })])).toBe(340);
});

it('adds what is written while a shard is counted anew', () => {
  const scanning = (bytes: number, writtenBytes: number) =>
    count(2, bytes, { isComplete: false, startedMs: 5, writtenBytes });
  expect(usedAfter(COUNTED, [count(1, 100), scanning(0, 0)], [count(1, 100), scanning(20, 50)])).toBe(350);
});

it('does not count the slots twice that two shards report during a cutover', () => {
  expect(usedAfter(COUNTED, [count(1, 300, { slots: [[0, 16_383]] }), count(2, 200)])).toBe(300);
});

it('starts from the result of another node if it cannot count every shard', () => {
  const ledger = new QuotaLedger();
  ledger.update([count(1, 100)]);
  expect(ledger).toMatchObject({ usedBytes: 100, isCounted: false });
  ledger.update([count(1, 100)], 300);
  expect(ledger).toMatchObject({ usedBytes: 300, isCounted: true });
});
