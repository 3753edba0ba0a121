/**
 * While a watcher sends its initial state, keeps its unread views pinned and the history after them from expiring.
 * Otherwise a watcher whose initial state takes longer than the retention would start over forever.
 */
import type { Clock, GroupId, Timer } from '../../../raft/index.ts';
import type { HistoryClient, ShardSample } from './history-client.ts';

/** The first renewal precedes the shortest `watch.retention_ms`. */
const RENEW_MS = { first: 500, later: 5_000 } as const;

export class StartLease {
  /** The views that have not been read to their end. */
  readonly unread: Set<ShardSample>;
  /** Set by the watcher for each page. */
  hasProgressed = true;
  #timer: Timer;

  /** @param lagging returns the shards whose history the watcher is behind in */
  constructor(clock: Clock, client: HistoryClient, pinned: readonly ShardSample[], lagging: () => readonly GroupId[]) {
    this.unread = new Set(pinned);
    const renew = (): void => {
      client.renew(this.unread, !this.hasProgressed);
      this.hasProgressed = false;
      for (const shard of this.unread.size > 0 ? pinned.map(({ shard }) => shard) : lagging()) client.retain(shard);
      this.#timer = clock.after(RENEW_MS.later, renew);
    };
    this.#timer = clock.after(RENEW_MS.first, renew);
  }

  close(): void {
    this.#timer.cancel();
  }
}
