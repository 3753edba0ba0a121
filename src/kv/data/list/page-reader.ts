/** Reads one shard's page of a list from a local replica, for this node or a peer. */

import * as z from 'zod';
import { readBarrier } from '../../../raft/index.ts';
import { NO_SLOTS } from '../../../shardctrl/index.ts';
import { rangeUpTo } from '../../api/data/key-range.ts';
import type { KeyRange } from '../../api/index.ts';
import { TurnBudget } from '../../api/turn-budget.ts';
import { awaitRangeUnlock } from '../../cluster/executor/locked-reads.ts';
import { hasReached, positionOf } from '../../cluster/replica/session-position.ts';
import { readState } from '../../cluster/replica/state-access.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { Semaphore } from '../../cluster/rpc/semaphore.ts';
import { defineMethod, Method } from '../../cluster/rpc/typed-rpc.ts';
import { type ListPage, type ListRequest, nameRange, type RecordSource } from '../../storage/store/index.ts';
import { goneKeys } from '../snapshot-reads/gone-keys.ts';
import { matcherOf } from '../snapshot-reads/snapshot-methods.ts';
import { isFresh, type SnapshotService } from '../snapshot-reads/snapshot-service.ts';
import type { ViewHolder } from '../views/view-holder.ts';
import { type ViewReference, viewSchema } from '../views/view-methods.ts';

/** Limit on concurrent page reads on this node, including those for peers. */
const MAX_READS = 4;
/** Counts take longer, so they have their own limit and do not make lists wait. */
const MAX_COUNTS = 3;
/** A count first lists this share of its limit. That completes a small range, often from the cache. */
const SAMPLE_SHARE = 0.03;
/** A slow scan ends after this share of the timeout. That is a last resort, because the other shards must then count again. */
const SCAN_TIME_SHARE = 0.7;
/** The engine reads the values of counted keys too. This limits their size per page, as estimated from the sample. */
const MAX_COUNT_BYTES = 64 * 1024 * 1024;
/** The time to read a page is estimated from its size, plus fixed costs per item and per page. */
const BYTES_PER_MS = 210_000;
const ITEM_BYTES = 1024;
const PAGE_BYTES = 32 * ITEM_BYTES;

/** See `CountRequest`. */
type CountShare = Readonly<Record<'maxKeys' | 'expiryMs', number>>;

/** Sent to peers with these property names. */
export interface PageRequest {
  readonly shard: number;
  /** Clients take turns at reading pages. */
  readonly client: string;
  readonly request: ListRequest & KeyRange;
  /** Null for a linearizable or session read. */
  readonly maxStalenessMs: number | null;
  /** Present for a session read. */
  readonly sessionIndex?: number | undefined;
  /** Present for an atomic page. A `lagging` one needs no read barrier, and must then be confirmed. */
  readonly atomic?: 'current' | 'lagging' | undefined;
  /** Present if keys may be counted instead of listed. */
  readonly count?: CountShare | undefined;
  /** Present to read a view of a snapshot. A null response then means that the view is lost. */
  readonly view?: ViewReference | undefined;
  readonly timeoutMs: number;
}

export interface PageResponse extends ListPage {
  /** The result of `positionOf`. */
  readonly position: string;
  /** For an atomic page, the result of `SnapshotService.mark`. */
  readonly index: number;
  /** The page is atomic without a confirmation, provided that no other is merged with it. */
  readonly isSettled: boolean;
  /** Present if a key that stayed locked ends the page. See `SnapshotService.isStuck`. */
  readonly lock?: 'stuck' | 'contended' | undefined;
  /** Present if nothing was read, because the client's turn did not come in time. */
  readonly isBusy?: true | undefined;
}

/** The fields of a response that has not been read from a replica's present state. */
const NO_POSITION = { position: '', index: 0, isSettled: false } as const;
const BUSY: PageResponse = { items: [], served: NO_SLOTS, next: null, ...NO_POSITION, isBusy: true };

export const bytes = z
  .instanceof(Uint8Array)
  .transform((b): Buffer => Buffer.from(b.buffer, b.byteOffset, b.byteLength));

