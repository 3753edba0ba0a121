import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { systemClock } from '../../../src/kv/node/system-ports.js';

const SIXTY_DAYS_MS = 60 * 24 * 3_600_000;

describe('a timer longer than 2^31 ms', () => {
  beforeEach(() => void vi.useFakeTimers());
  afterEach(() => void vi.useRealTimers());

  it('fires on time', () => {
    const run = vi.fn();
    systemClock.after(SIXTY_DAYS_MS, run);
    vi.advanceTimersByTime(SIXTY_DAYS_MS - 1);
    expect(run).not.toHaveBeenCalled();
    vi.advanceTimersByTime(1);
    expect(run).toHaveBeenCalledOnce();
  });

  it('can be cancelled until it fires', () => {
    const run = vi.fn();
    const timer = systemClock.after(SIXTY_DAYS_MS, run);
    vi.advanceTimersByTime(SIXTY_DAYS_MS - 1);
    timer.cancel();
    vi.runAllTimers();
    expect(run).not.toHaveBeenCalled();
  });
});
