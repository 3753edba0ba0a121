import { describe, expect, it } from 'vitest';
import { ScanRateLimiter } from '../../../src/kv/verify/scan-rate-limiter.js';
import { SimClock, SimScheduler } from '../../support/clock.js';

const PAGE = 100_000;

/** The duration of a scan whose pages take `pageMs` to read. */
async function tookMs(bytesPerS: number, pages: number, pageMs: (page: number) => number): Promise<number> {
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  const limiter = new ScanRateLimiter(clock, bytesPerS);
  let done = false;
  const run = async (): Promise<void> => {
    for (let page = 0; page < pages; page++) {
      await new Promise<void>((resolve) => clock.after(pageMs(page), resolve));
      await limiter.afterPage(PAGE);
    }
    done = true;
  };
  void run();
  await scheduler.runWhile(() => !done);
  return scheduler.nowMs;
}

describe('ScanRateLimiter', () => {
  it('enforces the byte rate', async () => {
    expect(await tookMs(1_000_000, 50, () => 1)).toBeCloseTo(5_000, -2);
  });

  it('uses at most half of the time', async () => {
    expect(await tookMs(1_000_000_000, 50, () => 10)).toBeCloseTo(1_000, -1);
  });

  it('does not burst after a slow page', async () => {
    const slow = await tookMs(1_000_000, 50, (page) => (page === 10 ? 10_000 : 1));
    expect(slow).toBeGreaterThan(10_000 + 4_500);
  });
});
