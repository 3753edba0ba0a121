/** Public interface of the shard controller. See docs/design/controller.md. */

export { type Assessment, assessBalance } from './balance/assessment.js';
export * from './balance/balance-driver.js';
export type { Resource } from './balance/overload.js';
export { type DriverOptions, IGNORE_STALLS, LeaderScope } from './leader-scope.js';
export * from './membership/demand.js';
export { desiredSize } from './membership/growth.js';
export { type Capacity, Headroom } from './membership/headroom.js';
export type { CorruptReplica, UnfitReplica } from './membership/member-context.js';
export { MemberDriver } from './membership/member-driver.js';
export { moveLimits, NO_LIMITS } from './membership/move-limits.js';
export type { AutomationStatus } from './membership/obstacles.js';
export { lostReplicas, type RebuildStatus, rebuildView } from './membership/rebuild.js';
export * from './membership/stop-safety.js';
export * from './membership/surviving-majority.js';
export * from './membership/tolerance.js';
export { PlanDriver } from './migration/plan-driver.js';
export * from './model/access.js';
export * from './model/driver-settings.js';
export * from './model/feature-level.js';
export * from './model/layout-tag.js';
export * from './model/limits.js';
export { declareLost, isDeclaredLost, withReusedId } from './model/map-delta.js';
export * from './model/map-schema.js';
export * from './model/member-change.js';
export * from './model/plan.js';
export * from './model/restore.js';
export { EPOCHS_KEPT, PLANS_KEPT } from './model/retention.js';
export * from './model/settings.js';
export * from './model/shard-map.js';
export * from './model/shard-port.js';
export * from './model/slot-ranges.js';
export * from './model/slot-stats.js';
export * from './model/slots.js';
export * from './model/verification.js';
export * from './planner/draft-forecast.js';
export * from './planner/plan-draft.js';
export * from './planner/plan-forecast.js';
export * from './planner/receipt-audit.js';
export type { ReshardSpec } from './planner/reshard-spec.js';
export * from './planner/undo-planner.js';
export { decodeControllerCommand, encodeControllerCommand } from './state/command-codec.js';
export {
  type CheckedCommand,
  type ControllerCommand,
  controllerCommandSchema,
  requiredLevel,
} from './state/commands/registry.js';
export type { ControllerResult } from './state/commands/result.js';
export { ControllerStateMachine } from './state/controller-state-machine.js';
export * from './state/driver-ports.js';
export { startUpgradeDriver } from './upgrade/upgrade-driver.js';
