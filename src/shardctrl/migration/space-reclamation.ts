/**
 * Slots that have left a shard take space on its disks until the tables are merged in which they lie. Were that left to the end of a
 * plan, it would need as much free space as it moves: on disks with less no shard could write any more, nor the plan end, nor be
 * cancelled. So space is given back on the way, too. That costs as much as the shard still holds: hence not before what has left is a
 * good part of it.
 */
import type { GroupId } from '../../raft/index.js';
import type { Asker, LeaderScope, Patience } from '../leader-scope.js';
import type { PlanId } from '../model/plan.js';

interface Returned {
  readonly plan: PlanId;
  /** What had left the source by this plan when its space was given back last. */
  readonly leftBytes: number;
  /** When it is due again; null: it has not been asked yet what the source holds. */
  readonly dueBytes: number | null;
}

export class SpaceReturn {
  readonly #tenure: LeaderScope;
  readonly #last = new Map<GroupId, Returned>();
  readonly #underWay = new Map<GroupId, Promise<void>>();

  constructor(tenure: LeaderScope) {
    this.#tenure = tenure;
  }

  /** Resolves when more may leave `source`, or patience has run out. */
  async whereDue(plan: PlanId, source: GroupId, asker: Asker, patience: Patience): Promise<void> {
    const busy = this.#underWay.get(source);
    if (busy !== undefined) return busy;
    const work = this.#returnIfDue(plan, source, asker, patience);
    this.#underWay.set(source, work);
    try {
      await work;
    } finally {
      this.#underWay.delete(source);
    }
  }

  async #returnIfDue(plan: PlanId, source: GroupId, asker: Asker, patience: Patience): Promise<void> {
    const { settings, shards } = this.#tenure;
    const leftBytes = this.#leftBy(plan, source);
    const before = this.#last.get(source);
    const last = before?.plan === plan ? before : { plan, leftBytes: 0, dueBytes: null };
    if (leftBytes - last.leftBytes < settings.reclaimMinBytes) return;
    const dueBytes =
      last.dueBytes ?? last.leftBytes + (await this.#heldBy(source, asker, patience)) * settings.reclaimFraction;
    this.#last.set(source, { ...last, dueBytes });
    if (leftBytes < dueBytes) return;
    const call = (timeoutMs: number): Promise<true> =>
      shards.reclaim(source, `${plan}/${leftBytes}`, timeoutMs).then(() => true);
    await this.#tenure.ask(asker, call, patience, settings.reclaimTimeoutMs);
    this.#last.set(source, { plan, leftBytes, dueBytes: null });
  }

  #leftBy(plan: PlanId, source: GroupId): number {
    const moves = this.#tenure.planOf(plan)?.moves ?? [];
    return moves.reduce((sum, { from, bytes }) => (from === source ? sum + bytes : sum), 0);
  }

  async #heldBy(source: GroupId, asker: Asker, patience: Patience): Promise<number> {
    const slots =
      this.#tenure.controller
        .state()
        .map()
        ?.shards.find(({ id }) => id === source)?.slots ?? [];
    const ask = (timeoutMs: number) => this.#tenure.shards.slotStats(source, slots, timeoutMs);
    const stats = (await this.#tenure.ask(asker, ask, patience)) ?? [];
    return stats.reduce((sum, { bytes }) => sum + bytes, 0);
  }
}
