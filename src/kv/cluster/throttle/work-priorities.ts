/** Decides which background work is exempt from the nodes' latency target. See docs/design/throttle.md. */
import type { Clock, GroupId } from '../../../raft/index.ts';
import type { PlanWork } from '../../../shardctrl/index.ts';
import type { Priority, WorkKind } from './work.ts';

const REFRESH_MS = 500;
/** An older response may describe a plan that has ended, and must not speed up the work of the next one. */
const MAX_AGE_MS = 3_000;

interface WorkPrioritiesOptions {
  readonly clock: Pick<Clock, 'monotonicMs'>;
  /** Resolves to null if the latest plan keeps to the nodes' latency target, or the controller does not respond. */
  readonly fetchPlanWork: () => Promise<PlanWork | null>;
  readonly shortOfSpace: () => boolean;
  /** True if the group has fewer members than it should. */
  readonly lacksMembers: (group: GroupId) => boolean;
  /** The shards whose local replica is waiting for the compaction that ends its cleanup. */
  readonly compactingShards: () => readonly GroupId[];
  readonly failed: (error: unknown) => void;
}

export class WorkPriorities {
  readonly #options: WorkPrioritiesOptions;
  #known: { readonly plan: PlanWork | null; readonly atMs: number } | null = null;
  #isFetching = false;
  /** When a job of the plan last asked for a turn. */
  #planWorkedMs = Number.NEGATIVE_INFINITY;

  constructor(options: WorkPrioritiesOptions) {
    this.#options = options;
  }

  /** The latency limit of the plan for which this node is working, if the plan has one. */
  get planLatencyMs(): number | undefined {
    const isWorking = this.#options.clock.monotonicMs() - this.#planWorkedMs < MAX_AGE_MS;
    return isWorking ? this.#known?.plan?.maxLatencyMs : undefined;
  }

  priorityOf(kind: WorkKind, group: GroupId | undefined): Priority {
    const { shortOfSpace, lacksMembers } = this.#options;
    // Nothing is served until a restore has ended.
    if (kind === 'restore') return 'urgent';
    const plan = kind === 'backup' || kind === 'verify' ? null : this.#planWork();
    if (plan !== null && this.#belongsTo(plan, kind, group)) {
      if (plan.maxLatencyMs === undefined) return 'fast';
      this.#planWorkedMs = this.#options.clock.monotonicMs();
    }
    // Raft does not label a new member's snapshot `repair` while enough voters remain, as in a group of five that has
    // lost one. Rebuilding that member is urgent too.
    const isRebuild = kind === 'snapshot' && group !== undefined && lacksMembers(group);
    return kind === 'repair' || isRebuild || shortOfSpace() ? 'urgent' : 'normal';
  }

  #belongsTo({ copying, resizing, cleaning }: PlanWork, kind: WorkKind, group: GroupId | undefined): boolean {
    // A node compacts one engine at a time, so the plan's cleanup also waits for a routine compaction.
    if (kind === 'reclaim') return this.#options.compactingShards().some((shard) => cleaning.includes(shard));
    const shards = kind === 'copy' ? copying : kind === 'snapshot' || kind === 'repair' ? resizing : cleaning;
    return group !== undefined && shards.includes(group);
  }

  /** Refreshed on demand, so that only nodes with throttled work poll the controller. */
  #planWork(): PlanWork | null {
    const { clock, failed } = this.#options;
    const ageMs = clock.monotonicMs() - (this.#known?.atMs ?? Number.NEGATIVE_INFINITY);
    if (ageMs >= REFRESH_MS && !this.#isFetching) this.#refresh().catch(failed);
    return ageMs < MAX_AGE_MS ? this.#known!.plan : null;
  }

  async #refresh(): Promise<void> {
    this.#isFetching = true;
    try {
      const plan = await this.#options.fetchPlanWork();
      this.#known = { plan, atMs: this.#options.clock.monotonicMs() };
    } finally {
      this.#isFetching = false;
    }
  }
}
