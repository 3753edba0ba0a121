/** Throttles for tests of the components that do background work. */
import { Throttle } from '../../src/kv/cluster/throttle/throttle.js';
import type { Clock } from '../../src/raft/index.js';

/** A throttle that allows a constant cost per second. */
export function fixedThrottle(clock: Clock, rate: number): Throttle {
  const rates = { rate, expectedRate: rate, guaranteedRate: rate, minRate: rate };
  const controller = { ...rates, isProbing: false, recordWork: () => undefined };
  // Urgent work would exceed the rate.
  return new Throttle({ clock, controller, isCuttingOver: () => false, priorityOf: () => 'normal' });
}

/** The throttle of a cluster without clients. */
export const idleThrottle = (clock: Clock): Throttle => fixedThrottle(clock, Number.POSITIVE_INFINITY);
