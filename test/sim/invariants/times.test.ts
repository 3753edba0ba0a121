/** Invariants that judge what nodes say of time by the true one: each must hear what is wrong, and no more. */
import { describe, expect, it } from 'vitest';
import { StampsKeepTime } from './stamps-keep-time.js';
import { TrueAbsences } from './true-absences.js';

describe('F64: stamps, of which the first is 1000', () => {
  it.each([
    [6_000, 0, true],
    [5_000, 0, false],
    [1_000, 10_000, true],
    [999, 10_000, false],
  ])('may be %i ten seconds later, of which machines have slept %i ms: %s', (stamp_ms, sleep_ms, may) => {
    const failed: string[] = [];
    const world = { true_ms: 0, slept_ms: 0 };
    const stamps = new StampsKeepTime({
      true_ms: () => world.true_ms,
      slept_ms: () => world.slept_ms,
      early_ms: () => 0,
      failed: (what) => failed.push(what),
    });
    stamps.given(world, 1_000);
    Object.assign(world, { true_ms: 10_000, slept_ms: sleep_ms });
    stamps.given(world, stamp_ms);
    expect(failed.length === 0).toBe(may);
  });
});

describe('a node that was there five seconds ago', () => {
  it.each([
    [5_000, true],
    [9_000, false],
  ])('may be called down for %i ms: %s', (down_ms, may) => {
    const failed: string[] = [];
    let now_ms = 60_000;
    const observer = { downFor_ms: () => (now_ms === 60_000 ? null : down_ms) };
    const absences = new TrueAbsences(
      () => now_ms,
      (what) => failed.push(what),
    );
    absences.greets(observer, 'n2');
    now_ms += 5_000;
    absences.greets(observer, 'n2');
    expect(failed.length === 0).toBe(may);
  });
});
