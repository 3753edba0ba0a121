/**
 * Reads one shard's history for all watchers on this node, with at most two requests in flight.
 *
 * One long poll follows the end of the history. Readers that have caught up are *parked* there: their position advances
 * with the feed, and they run only when an event concerns them. Readers that are *behind* take turns with the other
 * request, whose page also serves every reader within its range.
 */
import type { Clock, GroupId } from '../../../raft/index.ts';
import type { WatchFilter } from '../../api/index.ts';
import { type Failure, fail, ok, type Result } from '../../api/result.ts';
import { endOfEntry, type Position } from '../../api/watch/watch-cursor.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { decodeEvents, type HistoryEvent } from '../../storage/store/index.ts';
import { FilterIndex } from './filter.ts';
import type { HistoryClient } from './history-client.ts';

const CATCH_UP_BYTES = 64 * 1024;
/** The long poll reads once per turn of the event loop. It falls behind unless a page holds a turn's writes. */
const POLL_BYTES = 2 * 1024 * 1024;
const POLL_MS = 1_000;
/** After this long without a replica, watches end so that their clients can try another node. */
const OUTAGE_MS = 15_000;

interface ShardFeedOptions {
  readonly clock: Clock;
  readonly client: Pick<HistoryClient, 'read'>;
  readonly failed: (error: unknown) => void;
}

export interface Reader {
  readonly filter: WatchFilter;
  /** Not updated while the reader is parked, so that a page costs nothing per idle reader. Use `positionOf`. */
  position: Position;
}

interface Change {
  readonly event: HistoryEvent;
  /** The position just after the event. */
  readonly position: Position;
}

/** The events that concern a reader, up to the log index `through`. It may have seen the first ones. */
export interface Delivery {
  readonly changes: readonly Change[];
  readonly through: number;
  /** The size of the page that the events retain. */
  readonly pageBytes: number;
}

const NOTHING = ok<Delivery>({ changes: [], through: 0, pageBytes: 0 });

type Resume = (delivery: Result<Delivery>) => void;

export class ShardFeed {
  readonly #shard: GroupId;
  readonly #options: ShardFeedOptions;
  readonly #readers = new FilterIndex<Reader>();
  readonly #parked = new Map<Reader, Resume>();
  /** In order of arrival. */
  readonly #behind = new Map<Reader, Resume>();
  readonly #wantsProgress = new Set<Reader>();
  /** The log index that the long poll has reached, or null if it is not running. */
  #head: number | null = null;
  #catchingUp = false;
  /** The monotonic time as of which the replica that served the last page had every change. */
  #confirmedMs = Number.NEGATIVE_INFINITY;

  constructor(shard: GroupId, options: ShardFeedOptions) {
    this.#shard = shard;
    this.#options = options;
  }

  get isIdle(): boolean {
    return this.#readers.isEmpty;
  }

  /** False if the feed is reading, but its last page was overdue or came from a replica more than `lagMs` behind. */
  isCurrent(lagMs: number): boolean {
    const isReading = this.#head !== null || this.#catchingUp;
    return !isReading || this.#options.clock.monotonicMs() - this.#confirmedMs <= POLL_MS + lagMs;
  }

