import { describe, expect, it } from 'vitest';
import { StampsKeepTime } from './expiry/timestamps-advance.js';
import { TrueAbsences } from './membership/downtime-bound.js';

describe('TimestampsAdvance', () => {
  it.each([
    [6_000, 0, true],
    [5_000, 0, false],
    [1_000, 10_000, true],
    [999, 10_000, false],
  ])('going from 1000 to %i in 10 s, with %i ms suspended, is valid: %s', (stampMs, sleepMs, may) => {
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

describe('DowntimeBound', () => {
  it.each([
    [5_000, true],
    [9_000, false],
  ])('reporting %i ms of downtime for a peer seen 5 s ago is valid: %s', (downMs, may) => {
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
