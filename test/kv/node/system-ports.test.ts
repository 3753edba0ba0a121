import { getHeapSpaceStatistics, setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { createNodeClock, systemClock } from '../../../src/kv/node/system-ports.ts';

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

describe("a node's clock", () => {
  it('cancels all timers when it is closed, in whatever order others have ended', () => {
    vi.useFakeTimers();
    onTestFinished(() => void vi.useRealTimers());
    const clock = createNodeClock();
    const fired: number[] = [];
    const timers = [50, 10, 50, 50, 20, 50].map((delayMs, i) => clock.after(delayMs, () => fired.push(i)));
    vi.advanceTimersByTime(20);
    for (const i of [0, 1, 0, 3]) timers[i]!.cancel();
    expect([fired, vi.getTimerCount()]).toEqual([[1, 4], 2]);
    clock.close();
    clock.after(10, () => fired.push(6));
    timers[2]!.cancel();
    expect(vi.getTimerCount()).toBe(0);
  });

  it('lets what cancelled timers refer to die in the young generation', () => {
    setFlagsFromString('--expose-gc');
    const collect: (options?: { type: 'minor' }) => void = runInNewContext('gc');
    const oldBytes = (): number =>
      getHeapSpaceStatistics().find(({ space_name }) => space_name === 'old_space')!.space_used_size;
    const clock = createNodeClock();
    collect();
    const beforeBytes = oldBytes();
    // 16 MiB in all.
    for (let round = 0; round < 16; round++) {
      const pages = Array.from({ length: 16 }, () => new Array<number>(8_192).fill(round + 0.5));
      for (const timer of pages.map((page) => clock.after(1_000, () => page))) timer.cancel();
      pages.length = 0;
      collect({ type: 'minor' });
    }
    expect(oldBytes() - beforeBytes).toBeLessThan(4 * 1024 * 1024);
  });
});
