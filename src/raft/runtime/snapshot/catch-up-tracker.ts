/**
 * Holds back log compaction for followers that are catching up from a snapshot.
 *
 * Writes continue while a snapshot is sent. If the log were compacted past its index, the follower would immediately
 * need another one. Later entries are therefore retained, in rounds (dissertation section 4.2.1), until the log is back
 * within its normal size.
 */
import type { Index, Progress, ReplicaId } from '../../core/index.js';

interface CatchUp {
  /** Entries after this index are retained. */
  from: number;
  /** The round ends when the follower reaches this index. */
  goal: number;
}

export class CatchUpTracker {
  readonly #followers = new Map<ReplicaId, CatchUp>();

  /** Starts tracking a follower whose snapshot will be at index `at` or later. */
  begin(to: ReplicaId, at: Index): void {
    this.#followers.set(to, { from: at, goal: at });
  }

  setSnapshotIndex(to: ReplicaId, at: Index): void {
    if (this.#followers.has(to)) this.begin(to, at);
  }

  /** Stops tracking the followers that hold compaction at or below `floor`. */
  dropUpTo(floor: Index): void {
    for (const [id, { from }] of this.#followers) if (from <= floor) this.#followers.delete(id);
  }

  clear(): void {
    this.#followers.clear();
  }

  /**
   * Returns the highest index that may be compacted, at most `written`. Ignores inactive followers. If the log is
   * `withinLimit`, stops tracking followers that have finished their round.
   */
  floor(followers: readonly Progress[], first: Index, written: Index, withinLimit: boolean): Index {
    let floor = written;
    for (const [id, catchUp] of this.#followers) {
      const follower = followers.find((progress) => progress.id === id);
      // The follower was removed, or the entries it needs are already compacted.
      if (follower === undefined || catchUp.from + 1 < first) {
        this.#followers.delete(id);
        continue;
      }
      if (!follower.recentActive) continue;
      if (follower.match >= catchUp.goal) {
        if (withinLimit) {
          this.#followers.delete(id);
          continue;
        }
        // A follower that has caught up must not hold the floor, or `dropUpTo` could drop it for no gain.
        catchUp.from = follower.match >= written ? written : catchUp.goal;
        catchUp.goal = written;
      }
      floor = Math.min(floor, catchUp.from) as Index;
    }
    return floor;
  }
}
