/** One open watch: sends the initial state if requested, then `synced`, then changes and periodic progress. */
import type { Timer } from '../../../raft/index.ts';
import { rangeOf } from '../../api/data/key-range.ts';
import type { ApiError, KeyRange, ListItem, RequestContext, WatchRequest, WatchStream } from '../../api/index.ts';
import { type Reservation, UNLIMITED } from '../../api/limits/allowance.ts';
import type { TurnBudget } from '../../api/turn-budget.ts';
import { type Cursor, type CursorCodec, UNSYNCED } from '../../api/watch/watch-cursor.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { ChangeMerger, type KeyEvent } from './change-merger.ts';
import { EventQueue } from './event-queue.ts';
import type { ShardSample } from './history-client.ts';
import type { RetentionSettings } from './retention.ts';
import type { ShardFeeds } from './shard-feed.ts';
import { StartLease } from './start-lease.ts';
import { type StartOptions, type StartPoint, startAtCursor, startNow } from './start-point.ts';

const PROGRESS_MS = { min: 250, max: 5_000 } as const;
/** With a short retention, `progress` comes sooner. The last cursor would otherwise expire before the next one is sent. */
const PROGRESS_PER_RETENTION = 4;
const PROGRESS_RETRY_MS = 500;
/** The memory for reading one shard. */
const READER_BYTES = 1_024;
/** The charge for a pinned view. It exceeds the real size, so that one client cannot use up a node's views. */
const VIEW_BYTES = 64 * 1024;
/** A page of the initial state holds at least one value, which is copied twice on its way to the queue. */
const pageBytesFor = (valueBytes = 0): number => 3 * (valueBytes + 64 * 1024);

export interface WatcherOptions extends StartOptions {
  readonly feeds: ShardFeeds;
  /** Shared by all watchers. One write can concern thousands, and serving them at once would block the node. */
  readonly turnBudget: TurnBudget;
  /** How far a replica may be behind for its pages to justify `progress`. */
  readonly progressLagMs: number;
  readonly settings: Pick<RetentionSettings, 'retentionMs'>;
  /** The cluster's Unix time. */
  readonly nowMs: () => number;
  readonly onClose: (watcher: Watcher) => void;
  readonly failed: (error: unknown) => void;
}

export class Watcher implements WatchStream {
  readonly #options: WatcherOptions;
  readonly #request: WatchRequest;
  readonly #codec: CursorCodec;
  readonly #context: RequestContext;
  readonly #queue: EventQueue;
  readonly #memory: Readonly<Record<'readers' | 'views' | 'page', Reservation>>;
  /** Null until the initial state is complete. */
  #merger: ChangeMerger | null = null;
  #progressTimer: Timer | null = null;
  #lease: StartLease | null = null;

