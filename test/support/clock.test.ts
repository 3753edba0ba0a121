import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { SimClock, SimScheduler } from './clock.ts';

describe('SimScheduler', () => {
  it('detects a loop that never advances time', { tags: 'slow' }, async () => {
    const scheduler = new SimScheduler();
    const again = (): void => {
      scheduler.after(0, again);
    };
    scheduler.at(5, again);
    await expect(scheduler.runUntil(100)).rejects.toThrow('simulated time does not advance');
    expect(scheduler.nowMs).toBe(5);
  });

  it('runs events in order of time, then of scheduling', async () => {
    await fc.assert(
      fc.property(fc.array(fc.tuple(fc.nat(20), fc.boolean())), async (plan) => {
        const scheduler = new SimScheduler();
        const ran: number[] = [];
        const timers = plan.map(([at], i) => scheduler.at(at, () => ran.push(i)));
        plan.forEach(([, cancel], i) => {
          if (cancel) timers[i]!.cancel();
        });
        await scheduler.runUntil(100);
        const want = plan
          .map(([at, cancel], i) => ({ at, cancel, i }))
          .filter((one) => !one.cancel)
          .sort((a, b) => a.at - b.at || a.i - b.i);
        expect(ran).toEqual(want.map((one) => one.i));
        expect(scheduler.nowMs).toBe(100);
      }),
      { seed: 20240917 },
    );
  });

  it('drains the promises of an event before running the next', async () => {
    const scheduler = new SimScheduler();
    const log: string[] = [];
    const work = async (name: string): Promise<void> => {
      for (let i = 0; i < 50; i++) {
        if (i % 10 === 0) await new Promise<void>((resolve) => process.nextTick(resolve));
        await null;
      }
      log.push(`${name} done`);
    };
    for (let i = 0; i < 100; i++) {
      scheduler.at(1, () => {
        log.push(`${i} starts`);
        void work(`${i}`);
      });
    }
    await scheduler.runUntil(1);
    expect(log).toEqual(Array.from({ length: 100 }, (_, i) => [`${i} starts`, `${i} done`]).flat());
  });

  it('stops exactly at a condition and can continue', async () => {
    const scheduler = new SimScheduler();
    let count = 0;
    for (let i = 1; i <= 100; i++) scheduler.at(i, () => count++);
    for (const target of [1, 2, 50]) {
      expect(await scheduler.runWhile(() => count < target)).toBe(true);
      expect([count, scheduler.nowMs]).toEqual([target, target]);
    }
    expect(await scheduler.runWhile(() => count < 1000, 70)).toBe(false);
    expect([count, scheduler.nowMs]).toEqual([70, 70]);
    expect(await scheduler.runWhile(() => count < 1000)).toBe(false);
    expect(count).toBe(100);
  });

  it('rejects with the error of an event and can continue', async () => {
    const scheduler = new SimScheduler();
    let later = false;
    scheduler.at(1, () => {
      throw new Error('broken invariant');
    });
    scheduler.at(2, () => {
      later = true;
    });
    await expect(scheduler.runUntil(5)).rejects.toThrow('broken invariant');
    expect(later).toBe(false);
    await scheduler.runUntil(5);
    expect(later).toBe(true);
  });
});

describe('SimClock', () => {
  it('queues the events of a paused process while time advances', async () => {
    const scheduler = new SimScheduler();
    const clock = new SimClock(scheduler);
    const ran: string[] = [];
    clock.after(10, () => ran.push('timer 10'));
    clock.after(20, () => ran.push('timer 20'));
    const cancelled = clock.after(15, () => ran.push('cancelled'));
    clock.pause();
    scheduler.at(12, () => clock.run(() => ran.push('delivery 12')));
    await scheduler.runUntil(100);
    expect(ran).toEqual([]);
    expect(clock.monotonicMs()).toBe(100);
    cancelled.cancel();
    clock.resume();
    clock.soon(() => ran.push('soon'));
    await scheduler.runUntil(100);
    expect(ran).toEqual(['timer 10', 'delivery 12', 'timer 20', 'soon']);
  });

  it('supports rate changes and wall clock jumps, and stays monotonic', async () => {
    const scheduler = new SimScheduler();
    const clock = new SimClock(scheduler, { wallMs: 1000, rate: 2 });
    let firedAtMs = 0;
    clock.after(100, () => {
      firedAtMs = scheduler.nowMs;
    });
    await scheduler.runUntil(60);
    expect([firedAtMs, clock.monotonicMs(), clock.wallMs()]).toEqual([50, 120, 1120]);
    clock.setRate(0.5);
    await scheduler.runUntil(80);
    expect([clock.monotonicMs(), clock.wallMs()]).toEqual([130, 1130]);
    clock.jumpWall(-500);
    expect([clock.monotonicMs(), clock.wallMs()]).toEqual([130, 630]);
  });

  it('runs nothing after it is stopped', async () => {
    const scheduler = new SimScheduler();
    const clock = new SimClock(scheduler);
    let ran = 0;
    clock.after(1, () => ran++);
    clock.soon(() => ran++);
    clock.stop();
    await scheduler.runUntil(10);
    expect(ran).toBe(0);
  });
});

describe('SimClock.interrupt', () => {
  /** Returns which of five actions a process completes at one instant: three in one event, two in the next. */
  async function reached(end: (scheduler: SimScheduler, clock: SimClock) => void): Promise<string> {
    const scheduler = new SimScheduler();
    const clock = new SimClock(scheduler);
    let done = '';
    const does = (what: string): void => {
      if (!clock.stopped) done += what;
    };
    const answer = async (): Promise<void> => {
      does('d');
      await null;
      does('e');
    };
    const hear = async (): Promise<void> => {
      does('a');
      await null;
      does('b');
      await null;
      does('c');
      clock.soon(() => void answer());
    };
    clock.after(5, () => void hear());
    end(scheduler, clock);
    await scheduler.runFor(100);
    return done;
  }

  it('kills the process at points that a timed crash cannot reach', async () => {
    const crashes = new Set<string>();
    for (let atMs = 0.25; atMs <= 10; atMs += 0.5)
      crashes.add(await reached((scheduler, clock) => void scheduler.at(atMs, () => clock.stop())));
    expect(crashes).toEqual(new Set(['', 'abcde']));
    const interruptions: string[] = [];
    for (const after of [0, 1])
      for (const continuations of [null, 0, 1, 2])
        interruptions.push(
          await reached((_, clock) => clock.interrupt({ after, continuations, die: () => clock.stop() })),
        );
    expect(interruptions).toEqual(['', 'a', 'ab', 'abc', 'abc', 'abcd', 'abcde', 'abcde']);
  });

  it('can be cancelled', async () => {
    const spared = await reached((_, clock) => {
      clock.interrupt({ after: 0, continuations: 0, die: () => clock.stop() });
      clock.interrupt(null);
    });
    expect(spared).toBe('abcde');
  });
});
