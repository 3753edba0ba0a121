import { expect, it } from 'vitest';
import { index } from '../../../src/raft/core/index.js';
import { PendingReads } from '../../../src/raft/runtime/read/pending-reads.js';
import { ReadBudget } from '../../../src/raft/runtime/read/read-budget.js';

it('answers of large values leave time for heartbeats, and all come in their order (F44)', () => {
  const ANSWER_MS = 3;
  let nowMs = 0;
  let turns = 0;
  let scheduled = true;
  const time = new ReadBudget({ monotonicMs: () => nowMs });
  const reads = new PendingReads(time, () => {
    scheduled = true;
  });
  const answered: number[] = [];
  for (let i = 0; i < 600; i++) {
    const ready = (): void => {
      nowMs += ANSWER_MS;
      answered.push(i);
    };
    reads.add({ ready, rejected: () => expect.fail('nobody is rejected') });
  }
  while (scheduled) {
    scheduled = false;
    turns++;
    const beganMs = nowMs;
    time.reset();
    reads.requestIndex(() => true);
    reads.onReadStates([{ context: 1, index: index(1) }]);
    // More than once in a turn, as after each round of entries.
    reads.applied(index(1));
    reads.applied(index(1));
    expect(nowMs - beganMs).toBeLessThan(30);
  }
  expect(turns).toBeGreaterThan(50);
  expect(answered).toEqual([...Array(600).keys()]);
});