const requestSchema: z.ZodType<PageRequest> = z.object({
  shard: z.number(),
  client: z.string(),
  request: z.object({
    start: bytes,
    end: bytes.nullable(),
    limit: z.number(),
    maxBytes: z.number(),
    keysOnly: z.boolean(),
    reverse: z.boolean().optional(),
    folders: z.object({ prefixBytes: z.number(), delimiter: bytes }).optional(),
  }),
  maxStalenessMs: z.number().nullable(),
  sessionIndex: z.number().optional(),
  atomic: z.enum(['current', 'lagging']).optional(),
  count: z.object({ maxKeys: z.number(), expiryMs: z.number() }).optional(),
  view: viewSchema.optional(),
  timeoutMs: z.number(),
});

export const listItemSchema = z.object({
  key: bytes,
  value: bytes,
  contentType: z.string(),
  revision: z.number(),
  version: z.number(),
  expiresMs: z.number(),
  folderBytes: z.number().optional(),
  lease: z.string().optional(),
  stamp: z
    .object({
      isCounter: z.boolean(),
      createdMs: z.number(),
      previousMs: z.number(),
      appendedMs: z.number(),
      forks: z.string(),
    })
    .optional(),
});

/** Null if the replica cannot serve the request now. */
const pageSchema: z.ZodType<PageResponse | null> = z
  .object({
    items: z.array(listItemSchema),
    served: z.array(z.tuple([z.number(), z.number()])),
    next: bytes.nullable(),
    counted: z.object({ keys: z.number(), end: bytes, expiryMs: z.number() }).optional(),
    skippedBytes: z.number().optional(),
    position: z.string(),
    index: z.number(),
    isSettled: z.boolean(),
    lock: z.enum(['stuck', 'contended']).optional(),
    isBusy: z.literal(true).optional(),
  })
  .nullable();

export const listMethod = defineMethod(Method.List, requestSchema, pageSchema);

const estimatedMs = ({ items, skippedBytes = 0 }: ListPage): number =>
  items.reduce((sum, { value }) => sum + ITEM_BYTES + value.length, PAGE_BYTES + skippedBytes) / BYTES_PER_MS;

/** Reads a page once `queue` admits it. Resolves to null if that takes too long, or the replica can no longer serve it. */
type InTurn = (queue: Semaphore, readPage: () => Promise<ListPage>) => Promise<ListPage | null>;

export class PageReader {
  readonly #snapshots: SnapshotService;
  readonly #views: ViewHolder;
  readonly #reads = new Semaphore(MAX_READS);
  readonly #counts = new Semaphore(MAX_COUNTS);
  /** A cached page needs no I/O, so a queue of such reads would otherwise block the event loop until it is empty. */
  readonly #turnBudget: TurnBudget;

  constructor(snapshots: SnapshotService, views: ViewHolder) {
    this.#snapshots = snapshots;
    this.#views = views;
    this.#turnBudget = new TurnBudget(snapshots.options.clock);
  }

