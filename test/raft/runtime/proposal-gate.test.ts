import { expect, it, vi } from 'vitest';
import { ProposalGate } from '../../../src/raft/runtime/proposal-gate.ts';
import { SimClock, SimScheduler } from '../../support/clock.ts';
import { put, SimCluster } from '../../support/sim-cluster.ts';

/** One group has proposed `pending` entries on a node whose ticks are `lateMs` late, and on which `groups` are writing. */
function start(lateMs: number, pending: number, groups = 4) {
  const scheduler = new SimScheduler();
  const gate = new ProposalGate(new SimClock(scheduler));
  const group = (size: number) => ({ pending: { size }, schedule: vi.fn() });
  const [first, second] = [group(pending), group(0)];
  for (let i = 0; i < 50; i++) {
    for (let j = 0; j < groups; j++) gate.proposed(group(0));
    gate.endTurn();
    gate.tick(lateMs);
  }
  gate.proposed(first);
  expect(gate.admits(second)).toBe(true);
  gate.endTurn();
  return { scheduler, gate, first, second };
}

it.each([
  ['on a node with time to spare', 1, 50, 4],
  ['behind a lone write', 10, 1, 4],
  ['on a node that leads one busy group', 10, 50, 1],
  ['on a node that leads three busy groups', 10, 50, 3],
])('delays nothing %s', (_, lateMs, pending, groups) => {
  const { gate, second } = start(lateMs, pending, groups);
  expect(gate.admits(second)).toBe(true);
});

it('holds proposals on a busy node until the earlier ones are applied', () => {
  const { gate, first, second } = start(10, 50);
  expect(gate.admits(second)).toBe(false);
  first.pending.size = 0;
  gate.endTurn();
  expect(second.schedule).toHaveBeenCalledOnce();
  expect(gate.admits(second)).toBe(true);
});

it('waits once, and for at most 20 ms, for a group that cannot commit', async () => {
  const { scheduler, gate, second } = start(60_000, 50);
  expect(gate.admits(second)).toBe(false);
  await scheduler.runFor(20);
  expect(second.schedule).toHaveBeenCalledOnce();
  gate.proposed(second);
  gate.endTurn();
  expect(gate.admits(second)).toBe(true);
});

it('completes the writes of many groups in fewer frames on busy nodes', { tags: 'slow' }, async ({
  onTestFinished,
}) => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 12 });
  const frames = vi.fn((frame: Uint8Array) => frame);
  cluster.network.filterRaft(frames);
  const client = async (id: number): Promise<void> => {
    for (let i = 0; i < 20; i++) expect((await cluster.send('n1', put(`${id}/${i}`, 'v'))).kind).toBe('stored');
  };
  const countFrames = async (): Promise<number> => {
    await cluster.scheduler.runFor(1_000);
    frames.mockClear();
    await cluster.settle(Promise.all(Array.from({ length: 64 }, (_, id) => client(id))));
    return frames.mock.calls.length;
  };
  const idleFrames = await countFrames();
  // Simulated work takes no time, so no tick is ever late.
  const { tick } = ProposalGate.prototype;
  const late = vi.spyOn(ProposalGate.prototype, 'tick').mockImplementation(function (this: ProposalGate) {
    tick.call(this, 10);
  });
  onTestFinished(() => late.mockRestore());
  expect(await countFrames()).toBeLessThan(0.9 * idleFrames);
});
