import { expect, it, vi } from 'vitest';
import { every } from '../../src/raft/index.ts';
import { SimClock, SimScheduler } from '../support/clock.ts';

function start(periodsMs: readonly number[]) {
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  const works = periodsMs.map(() => vi.fn());
  const timers = periodsMs.map((periodMs, i) => every(clock, periodMs, works[i]!));
  return { scheduler, clock, works, timers, runs: () => works.map(({ mock }) => mock.calls.length) };
}

it('keeps the rate of every task, and wakes only as often as the most frequent one', async () => {
  const { scheduler, clock, runs } = start([1_000, 50, 120, 80]);
  await scheduler.runFor(6_000);
  expect(runs()).toEqual([6, 120, 50, 75]);
  expect(clock.runs).toBe(120);
});

it('runs each task once after a pause, and reports the delay', async () => {
  const { scheduler, clock, works, runs } = start([50, 250]);
  clock.pause();
  await scheduler.runFor(10_000);
  clock.resume();
  await scheduler.runFor(200);
  expect(runs()).toEqual([5, 1]);
  expect(works[1]).toHaveBeenCalledWith(9_950);
});

it('waits for a task that is still running', async () => {
  const { scheduler, clock, works, runs } = start([50, 100]);
  works[1]!.mockImplementation(() => new Promise<void>((resolve) => clock.after(400, resolve)));
  await scheduler.runFor(1_050);
  expect(runs()).toEqual([21, 2]);
});

it('slows down and then stops as its tasks are cancelled', async () => {
  const { scheduler, clock, works, timers, runs } = start([50, 500]);
  for (const [i, work] of works.entries()) work.mockImplementation(() => timers[i]!.cancel());
  await scheduler.runFor(5_000);
  expect(runs()).toEqual([1, 1]);
  expect(clock.runs).toBe(2);
});