  /** @param context its timeout limits each search for a start point */
  constructor(options: WatcherOptions, request: WatchRequest, codec: CursorCodec, context: RequestContext) {
    this.#options = options;
    this.#request = request;
    this.#codec = codec;
    this.#context = context;
    const allowance = context.allowance ?? UNLIMITED;
    // Pages, queued events and unread output share a category, so that clients that do not read hold up further pages.
    this.#queue = new EventQueue(request.encode, options.turnBudget, allowance.reservation('watch'));
    this.#memory = {
      readers: allowance.reservation('watch readers'),
      views: allowance.reservation('watch views'),
      page: allowance.reservation('watch'),
    };
  }

  /** Resolves to null once the watch is established, or to the reason why it cannot be. */
  async start(cursor: Cursor | null): Promise<ApiError | null> {
    const { filter, initial } = this.#request;
    const { timeoutMs, isCancelled, allowance = UNLIMITED } = this.#context;
    const deadline = new Deadline(
      this.#options.clock,
      timeoutMs,
      () => this.#queue.isEnded || isCancelled?.() === true,
    );
    const hasInitialState = cursor === UNSYNCED || (cursor === null && initial);
    const rejection = await this.#reserve(hasInitialState, deadline);
    if (rejection !== null) return rejection;
    const start =
      cursor === null || cursor === UNSYNCED
        ? await startNow(this.#options, filter, hasInitialState, { client: allowance.client, deadline })
        : await startAtCursor(this.#options, filter, cursor, deadline);
    if (!start.ok) return start.error;
    if (cursor === UNSYNCED) this.#send('reset');
    if (this.#progressTimer === null && !this.#queue.isEnded && !this.#request.omitsProgress) this.#scheduleProgress();
    this.#run(start.value).catch(this.#crashed);
    return null;
  }

  /** Resolves to the reason if the memory does not become available. */
  async #reserve(hasInitialState: boolean, deadline: Deadline): Promise<ApiError | null> {
    const { readers, views, page } = this.#memory;
    const { filter, valueBytes } = this.#request;
    const shards = filter.kind === 'prefix' ? this.#options.maps.map!.shards.length : 1;
    const reserve = async (reservation: Reservation, bytes: number): Promise<ApiError | null> =>
      (await reservation.reserve(bytes, deadline.remainingMs / 2)) ? null : reservation.rejection;
    if (!hasInitialState) return reserve(readers, shards * READER_BYTES);
    // An open stream waits for each page's memory without a timeout. Try now, while the watch can still be rejected.
    if ((await reserve(page, pageBytesFor(valueBytes))) !== null) return page.rejection;
    page.set(0);
    return (await reserve(readers, shards * READER_BYTES)) ?? reserve(views, shards * VIEW_BYTES);
  }

  get range(): KeyRange {
    return rangeOf(this.#request.filter);
  }

  next(): Promise<string | null> {
    return this.#queue.take();
  }

  shardsChanged(): void {
    this.#merger?.shardsChanged();
  }

  /** Ends the stream with an error, after the events that are already queued. */
  readonly end = (error: ApiError): void => {
    this.#queue.push({ kind: 'error', error });
    this.close();
  };

  close(): void {
    this.#queue.end();
    this.#progressTimer?.cancel();
    this.#lease?.close();
    this.#merger?.close();
    this.#options.onClose(this);
  }

  readonly #crashed = (error: unknown): void => {
    this.#options.failed(error);
    this.end({ code: 'internal', detail: 'the watch failed; see the log of this node' });
  };

  async #run({ cursor, pinned }: StartPoint): Promise<void> {
    const isComplete = await this.#sendInitialState(pinned);
    this.#memory.page.set(0);
    this.#memory.views.set(0);
    const queue = this.#queue;
    if (queue.isEnded) return;
    // A lost view cannot be pinned again at the same index, so the client must discard what it has and start over.
    if (!isComplete) {
      const error = await this.start(UNSYNCED);
      if (error !== null) this.end(error);
      return;
    }
    const { maps, feeds, turnBudget } = this.#options;
    const { filter } = this.#request;
    const emit = (event: KeyEvent): void => this.#sendChange(event);
    this.#merger = new ChangeMerger(
      {
        maps,
        feeds,
        turnBudget,
        filter,
        queue,
        memory: this.#memory.page,
        emit,
        end: this.end,
        crashed: this.#crashed,
      },
      cursor,
    );
    this.#send('synced');
  }

  /** Sends the pinned records. Returns false if a view was lost. */
  async #sendInitialState(pinned: readonly ShardSample[]): Promise<boolean> {
    if (pinned.length === 0) return true;
    const { clock, client } = this.#options;
    const { range } = this;
    const lagging = () => (this.#queue.isFull ? (this.#merger?.cursor.positions ?? []).map(([shard]) => shard) : []);
    const lease = new StartLease(clock, client, pinned, lagging);
    this.#lease?.close();
    this.#lease = lease;
    for (const sample of pinned) {
      for (let start: Buffer | null = range.start; start !== null;) {
        await this.#queue.waitForSpace();
        const next: Buffer | null | 'lost' = await this.#sendPage(sample, { ...range, start });
        if (next === 'lost') {
          lease.close();
          client.release(lease.unread);
          return false;
        }
        lease.hasProgressed = true;
        start = next;
      }
      lease.unread.delete(sample);
    }
    return true;
  }

  /** Returns the start of the next page. A method of its own, so that the page is not retained while the client reads. */
  async #sendPage(sample: ShardSample, range: KeyRange): Promise<Buffer | null | 'lost'> {
    const { client, turnBudget } = this.#options;
    const memory = this.#memory.page;
    const hasMemory = await memory.reserve(pageBytesFor(this.#request.valueBytes), Number.POSITIVE_INFINITY);
    // The wait fails only if the request has ended.
    if (!hasMemory) this.close();
    const page = this.#queue.isEnded ? null : await client.page(sample, range);
    if (page === null) return 'lost';
    if (!turnBudget.hasTime) await turnBudget.nextTurn();
    memory.set(0);
    for (const item of page.items) this.#sendPut(item, false);
    // A key from another node shares its memory with the whole response.
    return page.next && Buffer.from(page.next);
  }

  get #progressMs(): number {
    const shareMs = this.#options.settings.retentionMs / PROGRESS_PER_RETENTION;
    return Math.max(PROGRESS_MS.min, Math.min(PROGRESS_MS.max, shareMs));
  }

  #scheduleProgress(delayMs = this.#progressMs): void {
    const { clock, progressLagMs } = this.#options;
    this.#progressTimer = clock.after(delayMs, () => {
      // A client takes `progress` to mean that it has missed nothing, which only a current replica can confirm.
      if (this.#merger?.isCurrent(progressLagMs) === false) return this.#scheduleProgress(PROGRESS_RETRY_MS);
      if (!this.#queue.isFull) this.#send('progress');
      this.#scheduleProgress();
    });
  }

  #cursor(): string {
    return this.#codec.encode(this.#merger?.cursor ?? UNSYNCED);
  }

  #send(kind: 'synced' | 'reset' | 'progress'): void {
    this.#queue.push({ kind, cursor: this.#cursor() });
  }

  #sendChange(event: KeyEvent): void {
    const { kind, key } = event;
    if (kind === 'put') this.#sendPut({ key, ...event.record }, event.valueOmitted, event.isTouch);
    else this.#queue.push({ kind, cursor: this.#cursor(), key, revision: event.revision });
  }

  #sendPut(item: ListItem, valueOmitted: boolean, isTouch?: true): void {
    const expiresInMs = item.expiresMs === 0 ? null : Math.max(1, Math.ceil(item.expiresMs - this.#options.nowMs()));
    this.#queue.push({ kind: 'put', cursor: this.#cursor(), item: { expiresInMs, ...item }, valueOmitted, isTouch });
  }
}
