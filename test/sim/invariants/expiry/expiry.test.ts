/** Shows each expiry invariant a violation, to prove that it can fail. */
import { describe, expect, it } from 'vitest';
import { KvStateMachine } from '../../../../src/kv/storage/store/index.js';
import { check, view } from '../stubs.js';
import { ClusterTimeBound } from './cluster-time-bound.js';
import { TimestampsAdvance } from './timestamps-advance.js';

describe('ClusterTimeBound', () => {
  const machine = new KvStateMachine();
  const checkClocks = (clocksMs: readonly number[], clockMs: number): string | null => {
    Object.defineProperty(machine, 'clockMs', { value: clockMs, configurable: true });
    const invariant = new ClusterTimeBound({ trueMs: () => 10_000, clocksMs: () => clocksMs, driftMs: () => 0 });
    return check(invariant, view({ machine }));
  };

  it('accepts a shard that follows the median clock', () => {
    expect(checkClocks([10_000, 30_000, 9_000], 10_700)).toBeNull();
    expect(checkClocks([10_000, 30_000, 15_000], 15_700)).toBeNull();
  });

  it('detects a shard that follows a single fast clock', () => {
    expect(checkClocks([10_000, 30_000, 9_000], 29_000)).toMatch(/s1 on n1 is 19000 ms ahead/);
  });
});

describe('TimestampsAdvance', () => {
  it.each([
    [6_000, 0, true],
    [5_000, 0, false],
    [1_000, 10_000, true],
    [999, 10_000, false],
  ])('going from 1000 to %i in 10 s, with %i ms suspended, is valid: %s', (timestampMs, sleepMs, valid) => {
    const failed: string[] = [];
    const time = { trueMs: 0, sleptMs: 0 };
    const stamps = new TimestampsAdvance({
      trueMs: () => time.trueMs,
      sleptMs: () => time.sleptMs,
      earlyMs: () => 0,
      failed: (what) => failed.push(what),
    });
    stamps.given(time, 1_000);
    Object.assign(time, { trueMs: 10_000, sleptMs: sleepMs });
    stamps.given(time, timestampMs);
    expect(failed.length === 0).toBe(valid);
  });
});
