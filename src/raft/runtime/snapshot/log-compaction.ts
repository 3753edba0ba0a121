/**
 * Compacts a group's log when it exceeds `snapshotLogBytes`. The engine on disk serves as the snapshot (dissertation
 * section 5.2). It is flushed first, because its writes are not synced: a power cut would otherwise lose rows whose
 * entries are no longer in the log. A leader retains on disk the entries that followers still need.
 */

import { type Index, index, type RaftCore } from '../../core/index.ts';
import { isDiskFull } from '../../log/index.ts';
import type { Applier } from '../apply/applier.ts';
import { asError } from '../context/corruption.ts';
import type { ReplicaContext } from '../context/replica-context.ts';
import type { CatchUpTracker } from './catch-up-tracker.ts';

/** A leader lets its log grow to this multiple of the limit before it sends a follower's entries from disk. */
const FOLLOWER_ALLOWANCE = 1.25;

export class LogCompaction {
  readonly #context: ReplicaContext;
  readonly #core: RaftCore;
  readonly #applier: Applier;
  readonly #catchUps: CatchUpTracker;
  #running = false;

  constructor(context: ReplicaContext, applier: Applier, catchUps: CatchUpTracker) {
    this.#context = context;
    this.#core = context.core;
    this.#applier = applier;
    this.#catchUps = catchUps;
  }

  /** Starts a compaction if one is due. */
  run(): void {
    if (this.#running) return;
    if (this.#core.logBytes > this.#context.environment.settings.snapshotLogBytes) void this.compact();
  }

  /**
   * Compacts regardless of the log's size, unless a compaction is running. Never rejects.
   * @param tailBytes how much of the log to keep; by default `CatchUpTracker.tailBytes`
   */
  async compact(tailBytes?: number): Promise<void> {
    const { environment, lifecycle } = this.#context;
    if (this.#running || !lifecycle.active) return;
    const { rows } = this.#applier.state;
    const highest = this.#target(this.#core.appliedIndex, environment.settings.snapshotLogBytes);
    // A log that cannot be compacted yet comes here on every turn, and finding its tail takes time for each entry.
    if (highest <= this.#core.firstIndex) return;
    const target = index(Math.min(highest, this.#core.indexBeforeTail(tailBytes ?? this.#catchUps.tailBytes)));
    if (target <= this.#core.firstIndex) return;
    this.#running = true;
    const isCurrent = (): boolean => lifecycle.active && rows === this.#applier.state.rows;
    try {
      await rows.settled(target);
      // A state that is being replaced settles without writing.
      if (!isCurrent() || rows.written.index < target) return;
      await environment.disk.track('state', rows.engine.flush());
    } catch (error) {
      // The entries stay in the log until the engine has space again.
      if (isDiskFull(error)) return;
      return this.#applier.engineFailed(rows.engine, asError(error));
    } finally {
      this.#running = false;
    }
    if (isCurrent() && target >= this.#core.firstIndex) this.#catchUps.compact(target);
  }

  /** Chooses the index to compact to. Keeps the entries of a follower that is only a little behind in memory. */
  #target(applied: Index, limit: number): Index {
    const core = this.#core;
    if (core.role !== 'leader' || core.logBytes > FOLLOWER_ALLOWANCE * limit) return applied;
    const active = core.status().progress.filter(({ recentActive }) => recentActive);
    const positions = active.map((follower) => this.#catchUps.positionOf(follower));
    return index(Math.min(applied, ...positions.filter((position) => position >= core.firstIndex - 1)));
  }
}
