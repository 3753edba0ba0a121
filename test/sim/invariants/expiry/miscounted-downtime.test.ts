import { expect, it } from 'vitest';
import { MiscountedDowntime } from './miscounted-downtime.ts';

const DOWN = [null, null, null];
const CORRECT = [0, 0, 0];

it.each([
  ['two clocks that were behind', [[-2_000, -9_000, 0], DOWN, CORRECT], 2_000],
  ['one clock that was behind', [[0, -9_000, 0], DOWN, CORRECT], 0],
  ['clocks that were ahead', [[2_000, 9_000, 5_000], DOWN, CORRECT], 0],
  ['restarts beside a running node', [[-2_000, -9_000, 0], [null, null, 0], CORRECT], 0],
  ['jumps after the outage', [CORRECT, DOWN, CORRECT, [5_000, 5_000, 5_000]], 0],
])('measures %s', (_, steps, expectedMs) => {
  const downtime = new MiscountedDowntime();
  for (const [step, errorsMs] of steps.entries()) {
    const trueMs = 60_000 * step;
    const clockOf = (errorMs: number | null) => (errorMs === null ? null : { wallMs: () => trueMs + errorMs });
    downtime.observe(
      errorsMs.map((errorMs, i) => ({ id: `n${i}`, clock: clockOf(errorMs) })),
      trueMs,
    );
  }
  expect(downtime.ms).toBe(expectedMs);
});
