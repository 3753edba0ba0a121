/** Commands on the balance of shards: a plan that moves what overloaded shards should not carry, and when there is to be one. */
import type { NodeId } from '../../raft/index.js';
import { AUTO_BALANCE_COOLDOWN_MS } from '../model/balance-settings.js';
import { type ShardMap, shardName } from '../model/shard-map.js';
import { includesSlots, NO_SLOTS, subtractSlots } from '../model/slot-ranges.js';
import type { SlotStatsSnapshot } from '../model/slot-stats.js';
import { type DraftResult, draftOfMoves } from '../planner/plan-draft.js';
import type { SlotMove } from '../planner/planner.js';
import type { CommandOf, ControllerResult } from './commands.js';
import type { ControllerState } from './controller-state.js';
import { startPlan } from './plan-commands.js';

export function applyBalance(state: ControllerState, command: CommandOf<'balance'>, stampMs: number): ControllerResult {
  const { moves, auto, cause, downNodes } = command;
  const blocked = auto ? checkAutoBalance(state, stampMs) : null;
  if (blocked !== null) return { kind: 'nothing', detail: blocked };
  const result = startPlan(state, 'balance', (map) => draftBalance(map, moves, downNodes), command, stampMs);
  const plan = result.kind === 'plan_started' ? state.plan(result.plan) : null;
  if (plan !== null) state.putPlan({ ...plan, cause });
  return result;
}

/** Rechecks the conditions for automatic balancing, which may have changed since the proposal. */
function checkAutoBalance(state: ControllerState, stampMs: number): string | null {
  if (!state.settings.balance.auto) return 'automatic balancing is disabled';
  if (state.changes.size > 0) return 'a membership change is in progress';
  if ((state.map?.draining.length ?? 0) > 0) return 'a node is being drained';
  const lastMs = state.lastPlanMs('balance');
  const tooSoon = lastMs !== null && stampMs < lastMs + AUTO_BALANCE_COOLDOWN_MS;
  return tooSoon ? `the last balance plan started less than ${AUTO_BALANCE_COOLDOWN_MS / 60_000} minutes ago` : null;
}

/** Drafts the moves chosen by the balancer, checking only that they still match the map. */
export function draftBalance(
  map: ShardMap,
  moves: readonly SlotMove[],
  down: readonly NodeId[],
  stats: SlotStatsSnapshot | null = null,
): DraftResult {
  const left = new Map(map.shards.map(({ id, slots }) => [id, slots]));
  for (const { from, to, slots } of moves) {
    const owned = left.get(from) ?? NO_SLOTS;
    if (!left.has(to)) return { ok: false, missing: `shard ${shardName(to)} no longer exists; retry` };
    if (from === to || slots.length === 0 || !includesSlots(owned, slots)) {
      return { ok: false, missing: `${shardName(from)} no longer owns these slots; retry` };
    }
    left.set(from, subtractSlots(owned, slots));
  }
  return { ok: true, draft: draftOfMoves(map, moves, down, stats) };
}

export function applyBalanceSettings(state: ControllerState, command: CommandOf<'balance_settings'>): ControllerResult {
  const before = state.settings.balance;
  const balance = {
    auto: command.auto ?? before.auto,
    limit_percent: command.limit_percent ?? before.limit_percent,
    hold_s: command.hold_s ?? before.hold_s,
  };
  state.putSettings({ ...state.settings, balance });
  return { kind: 'balance_settings', settings: balance };
}
