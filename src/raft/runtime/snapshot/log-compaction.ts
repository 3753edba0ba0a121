/**
 * Compacts a group's log when it exceeds `snapshotLogBytes`. The engine is flushed first, so only entries whose effects
 * are durable are discarded. A leader retains more for followers that are catching up.
 */
import type { Index, RaftCore } from '../../core/index.js';
import { isDiskFull } from '../../log/index.js';
import type { Applier } from '../apply/applier.js';
import { asError } from '../context/corruption.js';
import type { ReplicaContext } from '../context/replica-context.js';
import { CatchUpTracker } from './catch-up-tracker.js';
import type { LogReserve } from './log-reserve.js';

export class LogCompaction {
  readonly #context: ReplicaContext;
  readonly #core: RaftCore;
  readonly #applier: Applier;
  readonly #reserve: LogReserve;
  readonly catchUps = new CatchUpTracker();
  #running = false;

  constructor(context: ReplicaContext, applier: Applier, reserve: LogReserve) {
    this.#context = context;
    this.#core = context.core;
    this.#applier = applier;
    this.#reserve = reserve;
  }

  /** Starts a compaction if one is due. */
  run(): void {
    if (this.#running) return;
    const limit = this.#context.environment.settings.snapshotLogBytes;
    if (this.#core.logBytes <= 2 * limit) this.#reserve.release(this);
    if (this.#core.logBytes > limit) void this.compact();
  }

  /** Compacts regardless of the log's size, unless a compaction is running. Never rejects. */
  async compact(): Promise<void> {
    const { environment, group, lifecycle } = this.#context;
    if (this.#running || !lifecycle.active) return;
    const { rows } = this.#applier.state;
    const target = this.#target(this.#core.appliedIndex, environment.settings.snapshotLogBytes);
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
    const targetTerm = this.#core.termAt(target);
    if (!isCurrent() || targetTerm === null) return;
    environment.log.compact(group, target, targetTerm);
    this.#core.compact(target);
  }

  /**
   * Chooses the index to compact to. Retains up to twice the limit for a lagging follower, and as much as the node's
   * reserve allows for a follower that is receiving a snapshot.
   */
  #target(applied: Index, limit: number): Index {
    const { lifecycle } = this.#context;
    if (this.#core.role !== 'leader' || !lifecycle.active) return applied;
    const { progress } = this.#core.status();
    const excessBytes = this.#core.logBytes - 2 * limit;
    const floorNow = (): Index => this.catchUps.floor(progress, this.#core.firstIndex, applied, excessBytes <= 0);
    const floor = floorNow();
    if (excessBytes > 0 && floor < applied && !this.#reserve.take(this, excessBytes)) {
      this.#dropSlowest(floor);
      return floorNow();
    }
    if (excessBytes > 0) return floor;
    let target = floor;
    for (const follower of progress) {
      if (follower.recentActive && follower.match < target) target = follower.match;
    }
    return target;
  }

  #dropSlowest(floor: Index): void {
    this.catchUps.dropUpTo(floor);
    this.#reserve.release(this);
    this.#context.event(
      'warn',
      `log reserve exhausted: the follower catching up from index ${floor} will need another snapshot`,
    );
  }

  /** Stops retaining entries for followers. Called when leadership is lost. */
  forgetFollowers(): void {
    this.catchUps.clear();
    this.#reserve.release(this);
  }
}
