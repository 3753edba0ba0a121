/**
 * Merges the histories of several shards for one watcher, keeping each key's changes in order while its slot moves.
 *
 * A prefix watch reads all shards, and passes an `arrived` marker only once it has read the source up to the freeze. A
 * watch of a key or a hash tag reads one shard, and jumps to the next at a `departed` marker.
 */
import type { GroupId } from '../../../raft/index.ts';
import type { LogPosition } from '../../../shardctrl/index.ts';
import type { ApiError, WatchFilter } from '../../api/index.ts';
import type { Reservation } from '../../api/limits/allowance.ts';
import { Signal } from '../../api/signal.ts';
import type { TurnBudget } from '../../api/turn-budget.ts';
import { type Cursor, endOfEntry, isAfter, type Position } from '../../api/watch/watch-cursor.ts';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.ts';
import type { HistoryEvent } from '../../storage/store/index.ts';
import type { EventQueue } from './event-queue.ts';
import type { Delivery, Reader, ShardFeed, ShardFeeds } from './shard-feed.ts';
import { alignWithMap, historyEndOf } from './start-point.ts';

/** The largest page that a watcher keeps in memory while it waits for its client. */
const HELD_PAGE_BYTES = 128 * 1024;
/** The memory of a decoded page, relative to its size. */
const PAGE_EXPANSION = 4;

export type KeyEvent = Extract<HistoryEvent, { readonly key: Buffer }>;

interface ChangeMergerOptions {
  readonly maps: ShardMapCache;
  readonly feeds: ShardFeeds;
  readonly turnBudget: TurnBudget;
  readonly filter: WatchFilter;
  readonly queue: Pick<EventQueue, 'isFull' | 'hasWaitingProducers' | 'waitForSpace'>;
  /** Accounts for a page that is kept while the client is slow to read. */
  readonly memory: Reservation;
  /** Called when `cursor` has just passed the event. */
  readonly emit: (event: KeyEvent) => void;
  /** Both must close the merger. `crashed` receives unexpected exceptions. */
  readonly end: (error: ApiError) => void;
  readonly crashed: (error: unknown) => void;
}

interface Source {
  readonly shard: GroupId;
  readonly feed: ShardFeed;
  readonly reader: Reader;
}

export class ChangeMerger {
  readonly #options: ChangeMergerOptions;
  readonly #sources = new Map<GroupId, Source>();
  readonly #advanced = new Signal();
  #newestShard: GroupId;

  /** Starts reading. Emits nothing synchronously, so the caller can send `synced` first. */
  constructor(options: ChangeMergerOptions, { newestShard, positions }: Cursor) {
    this.#options = options;
    this.#newestShard = newestShard;
    for (const [shard, position] of positions) this.#open(shard, position);
    this.shardsChanged();
  }

  get cursor(): Cursor {
    const positions: [GroupId, Position][] = [];
    for (const { shard, feed, reader } of this.#sources.values()) positions.push([shard, feed.positionOf(reader)]);
    return { newestShard: this.#newestShard, positions };
  }

  /** See `ShardFeed.isCurrent`. */
  isCurrent(lagMs: number): boolean {
    return [...this.#sources.values()].every(({ feed }) => feed.isCurrent(lagMs));
  }

  /** Call when a shard was created or retired. */
  shardsChanged(): void {
    const { maps, filter } = this.#options;
    if (filter.kind !== 'prefix') return;
    const { newestShard, positions } = alignWithMap(this.cursor, maps);
    this.#newestShard = newestShard;
    for (const [shard, position] of positions) if (!this.#sources.has(shard)) this.#open(shard, position);
    for (const source of this.#sources.values()) this.#dropIfFinished(source);
    this.#advanced.notifyAll();
  }

  close(): void {
    for (const source of this.#sources.values()) this.#drop(source);
  }

  #open(shard: GroupId, position: Position): void {
    const { feeds, filter, crashed } = this.#options;
    if (this.#sources.has(shard)) throw new Error('invariant: a watch reads a shard twice');
    const reader = { filter, position };
    const source = { shard, reader, feed: feeds.subscribe(shard, reader) };
    this.#sources.set(shard, source);
    this.#read(source).catch(crashed);
  }

  #isOpen(source: Source): boolean {
    return this.#sources.get(source.shard) === source;
  }

  #drop({ shard, reader }: Source): void {
    this.#sources.delete(shard);
    this.#options.feeds.unsubscribe(shard, reader);
    this.#advanced.notifyAll();
  }

  #dropIfFinished(source: Source): void {
    const end = historyEndOf(this.#options.maps, source.shard);
    if (Number.isFinite(end) && this.#hasRead([source.shard, end])) this.#drop(source);
  }

  /** True if the shard was read up to the index. If not, its next page notifies `#advanced` even without events. */
  #hasRead([shard, index]: LogPosition): boolean {
    const source = this.#sources.get(shard);
    // A shard that is not being read has either retired and was read to its end, or is not in this node's map yet.
    if (source === undefined) return shard <= this.#newestShard;
    if (source.feed.positionOf(source.reader).index >= index) return true;
    source.feed.requestProgress(source.reader);
    return false;
  }

  async #read(source: Source): Promise<void> {
    const { filter, queue, end } = this.#options;
    while (this.#isOpen(source)) {
      if (queue.isFull) await queue.waitForSpace();
      else {
        const error = await this.#readPage(source);
        if (error !== null && this.#isOpen(source)) return end(error);
        if (filter.kind === 'prefix') this.#dropIfFinished(source);
        this.#advanced.notifyAll();
      }
    }
  }

  async #readPage(source: Source): Promise<ApiError | null> {
    const delivery = await source.feed.next(source.reader);
    if (!delivery.ok) return delivery.error;
    await this.#deliver(source, delivery.value);
    return null;
  }

  async #deliver(source: Source, { changes, through, pageBytes }: Delivery): Promise<void> {
    const { queue, turnBudget, memory, emit } = this.#options;
    const { reader } = source;
    for (const { event, position } of changes) {
      // Pages begin at the start of a row and are shared between readers, so they can repeat events that were sent.
      if (!isAfter(position, reader.position)) continue;
      while (queue.isFull || !turnBudget.hasTime) {
        if (!queue.isFull) {
          await turnBudget.nextTurn();
          continue;
        }
        // Waiting here keeps the page in memory. A slow watcher of many shards would hold one page per shard, so only
        // one small page may wait. The others are dropped, and read again from the reader's position.
        if (queue.hasWaitingProducers || pageBytes > HELD_PAGE_BYTES || !memory.trySet(PAGE_EXPANSION * pageBytes))
          return;
        await queue.waitForSpace();
        memory.set(0);
      }
      if (event.kind === 'arrived') await this.#waitForSource(source, event.index, event.freeze);
      if (!this.#isOpen(source)) return;
      reader.position = position;
      if (event.kind === 'departed') return this.#jump(event.install);
      if (event.kind !== 'arrived') emit(event);
    }
    if (through > reader.position.index) reader.position = endOfEntry(through);
  }

  async #waitForSource(destination: Source, installIndex: number, freeze: LogPosition): Promise<void> {
    // If two shards move slots to each other, the other one's reader may be waiting for this one to pass a freeze that
    // precedes the install. Advance to just before the install first, or each would wait for the other forever.
    destination.reader.position = endOfEntry(installIndex - 1);
    this.#advanced.notifyAll();
    while (this.#isOpen(destination) && !this.#hasRead(freeze)) await this.#advanced.wait();
  }

  #jump([shard, index]: LogPosition): void {
    this.close();
    this.#open(shard, endOfEntry(index));
  }
}
