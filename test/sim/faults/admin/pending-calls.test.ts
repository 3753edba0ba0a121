import { describe, expect, it } from 'vitest';
import { SimScheduler } from '../../../support/clock.js';
import { PendingCalls } from './pending-calls.js';

describe('PendingCalls', () => {
  it('tracks a call until it settles or times out', async () => {
    const scheduler = new SimScheduler();
    const calls = new PendingCalls(scheduler);
    expect(calls.none).toBe(true);
    let respond = (_: string): void => {};
    const call = calls.track(
      new Promise<string>((resolve) => {
        respond = resolve;
      }),
      5_000,
    );
    expect(calls.none).toBe(false);
    respond('done');
    expect(await call).toBe('done');
    expect(calls.none).toBe(true);

    // A call to a node that dies never settles.
    void calls.track(new Promise(() => {}), 5_000);
    await scheduler.runFor(4_999);
    expect(calls.none).toBe(false);
    await scheduler.runFor(1);
    expect(calls.none).toBe(true);

    await expect(calls.track(Promise.reject(new Error('lost')), 5_000)).rejects.toThrow('lost');
    expect(calls.none).toBe(true);
  });
});
