/** The console's polling: one request at a time, and no refresh lost. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { Poller } from '../../../src/kv/console/lib/poller.ts';

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

const slowRequest = () => vi.fn((_: AbortSignal) => new Promise<void>((done) => setTimeout(done, 1_000)));

it('follows a request with exactly one more if it is refreshed meanwhile', async () => {
  const request = slowRequest();
  const poller = new Poller(request, null);
  poller.refresh();
  poller.refresh();
  await vi.advanceTimersByTimeAsync(999);
  expect(request).toHaveBeenCalledTimes(1);
  await vi.runAllTimersAsync();
  expect(request).toHaveBeenCalledTimes(2);
});

it('repeats until it is stopped, and then aborts the request in flight', async () => {
  const request = slowRequest();
  const poller = new Poller(request, 500);
  await vi.advanceTimersByTimeAsync(3_100);
  poller.stop();
  await vi.runAllTimersAsync();
  expect(request).toHaveBeenCalledTimes(3);
  expect(request.mock.lastCall?.[0].aborted).toBe(true);
});