  read(list: PageRequest): Promise<PageResponse | null> {
    if (list.view === undefined) return this.#readReplica(list);
    return this.#views.read(list.view, async (source) => {
      const page = await this.#readInTurn(source, list, list.request, () => true);
      return page === 'busy' ? BUSY : { ...page!, ...NO_POSITION };
    });
  }

  async #readReplica(list: PageRequest): Promise<PageResponse | null> {
    const { host, clock, clusterClock, maps } = this.#snapshots.options;
    const replica = host.get(list.shard);
    if (replica === undefined || replica.halted) return null;
    const { request, atomic, maxStalenessMs: staleMs } = list;
    // Keys that expired by this time may be omitted. It is read before the barrier, so that any timely renewal of such
    // a key is either in the page or still in the leader's log.
    const overdueMs = staleMs === null ? clusterClock.overdueMs() : 0;
    const isRecentEnough = atomic === 'lagging' ? isFresh(replica) : hasReached(replica, list.sessionIndex ?? null);
    if (staleMs !== null) await replica.keepCurrent();
    const needsBarrier = staleMs === null ? !isRecentEnough : replica.stalenessMs() > staleMs;
    if (needsBarrier) {
      // A leader can refresh its state with a read barrier.
      if (staleMs !== null && !replica.isLeader) return null;
      if (!(await readBarrier(replica, clock, list.timeoutMs))) return null;
    }
    const isGone = needsBarrier && replica.isLeader ? goneKeys(replica, overdueMs) : null;
    const page = await readState(host, replica, async (machine) => {
      const blocker = staleMs === null ? await awaitRangeUnlock(clock, replica, request) : null;
      const locked = blocker?.bound ?? null;
      const isReadable = (hasWaited: boolean): boolean => {
        const tooOld = hasWaited && staleMs !== null && !replica.isLeader && replica.stalenessMs() > staleMs;
        // A state machine that has failed or was replaced may have applied only part of a round of entries.
        return !tooOld && replica.failure === null && replica.machine === machine;
      };
      if (replica.halted || replica.machine !== machine) return null;
      const index = atomic === undefined ? 0 : this.#snapshots.mark(replica, list.timeoutMs);
      const lockedAtMark = atomic === 'current' ? [...machine.txns.locks.keys()] : [];
      // The page ends before a key that stays locked.
      const range = { ...request, ...rangeUpTo(request, locked) };
      const read = await this.#readInTurn(machine, list, range, isReadable);
      if (read === null || read === 'busy') return read && BUSY;
      const next = read.next ?? locked;
      // A transaction that had a lock when the page was read may have committed before a write that the page shows.
      const wasUnlocked = (): boolean => {
        const matches = matcherOf(nameRange(rangeUpTo(request, next)));
        return !lockedAtMark.some(matches) && machine.recent.find('locked', index, matches, NO_SLOTS) === null;
      };
      const isSettled = atomic === 'current' && wasUnlocked();
      const response: PageResponse = { ...read, next, position: positionOf(replica, maps), index, isSettled };
      if (read.next !== null || blocker === null) return response;
      return { ...response, lock: this.#snapshots.isStuck(blocker.holder) ? 'stuck' : 'contended' } as const;
    });
    // A shard that cannot commit, for example with a full disk, still holds expired keys. Only its confirmed leader can
    // tell them from keys whose renewal is on its way.
    if (page === null || !page.items.some(({ expiresMs }) => expiresMs !== 0 && expiresMs <= overdueMs)) return page;
    if (isGone !== null) return { ...page, items: page.items.filter((item) => !isGone(item)) };
    if (!replica.isLeader || needsBarrier) return null;
    return this.#readReplica({ ...list, sessionIndex: undefined, atomic: atomic && 'current' });
  }

  /** Resolves to null if the source is no longer readable when the client's turn comes. */
  async #readInTurn(
    source: RecordSource,
    list: PageRequest,
    range: ListRequest,
    isReadable: (hasWaited: boolean) => boolean,
  ): Promise<ListPage | 'busy' | null> {
    const { host, clock } = this.#snapshots.options;
    let hadTurn = false;
    // Queue for at most half of the timeout, leaving the rest for the read.
    const queueing = new Deadline(clock, list.timeoutMs / 2);
    const inTurn: InTurn = (queue, readPage) => {
      hadTurn = false;
      return queue.run(list.client, queueing, async (hasWaited) => {
        hadTurn = true;
        if (!isReadable(hasWaited)) return null;
        const page = await host.disk.track('state', readPage());
        this.#turnBudget.spend(estimatedMs(page));
        if (!this.#turnBudget.hasTime) await this.#turnBudget.nextTurn();
        return page;
      });
    };
    const page = await (list.count === undefined
      ? inTurn(this.#reads, () => source.listPage(range))
      : this.#count(source, { ...range, ...list.count }, list.timeoutMs, inTurn));
    return page ?? (hadTurn ? null : 'busy');
  }

  async #count(source: RecordSource, range: ListRequest & CountShare, timeoutMs: number, inTurn: InTurn) {
    const deadline = new Deadline(this.#snapshots.options.clock, timeoutMs * SCAN_TIME_SHARE);
    const limit = Math.ceil(range.limit * SAMPLE_SHARE);
    const page = await inTurn(this.#reads, () => source.listPage({ ...range, limit }));
    if (page === null || page.next === null) return page;
    // Rounded to a power of two, so that shards with similar values count equally far.
    const rowBytes = 2 ** Math.ceil(Math.log2((page.skippedBytes ?? 1) / Math.max(1, page.items.length)));
    const maxKeys = Math.min(range.maxKeys, Math.ceil(MAX_COUNT_BYTES / rowBytes));
    return inTurn(this.#counts, () => source.countPage({ ...range, maxKeys, hasTime: () => !deadline.isExpired() }));
  }
}
