/**
 * Delays an import until the destination has deleted the rows left from the slots' last stay there. This is not needed
 * for safety: a replica that still has them deletes them before it applies the first page, but applies nothing else
 * meanwhile.
 */
import type { LeaderScope } from '../leader-scope.ts';
import type { SlotBatch } from '../model/plan.ts';

/** Resolves early if the plan is ending. Followers get a limited time, so that a stuck disk cannot block the plan. */
export async function waitForCleanup(scope: LeaderScope, { plan, to, slots }: SlotBatch): Promise<void> {
  const { clock, settings, shards } = scope;
  let sinceMs = clock.monotonicMs();
  for (let attempt = 1; !scope.isPlanEnding(plan); attempt++) {
    const holders = await shards.expediteCleanup(to, slots);
    if (holders === 'leader') sinceMs = clock.monotonicMs();
    if (holders === 'none' || clock.monotonicMs() - sinceMs >= settings.destinationTimeoutMs) return;
    await scope.sleep(Math.min(scope.backoffMs(attempt), settings.purgePollMaxMs));
  }
}
