/** Decides how much change history is kept: trims the shards that this node leads, and times out retired ones. */
import type { Clock, GroupId } from '../../../raft/index.ts';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.ts';
import type { LedShard, MaintenanceTask } from '../../cluster/tasks/shard-maintenance.ts';
import type { HistoryLimits } from '../../storage/store/index.ts';

export interface RetentionSettings {
  readonly retentionMs: number;
  /** Per shard. */
  readonly historyBytes: number;
}

/** The limits while disk space is short. Connected watchers that keep up continue; other cursors expire. */
const LOW_ON_SPACE: RetentionSettings = { retentionMs: 10_000, historyBytes: 8 * 1024 * 1024 };
/** Trimming starts at this multiple of a limit, so that it removes many events at a time. */
const SLACK = 1.02;
/** How long one request suspends a shard's age limit. A slow watcher repeats it several times within this period. */
const RETAIN_MS = 30_000;

interface RetentionOptions {
  readonly clock: Clock;
  readonly settings: RetentionSettings;
  readonly maps: Pick<ShardMapCache, 'retiredHistory'>;
  /** Cluster time. */
  readonly nowMs: () => number;
  /** True if this node or a member of the shard is short of disk space. */
  readonly isLowOnSpace: (shard: GroupId) => boolean;
  /** True while any shard has no running majority. */
  readonly isMajorityDown: () => boolean;
}

export class Retention {
  readonly #options: RetentionOptions;
  /** Monotonic time at which each retired shard was first seen. Limits its life if the wall clock is set back. */
  readonly #retiredSinceMs = new Map<GroupId, number>();
  /** Monotonic time until which each shard's history is retained. */
  readonly #retainedUntilMs = new Map<GroupId, number>();

  readonly trimTask: MaintenanceTask = {
    isDue: (shard) =>
      shard.machine.history.bytes > 0 &&
      shard.machine.history.exceeds(this.#limits(shard, SLACK)) &&
      !this.#isRetained(shard),
    run: async (shard) => {
      const { history } = shard.machine;
      // The search starts over whenever it has to load a row. If it measured from the current end of the history, each
      // run under steady writes would need different rows, and it might never finish.
      const { endOffset } = history;
      const limits = this.#limits(shard, 1);
      const end = await shard.machine.query(() => history.floorFor(limits, endOffset));
      while (shard.isCurrent() && history.hasRowsUpTo(end)) {
        if (!(await shard.propose({ kind: 'trim', floor: history.stepTowards(end) }))) return;
      }
    },
  };

  constructor(options: RetentionOptions) {
    this.#options = options;
  }

  /** Suspends the age limit of a shard for a while. The limits on size and for low disk space still apply. */
  retain(shard: GroupId): void {
    const nowMs = this.#options.clock.monotonicMs();
    for (const [each, untilMs] of this.#retainedUntilMs) if (untilMs <= nowMs) this.#retainedUntilMs.delete(each);
    this.#retainedUntilMs.set(shard, nowMs + RETAIN_MS);
  }

  /** True if the shard has retired and its history has not expired yet. */
  keepsRetired(shard: GroupId): boolean {
    const { clock, maps, nowMs } = this.#options;
    const tombstone = maps.retiredHistory(shard);
    if (tombstone === undefined) return false;
    const sinceMs = this.#retiredSinceMs.get(shard) ?? clock.monotonicMs();
    this.#retiredSinceMs.set(shard, sinceMs);
    const ageMs = Math.max(nowMs() - tombstone.retiredMs, clock.monotonicMs() - sinceMs);
    return ageMs < this.#setting(shard, 'retentionMs');
  }

  /**
   * The recovery from a lost majority finds broken transactions in the histories of the other shards, and may begin
   * hours after the loss. Until then, only the limits on space apply.
   */
  #isRetained({ id, machine }: LedShard): boolean {
    const { settings, isLowOnSpace, isMajorityDown } = this.#options;
    return machine.history.bytes <= settings.historyBytes && !isLowOnSpace(id) && isMajorityDown();
  }

  #limits({ id, nowMs }: LedShard, slack: number): HistoryLimits {
    return {
      sinceMs: nowMs() - slack * this.#setting(id, 'retentionMs'),
      maxBytes: slack * this.#setting(id, 'historyBytes'),
    };
  }

  #setting(shard: GroupId, name: keyof RetentionSettings): number {
    const { clock, settings, isLowOnSpace } = this.#options;
    if (isLowOnSpace(shard)) return Math.min(settings[name], LOW_ON_SPACE[name]);
    const isRetained = name === 'retentionMs' && clock.monotonicMs() < (this.#retainedUntilMs.get(shard) ?? 0);
    return isRetained ? Number.POSITIVE_INFINITY : settings[name];
  }
}
