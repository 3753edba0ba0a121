/** Invariants that judge what nodes say of time by the true one: each must hear what is wrong, and no more. */
import { describe, expect, it } from 'vitest';
import { StampsKeepTime } from './expiry/timestamps-advance.js';
import { TrueAbsences } from './membership/downtime-bound.js';

describe('F64: stamps, of which the first is 1000', () => {
  it.each([
    [6_000, 0, true],
    [5_000, 0, false],
    [1_000, 10_000, true],
    [999, 10_000, false],
  ])('may be %i ten seconds later, of which machines have slept %i ms: %s', (stampMs, sleepMs, may) => {
    const failed: string[] = [];
    const world = { trueMs: 0, sleptMs: 0 };
    const stamps = new StampsKeepTime({
      trueMs: () => world.trueMs,
      sleptMs: () => world.sleptMs,
      earlyMs: () => 0,
      failed: (what) => failed.push(what),
    });
    stamps.given(world, 1_000);
    Object.assign(world, { trueMs: 10_000, sleptMs: sleepMs });
    stamps.given(world, stampMs);
    expect(failed.length === 0).toBe(may);
  });
});

describe('a node that was there five seconds ago', () => {
  it.each([
    [5_000, true],
    [9_000, false],
  ])('may be called down for %i ms: %s', (downMs, may) => {
    const failed: string[] = [];
    let nowMs = 60_000;
    const observer = { downForMs: () => (nowMs === 60_000 ? null : downMs) };
    const absences = new TrueAbsences(
      () => nowMs,
      (what) => failed.push(what),
    );
    absences.greets(observer, 'n2');
    nowMs += 5_000;
    absences.greets(observer, 'n2');
    expect(failed.length === 0).toBe(may);
  });
});
