/** The results of applying a controller command. They are sent between nodes as they are. */

import type { ImportOutcome } from '../../model/access.ts';
import type { PlanId } from '../../model/plan.ts';
import type { Restore } from '../../model/restore.ts';
import type { BalanceSettings } from '../../model/settings.ts';

export type ControllerResult =
  | { readonly kind: 'initialised'; readonly epoch: number }
  | { readonly kind: 'already_initialised'; readonly clusterId: string }
  | { readonly kind: 'not_initialised' }
  | { readonly kind: 'registered'; readonly epoch: number; readonly changed: boolean }
  /** The node's identity conflicts with a registered or removed node. */
  | { readonly kind: 'rejected'; readonly reason: string }
  /** `done` is true if there was nothing to change. */
  | { readonly kind: 'plan_started'; readonly plan: PlanId; readonly done: boolean }
  /** The request conflicts with the state of `plan`, usually because that plan is still running. */
  | { readonly kind: 'conflict'; readonly plan: PlanId; readonly detail: string }
  /** The layout is no longer the one that the operator has previewed. */
  | { readonly kind: 'layout_changed'; readonly detail: string }
  | { readonly kind: 'plan_impossible'; readonly missing: string }
  | { readonly kind: 'unknown_plan'; readonly plan: PlanId }
  | { readonly kind: 'balance_settings'; readonly settings: BalanceSettings }
  | { readonly kind: 'restore'; readonly restore: Restore }
  | { readonly kind: 'change_started'; readonly change: number; readonly epoch: number }
  /** The group already has a membership change in flight. */
  | { readonly kind: 'change_conflict'; readonly detail: string }
  | { readonly kind: 'unknown_group'; readonly group: number }
  | { readonly kind: 'unknown_node'; readonly node: string }
  | { readonly kind: 'unknown_role'; readonly role: string }
  | { readonly kind: 'unknown_token' }
  /** In the order of the command. */
  | { readonly kind: 'imported'; readonly roles: readonly ImportOutcome[]; readonly tokens: readonly ImportOutcome[] }
  | { readonly kind: 'batch_started'; readonly move: number }
  | { readonly kind: 'published'; readonly epoch: number }
  | { readonly kind: 'ok' }
  /** The command was stale or premature and had no effect. */
  | { readonly kind: 'nothing'; readonly detail: string }
  /** The command needs a higher feature level than the cluster has. */
  | { readonly kind: 'upgrade_required' }
  | { readonly kind: 'upgrade_blocked'; readonly detail: string }
  /** The command has an unknown version, kind or shape, and was not logged. */
  | { readonly kind: 'malformed'; readonly detail: string };
