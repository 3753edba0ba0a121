/**
 * Compacts source shards during a large plan. Migrated slots occupy disk space until compaction, so a plan that
 * compacted only at its end would need as much free space as it moves. The cost grows with the data that remains, so
 * compaction waits until the moved bytes are a sizeable fraction of it.
 */

import type { GroupId } from '../../raft/index.js';
import type { LeaderScope, RetryLimit, StallListener } from '../leader-scope.js';
import type { PlanId } from '../model/plan.js';

interface ReclaimProgress {
  readonly plan: PlanId;
  /** Bytes the plan had moved off the source at the last compaction. */
  readonly movedBytes: number;
  /** The moved bytes at which the next compaction is due; null until the source's size has been fetched. */
  readonly dueBytes: number | null;
}

export class SpaceReclaimer {
  readonly #scope: LeaderScope;
  readonly #last = new Map<GroupId, ReclaimProgress>();
  readonly #inFlight = new Map<GroupId, Promise<void>>();

  constructor(scope: LeaderScope) {
    this.#scope = scope;
  }

  /** Compacts `source` if due. Concurrent callers wait for the same run. */
  async reclaimIfDue(plan: PlanId, source: GroupId, listener: StallListener, limit: RetryLimit): Promise<void> {
    const busy = this.#inFlight.get(source);
    if (busy !== undefined) return busy;
    const work = this.#run(plan, source, listener, limit);
    this.#inFlight.set(source, work);
    try {
      await work;
    } finally {
      this.#inFlight.delete(source);
    }
  }

  async #run(plan: PlanId, source: GroupId, listener: StallListener, limit: RetryLimit): Promise<void> {
    const { settings, shards } = this.#scope;
    const movedBytes = this.#movedBytes(plan, source);
    const before = this.#last.get(source);
    const last = before?.plan === plan ? before : { plan, movedBytes: 0, dueBytes: null };
    if (movedBytes - last.movedBytes < settings.reclaimMinBytes) return;
    const dueBytes =
      last.dueBytes ?? last.movedBytes + (await this.#storedBytes(source, listener, limit)) * settings.reclaimFraction;
    this.#last.set(source, { ...last, dueBytes });
    if (movedBytes < dueBytes) return;
    const call = (timeoutMs: number) => shards.reclaim(source, `${plan}/${movedBytes}`, timeoutMs);
    await this.#scope.retry(listener, call, limit, settings.reclaimTimeoutMs);
    this.#last.set(source, { plan, movedBytes, dueBytes: null });
  }

  #movedBytes(plan: PlanId, source: GroupId): number {
    const moves = this.#scope.runningPlan(plan)?.moves ?? [];
    return moves.reduce((sum, { from, bytes }) => (from === source ? sum + bytes : sum), 0);
  }

  async #storedBytes(source: GroupId, listener: StallListener, limit: RetryLimit): Promise<number> {
    const slots =
      this.#scope.controller
        .state()
        .map()
        ?.shards.find(({ id }) => id === source)?.slots ?? [];
    const call = (timeoutMs: number) => this.#scope.shards.slotStats(source, slots, timeoutMs);
    const stats = (await this.#scope.retry(listener, call, limit)) ?? [];
    return stats.reduce((sum, { bytes }) => sum + bytes, 0);
  }
}
