/** Wires the services that keep, serve and stream the change history. */

import { groupOf, hasMajority, nodesOf } from '../../shardctrl/index.js';
import { PinnedViews } from '../cluster/replica/pinned-views.js';
import { HistoryClient } from '../data/watch/history-client.js';
import { serveHistory } from '../data/watch/history-service.js';
import { Retention } from '../data/watch/retention.js';
import { WatchService } from '../data/watch/watch-service.js';
import type { PinnedRecords } from '../storage/store/index.js';
import type { NodeContext } from './node-context.js';
import type { NodeSetup } from './node-options.js';

/** A view lives as long as its watcher renews it, however slowly the client reads. */
const VIEW_LIMITS = { maxViews: 4_096, lifetimeMs: Number.POSITIVE_INFINITY };

export class WatchServices {
  readonly retention: Retention;
  readonly views: PinnedViews<PinnedRecords>;
  readonly service: WatchService;

  constructor(context: NodeContext, { raft, watch, maxWatchers, budget }: NodeSetup) {
    const { self, clock, random, host, rpc, maps, clusterClock, diskGuard, health, isDown, failed } = context;
    const nowMs = (): number => clusterClock.nowMs();
    this.retention = new Retention({
      clock,
      settings: watch,
      maps,
      nowMs,
      isLowOnSpace: (shard) =>
        [self, ...maps.membersOf(shard)].some((node) => diskGuard.isNearlyFull(node)) ||
        // The history of deleted values would keep the shard too large for the node that has given it up.
        (maps.map !== null && groupOf(maps.map, shard)?.rebuilds?.some(({ outOfSpace }) => outOfSpace) === true),
      isMajorityDown: () =>
        maps.map?.shards.some((shard) => !hasMajority(nodesOf(shard), (id) => !isDown(id))) === true,
    });
    this.views = new PinnedViews({ clock, host, ...VIEW_LIMITS, open: (machine) => machine.pinRecords() });
    serveHistory({
      clock,
      random,
      host,
      rpc,
      maps,
      views: this.views,
      retention: this.retention,
      maxStalenessMs: 2 * raft.electionTimeoutMs,
    });
    const client = new HistoryClient({ clock, rpc, maps, health, retention: this.retention });
    const maxStreams = (): number => budget?.streams(host.size) ?? Number.POSITIVE_INFINITY;
    const progressLagMs = raft.electionTimeoutMs;
    this.service = new WatchService({
      clock,
      maps,
      controller: context.controller,
      client,
      nowMs,
      progressLagMs,
      maxWatchers,
      maxStreams,
      failed,
    });
    health.onPoll(() => this.service.endCutOff());
  }

  close(): void {
    this.service.close();
    this.views.releaseAll();
  }
}
