/** Admits and tracks the watches that clients open on this node. See docs/design/watch.md. */

import { rangeOf, slotOfRange } from '../../api/data/key-range.ts';
import type { ApiError, RequestContext, WatchEvent, WatchFilter, WatchRequest, WatchStream } from '../../api/index.ts';
import { type Allowance, UNLIMITED } from '../../api/limits/allowance.ts';
import { FairSet } from '../../api/limits/fair-set.ts';
import { fail, ok, type Result } from '../../api/result.ts';
import { TurnBudget } from '../../api/turn-budget.ts';
import { CursorCodec } from '../../api/watch/watch-cursor.ts';
import type { ControllerClient } from '../../cluster/map/controller-client.ts';
import type { ShardOutages } from '../../cluster/outages/shard-outages.ts';
import { sharedRead } from '../../cluster/rpc/shared-read.ts';
import { ShardFeeds } from './shard-feed.ts';
import { shardsOf } from './start-point.ts';
import { Watcher, type WatcherOptions } from './watcher.ts';

/** Limits the load that forged cursors can put on the controller. */
const MAP_READ_GAP_MS = 100;
const MAP_READ_TIMEOUT_MS = 1_000;

const SHUTTING_DOWN: ApiError = { code: 'unavailable', detail: 'this node is shutting down; resume on another one' };
const DISPLACED: ApiError = {
  code: 'overloaded',
  detail: 'this node has too many watches, and this client has the most',
};

interface WatchServiceOptions extends Omit<WatcherOptions, 'feeds' | 'turnBudget' | 'refreshMap' | 'onClose'> {
  readonly controller: Pick<ControllerClient, 'map'>;
  readonly outages: ShardOutages;
  /** This worker's share, if the node has several `workers`. */
  readonly maxWatchers: number;
  readonly workers: number;
  /** The number of client connections that watches may currently hold. */
  readonly maxStreams: () => number;
}

export class WatchService {
  /** Counts the events sent since the node started, by kind. */
  readonly eventCounts = { put: 0, delete: 0, expire: 0, synced: 0, reset: 0, progress: 0, error: 0 };
  readonly #options: WatchServiceOptions & WatcherOptions;
  readonly #watchers = new Set<Watcher>();
  /** What counts against the limits: the watches of clients, and the requests that wait for a shared watch. */
  /** Called when the number of a client's watches has changed. */
  onCount: ((client: string, count: number) => void) | undefined;
  readonly #places = new FairSet<Pick<Watcher, 'end'>>((client, count) => this.onCount?.(client, count));
  /** The numbers of shards and retired shards. Most maps only move slots, and need not visit every watcher. */
  #shardCounts = '';
  #closed = false;

