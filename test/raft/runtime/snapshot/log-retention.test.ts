/** Tests how much log is retained for followers that receive a snapshot. */
import { describe, expect, it } from 'vitest';
import { index, type Progress } from '../../../../src/raft/core/index.js';
import { CatchUpTracker } from '../../../../src/raft/runtime/snapshot/catch-up-tracker.js';
import { LogReserve } from '../../../../src/raft/runtime/snapshot/log-reserve.js';

const follower = (id: number, match: number): Progress => ({
  id,
  match: index(match),
  next: index(match + 1),
  state: 'replicate',
  recentActive: true,
  inflightMessages: 0,
  inflightBytes: 0,
  learner: false,
});

describe('CatchUpTracker', () => {
  it('retains the entries after the snapshot, then those of the last round', () => {
    const catchUps = new CatchUpTracker();
    catchUps.begin(2, index(100));
    const floor = (match: number, written: number): number =>
      catchUps.floor([follower(2, match)], index(1), index(written), false);
    expect([floor(0, 150), floor(100, 200), floor(199, 250), floor(200, 300)]).toEqual([100, 100, 100, 200]);
  });

  it('keeps tracking a caught-up follower without holding the floor', () => {
    const catchUps = new CatchUpTracker();
    catchUps.begin(2, index(100));
    catchUps.begin(3, index(120));
    const floor = (two: number, three: number, written: number): number =>
      catchUps.floor([follower(2, two), follower(3, three)], index(1), index(written), false);
    expect(floor(200, 110, 200)).toBe(120);
    catchUps.dropUpTo(index(120));
    expect(floor(200, 110, 200)).toBe(200);
    expect(floor(210, 110, 300)).toBe(200);
  });
});

describe('LogReserve', () => {
  it('shares one budget between holders', () => {
    const reserve = new LogReserve(100);
    const [a, b] = [{}, {}];
    expect([reserve.take(a, 60), reserve.take(b, 50), reserve.take(b, 40)]).toEqual([true, false, true]);
    expect([reserve.take(a, 61), reserve.take(a, 10), reserve.take(b, 90)]).toEqual([false, true, true]);
    reserve.release(b);
    reserve.release(b);
    expect([reserve.take(a, 101), reserve.take(a, 100)]).toEqual([false, true]);
  });
});