  /** Completes all pending calls of `next` with the failure. */
  failReaders(failure: Failure): void {
    for (const reader of [...this.#parked.keys(), ...this.#behind.keys()]) this.#resume(reader, failure);
  }

  add(reader: Reader): void {
    this.#readers.add(reader);
  }

  /** Completes the reader's pending `next` with an empty delivery. */
  remove(reader: Reader): void {
    this.#readers.delete(reader);
    this.#resume(reader, NOTHING);
  }

  positionOf(reader: Reader): Position {
    const head = this.#head ?? 0;
    return head > reader.position.index && this.#parked.has(reader) ? endOfEntry(head) : reader.position;
  }

  /** Makes the next page resume the reader even if no event concerns it. */
  requestProgress(reader: Reader): void {
    this.#wantsProgress.add(reader);
  }

  /** Waits for the events after the reader's position. A reader may have only one call pending. */
  next(reader: Reader): Promise<Result<Delivery>> {
    if (this.#parked.has(reader) || this.#behind.has(reader)) throw new Error('invariant: a reader waits twice');
    return new Promise((resume) => {
      if (this.#isAtHead(reader)) {
        this.#parked.set(reader, resume);
        return;
      }
      this.#behind.set(reader, resume);
      if (!this.#catchingUp) void this.#catchUp();
    });
  }

  #isAtHead({ position }: Reader): boolean {
    return this.#head !== null && position.index >= this.#head;
  }

  #resume(reader: Reader, delivery: Result<Delivery>): void {
    reader.position = this.positionOf(reader);
    (this.#parked.get(reader) ?? this.#behind.get(reader))?.(delivery);
    this.#parked.delete(reader);
    this.#behind.delete(reader);
    this.#wantsProgress.delete(reader);
  }

  async #catchUp(): Promise<void> {
    this.#catchingUp = true;
    for (const [first, resume] of this.#behind) {
      if (this.#isAtHead(first)) {
        this.#behind.delete(first);
        this.#parked.set(first, resume);
      } else await this.#serveBehind(first.position.index);
    }
    this.#catchingUp = false;
  }

  async #serveBehind(after: number): Promise<void> {
    // While the long poll runs, entries after `after` are known to exist. A replica that lacks them is lagging, so wait
    // for it: it would otherwise return empty pages in a busy loop.
    const page = await this.#read(after, CATCH_UP_BYTES, this.#head === null ? 0 : POLL_MS);
    const byReader = this.#readers.distribute(page.ok ? page.value.changes : []);
    for (const reader of this.#behind.keys()) {
      const { index } = reader.position;
      if (!page.ok) {
        // An expired position says nothing about readers that are further ahead. They get their own read.
        if (index <= after || page.error.code !== 'cursor_expired') this.#resume(reader, page);
      } else if (index >= after && index <= page.value.through) {
        this.#resume(reader, ok({ ...page.value, changes: byReader.get(reader) ?? [] }));
      }
    }
    if (page.ok && !page.value.more && this.#head === null) void this.#follow(page.value.through);
  }

  async #follow(from: number): Promise<void> {
    this.#head = from;
    while (!this.isIdle) {
      const page = await this.#read(this.#head, POLL_BYTES, POLL_MS);
      if (!page.ok) {
        for (const reader of this.#parked.keys()) {
          // A cursor from another node can be ahead of this feed, and need not have expired with the feed's position.
          // Such a reader continues with a read from its own position.
          const mayContinue = reader.position.index > this.#head;
          this.#resume(reader, mayContinue ? NOTHING : page);
        }
        break;
      }
      this.#dispatch(page.value);
      this.#head = page.value.through;
    }
    this.#head = null;
  }

  #dispatch({ changes, through, pageBytes }: Delivery): void {
    const byReader = this.#readers.distribute(changes);
    for (const reader of this.#wantsProgress) if (!byReader.has(reader)) byReader.set(reader, []);
    for (const [reader, own] of byReader)
      if (this.#parked.has(reader)) this.#resume(reader, ok({ changes: own, through, pageBytes }));
  }

  async #read(after: number, maxBytes: number, waitMs: number): Promise<Result<Delivery & { readonly more: boolean }>> {
    const { clock, client, failed } = this.#options;
    // A local read can complete without returning to the event loop, so a loop of them would stall the node. Yielding
    // also lets the readers of the last page call `next` again, so that they share this page.
    await new Promise<void>((resolve) => clock.soon(resolve));
    try {
      const deadline = new Deadline(clock, OUTAGE_MS, () => this.isIdle);
      const page = await client.read(this.#shard, { after, maxBytes, waitMs }, deadline);
      if (!page.ok) return page;
      const { events, through, more, stalenessMs } = page.value;
      this.#confirmedMs = clock.monotonicMs() - stalenessMs;
      // Such a page would serve no reader, so the readers that are behind would wait forever.
      if (through < after) throw new Error('invariant: a history page ends before its start');
      return ok({ changes: withPositions(decodeEvents(events)), through, more, pageBytes: events.length });
    } catch (error) {
      failed(error);
      return fail('internal', 'the change history could not be read');
    }
  }
}

/**
 * Gives each event the position just after it. The last event of an entry gets the end of that entry instead of a count
 * within it. Otherwise a trim up to that entry would expire the cursor of a watcher that has missed nothing.
 */
function withPositions(events: readonly HistoryEvent[]): Change[] {
  let skip = 0;
  return events.map((event, i) => {
    skip = events[i + 1]?.index === event.index ? skip + 1 : 0;
    return { event, position: { index: skip === 0 ? event.index : event.index - 1, skip } };
  });
}

/** The feeds that have readers. */
export class ShardFeeds {
  readonly #options: ShardFeedOptions;
  readonly #feeds = new Map<GroupId, ShardFeed>();

  constructor(options: ShardFeedOptions) {
    this.#options = options;
  }

  subscribe(shard: GroupId, reader: Reader): ShardFeed {
    const feed = this.#feeds.getOrInsertComputed(shard, () => new ShardFeed(shard, this.#options));
    feed.add(reader);
    return feed;
  }

  /** Fails the readers of each shard for which `check` returns a failure, without waiting for requests in flight. */
  failWhere(check: (shard: GroupId) => Failure | null): void {
    for (const [shard, feed] of this.#feeds) {
      const failure = check(shard);
      if (failure !== null) feed.failReaders(failure);
    }
  }

  unsubscribe(shard: GroupId, reader: Reader): void {
    const feed = this.#feeds.get(shard);
    feed?.remove(reader);
    if (feed?.isIdle) this.#feeds.delete(shard);
  }
}
