/** Admits and tracks the watches that clients open on this node. See docs/design/watch.md. */
import type { ApiError, RequestContext, WatchEvent, WatchRequest, WatchStream } from '../../api/index.js';
import { fail, ok, type Result } from '../../api/result.js';
import { CursorCodec } from '../../api/watch-cursor.js';
import type { ControllerClient } from '../../cluster/map/controller-client.js';
import { sharedRead } from '../../cluster/rpc/shared-read.js';
import { Pacer } from './pacer.js';
import { ShardFeeds } from './shard-feed.js';
import { Watcher, type WatcherOptions } from './watcher.js';

/** Limits the load that forged cursors can put on the controller. */
const MAP_READ_GAP_MS = 100;
const MAP_READ_TIMEOUT_MS = 1_000;

const SHUTTING_DOWN: ApiError = { code: 'unavailable', detail: 'this node is shutting down; resume on another one' };

interface WatchServiceOptions extends Omit<WatcherOptions, 'feeds' | 'pacer' | 'refreshMap' | 'onClose'> {
  readonly controller: Pick<ControllerClient, 'map'>;
  readonly maxWatchers: number;
  /** The number of client connections that watches may currently hold. */
  readonly maxStreams: () => number;
}

export class WatchService {
  /** Counts the events sent since the node started, by kind. */
  readonly eventCounts = { put: 0, delete: 0, expire: 0, synced: 0, reset: 0, progress: 0, error: 0 };
  readonly #options: WatchServiceOptions & WatcherOptions;
  readonly #watchers = new Set<Watcher>();
  /** The numbers of shards and retired shards. Most maps only move slots, and need not visit every watcher. */
  #shardCounts = '';
  #closed = false;

  constructor(options: WatchServiceOptions) {
    this.#options = {
      ...options,
      feeds: new ShardFeeds(options),
      pacer: new Pacer(options.clock),
      refreshMap: sharedRead(options.clock, MAP_READ_GAP_MS, () => this.#readMap()),
      onClose: (watcher) => this.#watchers.delete(watcher),
    };
    options.maps.onChange(() => this.#onMapChange());
  }

  get watcherCount(): number {
    return this.#watchers.size;
  }

  async watch(request: WatchRequest, context: RequestContext): Promise<Result<WatchStream>> {
    const { maps, maxWatchers, maxStreams } = this.#options;
    const rejection = this.#closed ? SHUTTING_DOWN : maps.noMapError;
    if (rejection !== null) return { ok: false, error: rejection };
    const codec = new CursorCodec(maps.map!.clusterId, request.filter);
    const cursor = request.cursor === null ? null : codec.decode(request.cursor);
    if (request.cursor !== null && cursor === null) {
      return fail(
        'invalid_argument',
        'cursor (or Last-Event-ID) is malformed, or is for another key, prefix or cluster',
      );
    }
    if (this.#watchers.size >= maxWatchers)
      return fail('overloaded', `this node has reached limits.watchers (${maxWatchers})`);
    if (this.#watchers.size >= maxStreams())
      return fail('overloaded', "too many watches; raise the node's open file limit (ulimit -n) or memory");

    const encode = (event: WatchEvent): string => {
      this.eventCounts[event.kind]++;
      return request.encode(event);
    };
    const watcher = new Watcher(this.#options, { ...request, encode }, codec, context);
    this.#watchers.add(watcher);
    const error = await watcher.start(cursor);
    if (error === null) return ok(watcher);
    watcher.close();
    return { ok: false, error };
  }

  /** Ends the watches of shards from which this node is cut off, so that their clients resume on another node. */
  endCutOff(): void {
    const { feeds, client } = this.#options;
    feeds.failWhere((shard) => client.cutOffFrom(shard));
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
