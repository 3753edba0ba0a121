/** Ways in which the controller leader can fail during a driver's call. */

import type { SimScheduler } from '../../support/clock.ts';
import type { Fault } from './plan-world.ts';

interface World {
  readonly scheduler: SimScheduler;
  crash(): void;
  cutOff(): void;
}

export const LEADER_FAILURES: Readonly<Record<string, (world: World) => Fault>> = {
  'crashes before the call arrives': (world) => {
    world.crash();
    return { request: 'lost' };
  },
  'crashes after the call arrives': (world) => {
    world.scheduler.after(4, () => world.crash());
    return { response: 'lost' };
  },
  'crashes and the call arrives just after failover': (world) => {
    world.crash();
    return { request: 'lost', duplicateAfterMs: 260 };
  },
  'crashes and the call arrives much later': (world) => {
    world.crash();
    return { request: 'lost', duplicateAfterMs: 5_000 };
  },
  'is isolated and keeps running': (world) => {
    world.cutOff();
    return {};
  },
};
