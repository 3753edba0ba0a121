/** Which work keeps a substantial rate, and how a node learns of a fast plan. */
import { expect, it } from 'vitest';
import { WorkPriorities } from '../../../../src/kv/cluster/throttle/work-priorities.ts';

function setUp(limit = {}) {
  const node = { nowMs: 0, shortOfSpace: false, compacting: [] as number[], fetches: 0 };
  const priorities = new WorkPriorities({
    clock: { monotonicMs: () => node.nowMs },
    fetchPlanWork: async () => (++node.fetches === 1 ? { copying: [1], resizing: [], cleaning: [1], ...limit } : null),
    shortOfSpace: () => node.shortOfSpace,
    lacksMembers: (group) => group === 5,
    compactingShards: () => node.compacting,
    failed: (error) => expect.unreachable(String(error)),
  });
  return { node, priorities };
}

it('treats repairs, restores and all work on a disk that is short of space as urgent', () => {
  const { node, priorities } = setUp();
  const urgent = [priorities.priorityOf('repair', 2), priorities.priorityOf('snapshot', 5)];
  expect([...urgent, priorities.priorityOf('restore', undefined)]).toEqual(Array(3).fill('urgent'));
  expect([priorities.priorityOf('snapshot', 2), priorities.priorityOf('cleanup', 2)]).toEqual(['normal', 'normal']);
  node.shortOfSpace = true;
  expect(priorities.priorityOf('cleanup', 2)).toBe('urgent');
});

it("speeds up compaction only while a fast plan's cleanup waits for it, and forgets an old response", async () => {
  const { node, priorities } = setUp();
  expect(priorities.priorityOf('copy', 1)).toBe('normal');
  await Promise.resolve();
  expect([priorities.priorityOf('copy', 1), priorities.priorityOf('reclaim', undefined)]).toEqual(['fast', 'normal']);
  node.compacting = [1];
  expect([priorities.priorityOf('reclaim', undefined), node.fetches]).toEqual(['fast', 1]);
  node.nowMs = 60_000;
  expect(priorities.priorityOf('copy', 1)).toBe('normal');
});

it("paces a plan that has a latency limit, and reports the limit only while it does the plan's work", async () => {
  const { node, priorities } = setUp({ maxLatencyMs: 20 });
  priorities.priorityOf('copy', 2);
  await Promise.resolve();
  expect([priorities.priorityOf('copy', 2), priorities.planLatencyMs]).toEqual(['normal', undefined]);
  expect([priorities.priorityOf('copy', 1), priorities.planLatencyMs]).toEqual(['normal', 20]);
  node.nowMs = 3_000;
  expect(priorities.planLatencyMs).toBeUndefined();
});