  constructor(options: WatchServiceOptions) {
    this.#options = {
      ...options,
      feeds: new ShardFeeds(options),
      turnBudget: new TurnBudget(options.clock),
      refreshMap: sharedRead(options.clock, MAP_READ_GAP_MS, () => this.#readMap()),
      onClose: (watcher) => {
        this.#watchers.delete(watcher);
        this.#places.delete(watcher);
      },
    };
    options.maps.onChange(() => this.#onMapChange());
  }

  get watcherCount(): number {
    return this.#places.size;
  }

  watch(request: WatchRequest, context: RequestContext): Promise<Result<WatchStream>> {
    return this.#watch(request, context, false);
  }

  /** Opens a watch that serves several requests. Each of them calls `admit`, so the watch itself does not count. */
  watchShared(request: WatchRequest, timeoutMs: number): Promise<Result<WatchStream>> {
    return this.#watch(request, { timeoutMs, noForward: false, requestId: '' }, true);
  }

  /**
   * Counts a waiting request as one watch, until it calls `release`.
   * @param displaced called if the request must make room for that of another client
   */
  admit(allowance: Allowance, displaced: (error: ApiError) => void): Result<{ release(): void }> {
    const overload = this.#makeRoom(allowance);
    if (overload !== null) {
      const detail = `${overload}, and a read that waits counts as a watch`;
      return { ok: false, error: { code: 'overloaded', detail, reason: 'watch_limit' } };
    }
    const release = (): void => this.#places.delete(place);
    const place = {
      end(error: ApiError): void {
        release();
        displaced(error);
      },
    };
    this.#places.add(place, allowance.client);
    return ok({ release });
  }

  async #watch(request: WatchRequest, context: RequestContext, isShared: boolean): Promise<Result<WatchStream>> {
    const { maps, outages } = this.#options;
    const unavailable = maps.noMapError ?? maps.levelError;
    if (unavailable !== null) return { ok: false, error: this.#closed ? SHUTTING_DOWN : unavailable };
    const filter = this.#narrow(request);
    const codec = new CursorCodec(maps.map!.clusterId, filter);
    const cursor = request.cursor === null ? null : codec.decode(request.cursor);
    if (request.cursor !== null && cursor === null) {
      return fail(
        'invalid_argument',
        'cursor (or Last-Event-ID) is malformed, or is for another key, prefix or cluster',
      );
    }
    const outage = outages.isEmpty
      ? null
      : await outages.check(shardsOf(maps, filter), outages.locks.within(rangeOf(filter)), 0);
    const rejection = this.#closed ? SHUTTING_DOWN : outage;
    if (rejection !== null) return { ok: false, error: rejection };
    const allowance = context.allowance ?? UNLIMITED;
    const overload = isShared ? null : this.#makeRoom(allowance);
    if (overload !== null) return fail('overloaded', overload);

    const encode = (event: WatchEvent): string => {
      if (!isShared) this.eventCounts[event.kind]++;
      return request.encode(event);
    };
    const watcher = new Watcher(this.#options, { ...request, filter, encode }, codec, context);
    this.#watchers.add(watcher);
    if (!isShared) this.#places.add(watcher, allowance.client);
    const error = await watcher.start(cursor);
    if (error === null) return ok(watcher);
    watcher.close();
    return { ok: false, error };
  }

  /**
   * Turns a prefix that lies within one slot into a `tag`, so that the watch does not depend on the other shards. The two
   * kinds have different cursors. A cursor keeps its kind, so that one from below feature level 4 stays valid.
   */
  #narrow({ filter, cursor }: WatchRequest): WatchFilter {
    const { maps } = this.#options;
    if (filter.kind !== 'prefix' || slotOfRange(rangeOf(filter)) === null) return filter;
    const tag = { ...filter, kind: 'tag' } as const;
    const isTag = cursor === null || new CursorCodec(maps.map!.clusterId, tag).decode(cursor) !== null;
    return isTag ? tag : filter;
  }

  /** Returns why there is no room for another watch, or null. At the limit, the client with the most loses one. */
  #makeRoom({ client, maxWatches, siblingWatches = 0 }: Allowance): string | null {
    const { maxWatchers, maxStreams, workers } = this.#options;
    if (this.#places.countOf(client) + siblingWatches >= maxWatches)
      return `the token's role allows ${maxWatches} watches per node`;
    if (this.#places.size < Math.min(maxWatchers, maxStreams())) return null;
    const victim = this.#places.victimFor(client);
    victim?.end(DISPLACED);
    if (victim !== undefined) return null;
    return this.#places.size >= maxWatchers
      ? `this ${workers > 1 ? 'worker has reached its share of' : 'node has reached'} limits.watchers (${maxWatchers})`
      : "too many watches; raise the node's open file limit (ulimit -n) or memory";
  }

  /**
   * Ends the watches that this node cannot keep current, so that their clients learn of it and try another node. Those
   * are the watches that need an unavailable shard, or that cover a key which a lost shard keeps locked: the transaction
   * may have committed, but its event cannot arrive.
   */
  endInterrupted(): void {
    const { feeds, client, outages } = this.#options;
    feeds.failWhere((shard) => client.outageOf(shard));
    if (outages.locks.isEmpty) return;
    for (const watcher of this.#watchers) {
      const error = outages.errorOf([], outages.locks.within(watcher.range));
      if (error !== null) watcher.end(error);
    }
  }

  async #readMap(): Promise<boolean> {
    const { controller, maps, failed } = this.#options;
    try {
      const latest = await controller.map(null, MAP_READ_TIMEOUT_MS);
      if (latest === null || latest === 'missing' || this.#closed) return false;
      maps.offer(latest.map, latest.retired, latest.histories);
      return true;
    } catch (error) {
      failed(error);
      return false;
    }
  }

  #onMapChange(): void {
    const { map, retired } = this.#options.maps;
    const counts = `${map?.shards.length} ${retired.length}`;
    if (counts !== this.#shardCounts) for (const watcher of this.#watchers) watcher.shardsChanged();
    this.#shardCounts = counts;
  }

  close(error = SHUTTING_DOWN): void {
    this.#closed = true;
    for (const watcher of this.#watchers) watcher.end(error);
  }
}
