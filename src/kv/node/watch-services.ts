/** Wires the services that keep, serve and stream the change history. */
import { HistoryClient } from '../watch/history-client.js';
import { serveHistory } from '../watch/history-service.js';
import { PinnedViews } from '../watch/pinned-views.js';
import { Retention } from '../watch/retention.js';
import { WatchService } from '../watch/watch-service.js';
import type { NodeContext } from './node-context.js';
import type { NodeSetup } from './node-options.js';

export class WatchServices {
  readonly retention: Retention;
  readonly views: PinnedViews;
  readonly service: WatchService;

  constructor(context: NodeContext, { raft, watch, maxWatchers, budget }: NodeSetup) {
    const { self, clock, random, host, rpc, maps, clusterClock, diskGuard, failed } = context;
    const nowMs = (): number => clusterClock.nowMs();
    this.retention = new Retention({
      clock,
      settings: watch,
      maps,
      nowMs,
      isLowOnSpace: (shard) => [self, ...maps.membersOf(shard)].some((node) => diskGuard.isNearlyFull(node)),
    });
    this.views = new PinnedViews({ clock, random, host });
    serveHistory({ clock, host, rpc, maps, views: this.views, maxStalenessMs: 2 * raft.electionTimeoutMs });
    const client = new HistoryClient({ clock, rpc, maps, retention: this.retention });
    const maxStreams = (): number => budget?.streams(host.size) ?? Number.POSITIVE_INFINITY;
    this.service = new WatchService({ clock, maps, client, nowMs, maxWatchers, maxStreams, failed });
  }

  close(): void {
    this.service.close();
    this.views.releaseAll();
  }
}
