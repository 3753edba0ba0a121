/** Detection of stuck and lagging learners. */

import { describe, expect, it } from 'vitest';
import { LearnerMonitor } from '../../../src/shardctrl/membership/learner-monitor.ts';

const TIMEOUT_MS = 10_000;

/** Records one progress report per second. */
function tracked(
  seconds: number,
  report: (second: number) => { match?: number; behind?: number; frames?: number },
  termAt: (second: number) => number = () => 1,
): LearnerMonitor {
  const monitor = new LearnerMonitor();
  for (let second = 0; second <= seconds; second++) {
    const progress = { id: 9, match: 0, behind: 100, frames: 0, ...report(second) };
    monitor.record(progress, termAt(second), second * 1_000);
  }
  return monitor;
}

describe('LearnerMonitor', () => {
  it('accepts slow but steady progress', () => {
    for (const report of [(s: number) => ({ frames: s }), (s: number) => ({ match: s, behind: 1_000 - s })]) {
      const monitor = tracked(600, report);
      expect([monitor.isStuck(TIMEOUT_MS), monitor.isLagging(TIMEOUT_MS)]).toEqual([false, false]);
    }
  });

  it('is stuck without progress or after many snapshot restarts', () => {
    expect(tracked(9, () => ({})).isStuck(TIMEOUT_MS)).toBe(false);
    expect(tracked(10, () => ({})).isStuck(TIMEOUT_MS)).toBe(true);
    expect(tracked(20, (s) => ({ frames: s % 3 })).isStuck(TIMEOUT_MS)).toBe(true);
    expect(tracked(40, (s) => ({ frames: s % 15 })).isStuck(TIMEOUT_MS)).toBe(false);
  });

  it('is lagging if the gap never shrinks', () => {
    const monitor = tracked(60, (s) => ({ match: s, behind: 100 }));
    expect([monitor.isStuck(TIMEOUT_MS), monitor.isLagging(TIMEOUT_MS)]).toEqual([false, true]);
  });

  it('is neither stuck nor lagging once caught up', () => {
    const monitor = tracked(60, () => ({ match: 100, behind: 0 }));
    expect([monitor.isStuck(TIMEOUT_MS), monitor.isLagging(TIMEOUT_MS)]).toEqual([false, false]);
  });

  it('resets on a new term and ignores gaps between reports', () => {
    expect(
      tracked(
        60,
        () => ({}),
        (s) => Math.floor(s / 9),
      ).isStuck(TIMEOUT_MS),
    ).toBe(false);
    const monitor = new LearnerMonitor();
    const report = { id: 9, match: 0, behind: 100, frames: 0 };
    monitor.record(report, 1, 0);
    monitor.record(report, 1, 600_000);
    expect(monitor.isStuck(TIMEOUT_MS)).toBe(false);
  });
});
