import { beforeEach, expect, it } from 'vitest';
import { WriteBrake } from '../../../../src/kv/cluster/replica/write-brake.js';
import { SimClock, SimScheduler } from '../../../support/clock.js';

let scheduler: SimScheduler;
let clock: SimClock;
let brake: WriteBrake;
let resumed: unknown[];

beforeEach(() => {
  scheduler = new SimScheduler();
  clock = new SimClock(scheduler);
  brake = new WriteBrake(clock);
  resumed = [];
  brake.set(7, [[0, 9]], 100);
});

it('delays only the moving slots, until the limit expires', async () => {
  expect([brake.delayOf(9), brake.delayOf(10)]).toEqual([100, 0]);
  await scheduler.runFor(3_001);
  expect(brake.delayOf(9)).toBe(0);
});

it('releases writes together and in order, without holding them again', async () => {
  for (const name of ['a', 'b']) {
    brake.delay(100, () => resumed.push(name, scheduler.nowMs, brake.delayOf(9)));
    await scheduler.runFor(60);
  }
  expect(resumed).toEqual(['a', 100, 0, 'b', 100, 0]);
});

it('releases writes when too many wait and when the limit ends', () => {
  for (let i = 0; i < 5_000; i++) brake.delay(100, () => resumed.push(i));
  expect(resumed).toHaveLength(4_096);
  brake.set(7, [[0, 9]], 0);
  expect(resumed).toHaveLength(5_000);
});

it('reports a write that was held across a host suspend', async () => {
  brake.delay(100, (isFresh) => resumed.push(isFresh));
  clock.jumpWall(120_000);
  await scheduler.runFor(101);
  expect(resumed).toEqual([false]);
});
