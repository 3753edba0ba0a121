/** Wires the services that keep, serve and stream the change history. */

import { hasMajority, nodesOf, rebuildsOf, type ShardMap } from '../../shardctrl/index.ts';
import { PinnedViews } from '../cluster/replica/pinned-views.ts';
import { HistoryClient } from '../data/watch/history-client.ts';
import { serveHistory } from '../data/watch/history-service.ts';
import { Retention } from '../data/watch/retention.ts';
import { WatchService } from '../data/watch/watch-service.ts';
import type { PinnedRecords } from '../storage/store/index.ts';
import type { NodeContext } from './node-context.ts';
import type { NodeSetup } from './node-options.ts';

/** A view lives as long as its watcher renews it, however slowly the client reads. */
const VIEW_LIMITS = { maxViews: 4_096, lifetimeMs: Number.POSITIVE_INFINITY };

export class WatchServices {
  readonly retention: Retention;
  readonly views: PinnedViews<PinnedRecords>;
  readonly history: HistoryClient;
  readonly service: WatchService;

  constructor(context: NodeContext, { raft, watch, maxWatchers, budget, workers = 1 }: NodeSetup) {
    const { self, clock, host, engines, maps, clusterClock, diskGuard, health, isDown } = context;
    const nowMs = (): number => clusterClock.nowMs();
    // Cached per map, because every shard asks several times a second.
    let awaiting = { map: null as ShardMap | null, rebuilds: [] as ReturnType<typeof rebuildsOf> };
    const awaitingSpace = () => {
      const { map } = maps;
      if (map !== null && map !== awaiting.map)
        awaiting = { map, rebuilds: rebuildsOf(map).filter(({ outOfSpace }) => outOfSpace) };
      return awaiting.rebuilds;
    };
    this.retention = new Retention({
      clock,
      settings: watch,
      maps,
      nowMs,
      // The history of deleted values would keep a node from regaining a replica that it has given up, whether it is
      // the history of that shard or of another one on the node.
      isLowOnSpace: (shard) =>
        [self, ...maps.membersOf(shard)].some((node) => diskGuard.isNearlyFull(node)) ||
        awaitingSpace().some(({ group, node }) => group === shard || maps.membersOf(shard).includes(node)),
      isMajorityDown: () =>
        maps.map?.shards.some((shard) => !hasMajority(nodesOf(shard), (id) => !isDown(id))) === true,
    });
    this.views = new PinnedViews({
      clock,
      host,
      ...VIEW_LIMITS,
      isShortOfMemory: () => engines.retainsTooMuch === true,
      open: (machine, replica) => replica.settled().then(() => machine.pinRecords()),
    });
    serveHistory({
      ...context,
      views: this.views,
      retention: this.retention,
      maxStalenessMs: 2 * raft.electionTimeoutMs,
    });
    this.history = new HistoryClient({ ...context, retention: this.retention });
    const maxStreams = (): number => budget?.streams(host.size) ?? Number.POSITIVE_INFINITY;
    const progressLagMs = raft.electionTimeoutMs;
    this.service = new WatchService({
      ...context,
      client: this.history,
      nowMs,
      progressLagMs,
      settings: watch,
      maxWatchers,
      workers,
      maxStreams,
    });
    health.onPoll(() => this.service.endInterrupted());
  }

  close(): void {
    this.service.close();
    this.views.releaseAll();
  }
}
