import { expect, it } from 'vitest';
import { Deadline } from '../../../../src/kv/cluster/rpc/deadline.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';

it('a deadline expires when the needed time no longer fits', async () => {
  const scheduler = new SimScheduler();
  const deadline = new Deadline(new SimClock(scheduler), 100);
  expect([deadline.remainingMs, deadline.isExpired(), deadline.isExpired(100)]).toEqual([100, false, true]);
  await scheduler.runFor(60);
  expect([deadline.remainingMs, deadline.isExpired(39), deadline.isExpired(40)]).toEqual([40, false, true]);
  await scheduler.runFor(60);
  expect([deadline.remainingMs, deadline.isExpired()]).toEqual([0, true]);
});

it('waits only if the needed time would remain', async () => {
  const scheduler = new SimScheduler();
  const deadline = new Deadline(new SimClock(scheduler), 100);
  expect(await deadline.wait(50, 50)).toBe(false);
  expect((await Promise.all([deadline.wait(50, 49), scheduler.runFor(50)]))[0]).toBe(true);
});
