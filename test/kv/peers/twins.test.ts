import { expect, it } from 'vitest';
import { DuplicateNodeDetector } from '../../../src/kv/peers/duplicate-node-detector.js';
import { SimClock, SimScheduler } from '../../support/clock.js';

function watched() {
  const scheduler = new SimScheduler();
  const told: string[] = [];
  const twins = new DuplicateNodeDetector(new SimClock(scheduler), (level, text) => told.push(`${level} ${text}`));
  /** Delivers one heartbeat a second from the processes with these start times. */
  const hear = async (...began: number[]): Promise<boolean> => {
    for (const beganMs of began) {
      twins.observe('n3', beganMs);
      await scheduler.runFor(1_000);
    }
    return twins.isDuplicated('n3');
  };
  return { scheduler, twins, told, hear };
}

it('does not report a duplicate after restarts or a delayed heartbeat', async () => {
  const { hear, told } = watched();
  expect(await hear(1, 1, 2, 1, 2, 2, 3, 4, 3, 4, 5)).toBe(false);
  expect(told).toEqual([]);
});

it('reports a duplicate once, until one process stops', async () => {
  const { scheduler, twins, hear, told } = watched();
  expect(await hear(1, 2, 1, 2, 1, 2, 1, 2, 2, 1)).toBe(true);
  expect(told).toEqual([expect.stringContaining('error two processes are running as n3')]);
  expect(twins.isDuplicated('n2')).toBe(false);
  expect([1, 2, 1, 2].map((beganMs) => twins.observe('n3', beganMs))).toEqual([true, false, true, false]);
  await hear(1, 1, 1);
  await scheduler.runFor(8_000);
  expect(twins.isDuplicated('n3')).toBe(false);
  expect(await hear(2, 1, 2)).toBe(false);
  expect(await hear(1, 2)).toBe(true);
  expect(told).toHaveLength(2);
});
