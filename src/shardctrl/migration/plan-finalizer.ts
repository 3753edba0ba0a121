/**
 * Finalizes a plan once its batches are done: retires empty shards and marks the plan finished. A failed or cancelled
 * plan retires none. Disk space is reclaimed afterwards, by each node (see docs/design/cleanup.md).
 */

import type { LeaderScope } from '../leader-scope.ts';
import { MAX_WARNINGS, type PlanState, type Tombstone } from '../model/plan.ts';
import { shardName } from '../model/shard-map.ts';
import type { LeftoverReplicas } from '../model/shard-port.ts';

/** Resolves when the plan has finished, or after a backoff if the controller rejected a step. */
export async function finalizePlan(scope: LeaderScope, plan: PlanState): Promise<void> {
  if (!(await retire(scope, plan))) return scope.sleep(scope.settings.backoffMaxMs);
  const warnings = await waitForRemoval(scope, plan);
  const result = await scope.propose({ kind: 'plan_finished', plan: plan.id, warnings });
  if (result.kind !== 'ok') await scope.sleep(scope.settings.backoffMaxMs);
}

/** Returns false if a shard could not be retired. */
async function retire(scope: LeaderScope, plan: PlanState): Promise<boolean> {
  for (const shard of plan.retiring) {
    if (scope.isPlanEnding(plan.id)) break;
    const result = await scope.propose({ kind: 'shard_retired', shard });
    if (result.kind !== 'ok') {
      scope.event('error', `${shardName(shard)} could not be retired`, { plan: plan.id, result });
      return false;
    }
  }
  return true;
}

/**
 * Waits until the replicas of retired shards are deleted, except those kept for their change history. Returns warnings
 * for those that time out.
 */
async function waitForRemoval(scope: LeaderScope, plan: PlanState): Promise<readonly string[]> {
  const { removalTimeoutMs, unreachableRemovalTimeoutMs, purgePollMinMs } = scope.settings;
  const startedMs = scope.clock.monotonicMs();
  let remaining = retiredOf(scope, plan);
  for (;;) {
    remaining = await withLeftovers(scope, remaining);
    if (remaining.length === 0 || scope.isPlanEnding(plan.id)) return [];
    const waitedMs = scope.clock.monotonicMs() - startedMs;
    const timeoutMs = remaining.some(({ hosting }) => hosting.length > 0)
      ? removalTimeoutMs
      : unreachableRemovalTimeoutMs;
    if (waitedMs >= timeoutMs) return warningsOf(remaining, waitedMs);
    await scope.sleep(purgePollMinMs * 4);
  }
}

interface RetiredShard extends Tombstone, LeftoverReplicas {}

function retiredOf(scope: LeaderScope, plan: PlanState): readonly RetiredShard[] {
  return plan.retiring.flatMap((shard) => {
    const tombstone = scope.controller.state().tombstones().get(shard);
    return tombstone === undefined || tombstone.historyEnd !== undefined
      ? []
      : [{ ...tombstone, hosting: [], silent: [] }];
  });
}

async function withLeftovers(scope: LeaderScope, shards: readonly RetiredShard[]): Promise<readonly RetiredShard[]> {
  const { callTimeoutMs } = scope.settings;
  const polled = await Promise.all(
    shards.map(async (retired): Promise<RetiredShard> => {
      const leftovers = await scope.shards.leftoverReplicas(retired.shard, retired.members, callTimeoutMs);
      return { ...retired, ...leftovers };
    }),
  );
  scope.throwIfEnded();
  return polled.filter(({ hosting, silent }) => hosting.length + silent.length > 0);
}

/** Truncated to `MAX_WARNINGS`, since a plan may retire a thousand shards. */
function warningsOf(remaining: readonly RetiredShard[], waitedMs: number): readonly string[] {
  const warnings = remaining.map((shard) => warningOf(shard, waitedMs));
  if (warnings.length <= MAX_WARNINGS) return warnings;
  const kept = warnings.slice(0, MAX_WARNINGS - 1);
  return [...kept, `likewise for ${warnings.length - kept.length} more shards`];
}

function warningOf({ shard, hosting, silent }: RetiredShard, waitedMs: number): string {
  const nodes = [...hosting, ...silent].join(', ');
  const waited = `${Math.round(waitedMs / 1000)} s`;
  return (
    `${nodes} did not confirm deleting the data of ${shardName(shard)} within ${waited}; unreachable ` +
    'nodes delete it when they return'
  );
}
