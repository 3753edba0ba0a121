/**
 * Fills in the fields that older versions did not store. Defaults come after the spread, so that a complete row keeps
 * its property order, on which the state digest depends.
 */

import { WEIGHT_DEFAULT } from './limits.js';
import type { PlanMove, PlanState } from './plan.js';
import { controllerMembers, type GroupMembers, type ShardEntry, type ShardMap } from './shard-map.js';

type LegacyMembers = Pick<GroupMembers, 'members'> & Partial<GroupMembers>;

type LegacyMap = Omit<ShardMap, 'controller' | 'draining' | 'gone' | 'shards'> &
  Partial<Pick<ShardMap, 'draining' | 'gone'>> & {
    readonly controller?: LegacyMembers;
    readonly shards: readonly (Pick<ShardEntry, 'id' | 'slots'> &
      Partial<Pick<ShardEntry, 'weight'>> &
      LegacyMembers)[];
  };

export function withMapDefaults(map: LegacyMap): ShardMap {
  const initialMembers = controllerMembers(map.nodes.map((node) => node.id));
  return {
    ...map,
    shards: map.shards.map((shard) => ({
      ...withMemberDefaults(shard),
      weight: shard.weight ?? WEIGHT_DEFAULT,
    })),
    controller: withMemberDefaults(map.controller ?? { members: initialMembers }),
    draining: map.draining ?? [],
    gone: map.gone ?? [],
  };
}

const withMemberDefaults = <T extends LegacyMembers>(group: T): T & GroupMembers => ({
  ...group,
  joining: group.joining ?? [],
  replicas: group.replicas ?? group.members.length,
  hasInitialMembers: group.hasInitialMembers ?? true,
  pinned: group.pinned ?? false,
  avoids: group.avoids ?? [],
});

type Optional<T, K extends keyof T> = Omit<T, K> & Partial<Pick<T, K>>;
export type LegacyPlan = Optional<PlanState, 'by' | 'excludedShards' | 'excludedNodes' | 'balance'>;
export type LegacyMove = Optional<PlanMove, 'forward' | 'undone'>;

export const withPlanDefaults = (plan: LegacyPlan): PlanState => ({
  ...plan,
  by: plan.by ?? 'slots',
  excludedShards: plan.excludedShards ?? [],
  excludedNodes: plan.excludedNodes ?? [],
  balance: plan.balance ?? [],
});

export const withMoveDefaults = (move: LegacyMove): PlanMove => ({
  ...move,
  forward: move.forward ?? [],
  undone: move.undone ?? [],
});
