/** Public interface of the shard controller. See docs/design/controller.md. */

export { type Assessment, assessBalance } from './balance/assessment.ts';
export * from './balance/balance-driver.ts';
export type { Resource } from './balance/overload.ts';
export { type DriverOptions, IGNORE_STALLS, LeaderScope } from './leader-scope.ts';
export * from './membership/demand.ts';
export { desiredSize } from './membership/growth.ts';
export { type Capacity, Headroom } from './membership/headroom.ts';
export type { CorruptReplica, UnfitReplica } from './membership/member-context.ts';
export { MemberDriver } from './membership/member-driver.ts';
export { moveLimits, NO_LIMITS } from './membership/move-limits.ts';
export type { AutomationStatus } from './membership/obstacles.ts';
export { lostReplicas, type RebuildStatus, rebuildView } from './membership/rebuild.ts';
export * from './membership/stop-safety.ts';
export * from './membership/surviving-majority.ts';
export * from './membership/tolerance.ts';
export * from './membership/worker-count.ts';
export { PlanDriver } from './migration/plan-driver.ts';
export * from './model/access.ts';
export * from './model/driver-settings.ts';
export * from './model/feature-level.ts';
export * from './model/layout-tag.ts';
export * from './model/limits.ts';
export { declareLost, isDeclaredLost, withReusedId } from './model/map-delta.ts';
export * from './model/map-schema.ts';
export * from './model/member-change.ts';
export * from './model/plan.ts';
export * from './model/quotas.ts';
export * from './model/read-only.ts';
export * from './model/restore.ts';
export { EPOCHS_KEPT, PLANS_KEPT } from './model/retention.ts';
export * from './model/settings.ts';
export * from './model/shard-map.ts';
export * from './model/shard-port.ts';
export * from './model/slot-ranges.ts';
export * from './model/slot-stats.ts';
export * from './model/slots.ts';
export * from './model/verification.ts';
export * from './planner/draft-forecast.ts';
export { replicaCounts } from './planner/placement.ts';
export * from './planner/plan-draft.ts';
export * from './planner/plan-forecast.ts';
export * from './planner/receipt-audit.ts';
export type { ReshardSpec } from './planner/reshard-spec.ts';
export * from './planner/undo-planner.ts';
export { decodeControllerCommand, encodeControllerCommand } from './state/command-codec.ts';
export {
  type CheckedCommand,
  type ControllerCommand,
  controllerCommandSchema,
  requiredLevel,
} from './state/commands/registry.ts';
export type { ControllerResult } from './state/commands/result.ts';
export { ControllerStateMachine } from './state/controller-state-machine.ts';
export * from './state/driver-ports.ts';
export { startUpgradeDriver } from './upgrade/upgrade-driver.ts';
