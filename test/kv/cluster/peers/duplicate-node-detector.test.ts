import { expect, it } from 'vitest';
import { DuplicateNodeDetector } from '../../../../src/kv/cluster/peers/duplicate-node-detector.js';
import { SimClock, SimScheduler } from '../../../support/clock.js';

function setup() {
  const scheduler = new SimScheduler();
  const logs: string[] = [];
  const detector = new DuplicateNodeDetector(new SimClock(scheduler), (level, text) => logs.push(`${level} ${text}`));
  /** Delivers one heartbeat a second from the processes with these start times. */
  const receive = async (...started: number[]): Promise<boolean> => {
    for (const startedMs of started) {
      detector.observe('n3', startedMs);
      await scheduler.runFor(1_000);
    }
    return detector.isDuplicated('n3');
  };
  return { scheduler, detector, logs, receive };
}

it('does not report a duplicate after restarts or a delayed heartbeat', async () => {
  const { receive, logs } = setup();
  expect(await receive(1, 1, 2, 1, 2, 2, 3, 4, 3, 4, 5)).toBe(false);
  expect(logs).toEqual([]);
});

it('reports a duplicate once, until one process stops', async () => {
  const { scheduler, detector, receive, logs } = setup();
  expect(await receive(1, 2, 1, 2, 1, 2, 1, 2, 2, 1)).toBe(true);
  expect(logs).toEqual([expect.stringContaining('error two processes are running as n3')]);
  expect(detector.isDuplicated('n2')).toBe(false);
  expect([1, 2, 1, 2].map((startedMs) => detector.observe('n3', startedMs))).toEqual([true, false, true, false]);
  await receive(1, 1, 1);
  await scheduler.runFor(8_000);
  expect(detector.isDuplicated('n3')).toBe(false);
  expect(await receive(2, 1, 2)).toBe(false);
  expect(await receive(1, 2)).toBe(true);
  expect(logs).toHaveLength(2);
});
