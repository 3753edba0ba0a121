/** Short timeouts and common steps for tests of the member driver. */

import type { DriverSettings } from '../../../src/shardctrl/index.ts';
import type { MemberWorld } from './member-world.ts';

export const SETTINGS: Partial<DriverSettings> = {
  repairIntervalMs: 200,
  memberPollMs: 100,
  callTimeoutMs: 400,
  learnerTimeoutMs: 1_000,
  groupCheckIntervalMs: 1_000,
  backoffMaxMs: 400,
  placementBackoffMs: 5_000,
  catchUpTimeoutMs: 4_000,
};

export const REBUILD_AFTER_MS = 1_000;

export const replace = (group: number, out: string, into: string) =>
  ({ kind: 'change_members', group, add: [into], remove: [out], cause: 'manual' }) as const;

export const isInAnyGroup = (world: MemberWorld, node: string): boolean =>
  [...world.groups.keys()].some((group) => world.nodesOf(group).includes(node));

export const hasLeft = (world: MemberWorld, node: string): boolean => world.controller.map.gone.includes(node);

/** Enables rebuilding and takes the node down. */
export function lose(world: MemberWorld, node: string): void {
  world.apply({ kind: 'change_settings', rebuildAfterMs: REBUILD_AFTER_MS });
  world.goDown(node);
}

export async function untilSettled(world: MemberWorld): Promise<void> {
  // Require a quiet second, so that no automatic change is still due.
  for (let quietMs = 0; quietMs < 1_000; quietMs += 100) {
    await world.scheduler.runFor(100);
    if (world.isSettled()) continue;
    await world.until(() => world.isSettled(), 'groups do not settle');
    quietMs = 0;
  }
}
