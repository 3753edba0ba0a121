/** Throttles for tests of the components that do background work. */
import { Throttle } from '../../src/kv/cluster/throttle/throttle.ts';
import type { Clock } from '../../src/raft/index.ts';

/** A controller with a constant rate. It has no target, and so grants no fair share. */
export const fixedController = (rate: number, minRate = rate) => ({
  rate,
  minRate,
  isProbing: false,
  utilization: 0,
  targetMs: null as number | null,
  targetFor: (planLatencyMs: number | undefined) => planLatencyMs ?? 50,
  recordWork: () => undefined,
});

/** A throttle that allows a constant cost per second. */
export function fixedThrottle(clock: Clock, rate: number): Throttle {
  // Urgent work would exceed the rate.
  return new Throttle({
    clock,
    controller: fixedController(rate),
    isCuttingOver: () => false,
    priorityOf: () => 'normal',
  });
}

/** The throttle of a cluster without clients. */
export const idleThrottle = (clock: Clock): Throttle => fixedThrottle(clock, Number.POSITIVE_INFINITY);
