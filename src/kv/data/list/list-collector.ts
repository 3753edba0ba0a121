/** Collects the shard pages of one list: decides which shards to read and how much of each, and keeps the responses. */

import type { GroupId, NodeId } from '../../../raft/index.ts';
import { countSlots, intersectSlots, SLOT_COUNT, type SlotRanges, subtractSlots } from '../../../shardctrl/index.ts';
import { rangeUpTo } from '../../api/data/key-range.ts';
import type { ListRangeRequest, RequestContext } from '../../api/index.ts';
import { UNLIMITED } from '../../api/limits/allowance.ts';
import { hasReached } from '../../cluster/replica/session-position.ts';
import type { Deadline } from '../../cluster/rpc/deadline.ts';
import type { Retry } from '../../cluster/rpc/retry.ts';
import { type ListItem, slotsOfRange } from '../../storage/store/index.ts';
import { sessionIndexOf, stalenessBound } from '../routing/operation.ts';
import { readShard } from '../snapshot-reads/replica-reads.ts';
import type { Sample } from '../snapshot-reads/snapshot-read.ts';
import type { SnapshotOptions } from '../snapshot-reads/snapshot-service.ts';
import type { SnapshotPart } from '../views/view-methods.ts';
import { bytesOf, ListCoverage, type MergedPage } from './list-coverage.ts';
import { type ListMemory, PAGE_BYTES, READ_BYTES } from './list-memory.ts';
import type { ListObstacles } from './list-obstacles.ts';
import { listMethod, type PageRequest, type PageResponse } from './page-reader.ts';

/** The lower bound on a shard's share of a page. It saves further rounds when a hash tag puts all keys in one shard. */
const MIN_SHARE = { items: 16, bytes: 64 * 1024 } as const;
/** A list requests up to this multiple of its limit from all shards together. */
const ITEM_OVERFETCH = 16;
/**
 * The highest limit that a client can choose. Such pages are filled however their keys are spread over the shards. Counts
 * and scans have higher limits, but request no more items, and accept a short page because they go on to the next.
 */
const MAX_CLIENT_LIMIT = 1_000;
const MAX_READ_ITEMS = ITEM_OVERFETCH * (MAX_CLIENT_LIMIT + 1);
/**
 * How many keys the shards together scan for one page of a count. An atomic count can delay writes while a page is read,
 * and may have to read it several times within its timeout.
 */
const COUNT_KEYS = { max: 60_000, min: 15_000, perTimeoutMs: 12 } as const;
/** If conflicts last this long, the page is shortened. A slow node might never read it before its write barrier ends. */
const SLOW_COUNT_MS = 1_000;
/** An atomic count lists the keys that expire this soon, because its confirmation may have to drop them. */
const CONFIRMATION_MS = 2_000;
/** After numbers have proved unusable this often, shards list their keys, which can be cut and filtered. */
const MAX_RECOUNTS = 2;

/** What stays the same through all rounds of a list. */
export interface ListCall {
  readonly options: SnapshotOptions;
  readonly request: ListRangeRequest;
  readonly context: RequestContext;
  readonly deadline: Deadline;
  readonly retry: Retry;
  readonly isAtomic: boolean;
  /** The views to read instead of the shards' present state. */
  readonly views: readonly SnapshotPart[] | null;
}

/** Where a shard page was read, and why it ends where it does. */
type Source = Pick<Sample, 'shard' | 'node' | 'index'> & Pick<PageResponse, 'isSettled' | 'lock' | 'counted'>;

type TimedItem = ListItem & { readonly expiresInMs: number | null };
export type Coverage = ListCoverage<TimedItem, Source>;

export class ListCollector {
  readonly #call: ListCall;
  readonly #memory: ListMemory;
  readonly #obstacles: ListObstacles;
  readonly #slots: SlotRanges;
  #coverage: Coverage | null = null;
  /** Shards are read only for their `likelyShare`, until that has proved too little. */
  #isEstimating = true;
  /** Where later rounds stop: at a key that stayed locked, instead of waiting for it again, or where a count must end. */
  #stopAt: Buffer | null = null;
  #skippedBytes = 0;
  #recounts = 0;

  constructor(call: ListCall, memory: ListMemory, obstacles: ListObstacles) {
    this.#call = call;
    this.#memory = memory;
    this.#obstacles = obstacles;
    this.#slots = slotsOfRange(call.request);
    for (const shard of call.request.skippedShards ?? [])
      this.#slots = subtractSlots(this.#slots, call.options.maps.shard(shard)?.slots ?? []);
  }

  /** The pages so far. Null at first and after `dropAll`: memory must then be reserved before the next `collect`. */
  get coverage(): Coverage | null {
    return this.#coverage;
  }

  get missingSlots(): SlotRanges {
    return this.#coverage?.missing ?? this.#slots;
  }

  /** The shards that own missing slots. */
  get missingShards(): readonly { readonly id: GroupId; readonly slots: SlotRanges }[] {
    const { options, views } = this.#call;
    if (views === null) return options.maps.ownersOf(this.missingSlots);
    return views.flatMap(({ shard, slots }) =>
      intersectSlots(slots, this.missingSlots).length > 0 ? { id: shard, slots } : [],
    );
  }

  /** The size of what the shards have read for this list but not returned. */
  get skippedBytes(): number {
    return this.#skippedBytes;
  }

  /** Makes one attempt to read each shard that owns missing slots. */
  async collect(isFirstRound: boolean): Promise<void> {
    const { options, request, deadline, isAtomic } = this.#call;
    const { map } = options.maps;
    this.#coverage ??= new ListCoverage(this.#slots, request.reverse);
    this.#obstacles.failedShards = [];
    if (map === null || deadline.remainingMs === 0) return;
    const shardCount = Math.min((this.#call.views ?? map.shards).length, countSlots(this.#slots));
    const shards = this.missingShards;
    const share = shardShare(request, this.#stopAt, Math.min(shardCount, shards.length));
    // Every shard may have the same folders, so asking fewer shards for more would not fill such a page.
    const isFilled = request.limit <= MAX_CLIENT_LIMIT && request.folders === undefined;
    const wanted = isFilled ? shardShare(request, this.#stopAt, 1) : share;
    const isEstimated = this.#isEstimating && shardCount > 1 && request.folders === undefined;
    // Pages of several shards pass a read barrier when they are confirmed, so the first round tries without one.
    const freshness = shardCount > 1 && isFirstRound ? 'lagging' : 'current';
    await Promise.all(
      shards.map(async ({ id: shard, slots }) => {
        const limit = isEstimated ? Math.min(share.limit, likelyShare(request.limit, slots)) : share.limit;
        const page = await this.#read(
          shard,
          { ...share, limit },
          isAtomic ? freshness : undefined,
          this.#countShare(slots),
        );
        if (page?.isBusy) this.#obstacles.hadBusyReplica = true;
        if (page === null || page.isBusy) return void this.#obstacles.failedShards.push(shard);
        const lacksItems = limit < wanted.limit && page.items.length === limit;
        const lacksBytes = share.maxBytes < wanted.maxBytes && bytesOf(page.items) >= share.maxBytes;
        this.#onPage(shard, page, page.next !== null && page.lock === undefined && (lacksItems || lacksBytes));
      }),
    );
  }

  dropAll(): void {
    this.#coverage = null;
  }

  /**
   * If the merged page is short only because shards were asked for a share of it, drops the pages of the shards that may
   * have more of its keys and returns true.
   *
   * The next round divides the same total among these shards only. Each has filled its share with keys that fit the
   * page, and the shares add up to two pages or more, so their number about halves with each round.
   */
  dropUnderestimates(coverage: Coverage, { items, next }: MergedPage): boolean {
    const { limit } = this.#call.request;
    if (next === null || items.length === limit) return false;
    const cut = coverage.parts.filter(({ isCutShort }) => isCutShort);
    if (!cut.some((part) => part.next!.equals(next))) return false;
    const end = coverage.furthestEnd(limit, PAGE_BYTES);
    const lacking = cut.filter((part) => coverage.isBefore(part.next!, end));
    for (const part of lacking) coverage.remove(part);
    this.#isEstimating = false;
    return lacking.length > 0;
  }

  /** If the merged page ends at a lock that is worth waiting for, drops the pages that end there and returns true. */
  dropContended(coverage: Coverage, { next }: MergedPage): boolean {
    const contended = contendedAt(coverage, next);
    for (const part of contended) coverage.remove(part);
    return contended.length > 0;
  }

  /** If shards have counted keys beyond the merged page, drops their pages to count up to its end, and returns true. */
  dropOvershoots(coverage: Coverage, { next }: MergedPage): boolean {
    // A contended lock does not end the page: see `dropContended`.
    if (next === null || contendedAt(coverage, next).length > 0) return false;
    const beyond = coverage.parts.filter(({ source }) => source.counted?.end.compare(next) === 1);
    if (beyond.length === 0) return false;
    for (const part of beyond) coverage.remove(part);
    this.#stopAt = next;
    this.#recounts++;
    return true;
  }

  /** If keys that a shard has counted may have expired by its clock, drops its page and returns true. */
  dropOutdatedCount(coverage: Coverage, part: Coverage['parts'][number], clockMs: number): boolean {
    if (clockMs <= (part.source.counted?.expiryMs ?? clockMs)) return false;
    coverage.remove(part);
    this.#recounts++;
    return true;
  }

  /** Makes later rounds stop before the first locked key that a shard has reported. */
  stopAtFirstLock(coverage: Coverage): void {
    for (const { source, next } of coverage.parts) {
      if (source.lock !== undefined && coverage.isBefore(next!, this.#stopAt)) this.#stopAt = next;
    }
  }

  /** Returns how much the shard that owns `slots` may count, or undefined if it must list its keys. */
  #countShare(slots: SlotRanges): PageRequest['count'] {
    const { options, request, context, deadline, retry, isAtomic } = this.#call;
    if (!request.isCount || request.reverse) return undefined;
    // If scans are too slow, the shards list fewer keys instead. A retry after a cutover keeps counting, because listing
    // takes so long that it would conflict with the plan's next cutover.
    if (retry.timeouts > 0 || this.#obstacles.hadBusyReplica || this.#recounts >= MAX_RECOUNTS) return undefined;
    const isRepeated = this.#obstacles.hasConflict || retry.attempt > 1;
    const isSlow = isRepeated && context.timeoutMs - deadline.remainingMs > SLOW_COUNT_MS;
    const maxKeys = isSlow ? COUNT_KEYS.min : COUNT_KEYS.max;
    const keys = Math.min(maxKeys, Math.max(COUNT_KEYS.min, COUNT_KEYS.perTimeoutMs * context.timeoutMs));
    const share = countSlots(intersectSlots(slots, this.#slots)) / countSlots(this.#slots);
    return {
      maxKeys: Math.max(1, Math.ceil(keys * share)),
      expiryMs: Math.ceil(options.clusterClock.nowMs() + (isAtomic ? CONFIRMATION_MS : 1)),
    };
  }

  #read(shard: GroupId, range: PageRequest['request'], atomic: PageRequest['atomic'], count: PageRequest['count']) {
    const { options, request, context } = this.#call;
    const { client } = context.allowance ?? UNLIMITED;
    const part = this.#call.views?.find((each) => each.shard === shard);
    if (part !== undefined) return this.#readView(part, { shard, client, request: range, ...(count && { count }) });
    const maxStalenessMs = stalenessBound(request);
    const sessionIndex = sessionIndexOf(request, context, shard) ?? undefined;
    return readShard(
      options,
      this.#call,
      listMethod,
      { shard, client, request: range, maxStalenessMs, sessionIndex, atomic, ...(count && { count }) },
      (replica) => maxStalenessMs !== null || hasReached(replica, sessionIndex ?? null),
    );
  }

  async #readView({ node, view, position }: SnapshotPart, page: Omit<PageRequest, 'timeoutMs' | 'maxStalenessMs'>) {
    const build = (timeoutMs: number): PageRequest => ({ ...page, view, maxStalenessMs: null, timeoutMs });
    const result = await this.#call.retry.request(node, listMethod, build);
    if (result.kind !== 'reply') return null;
    if (result.value === null) this.#obstacles.lostViewNode = node;
    return result.value && { ...result.value, node, position };
  }

  #onPage(shard: GroupId, page: PageResponse & { readonly node: NodeId }, isCutShort: boolean): void {
    const { request, context, deadline, isAtomic } = this.#call;
    const { node, index, isSettled, next, counted } = page;
    context.session?.observe(page.position);
    // For the first half of its timeout, an atomic list waits for a lock instead of returning a page that ends there.
    const waitsForLock = isAtomic && page.lock === 'contended' && deadline.remainingMs > context.timeoutMs / 2;
    const lock = waitsForLock ? 'contended' : page.lock && 'stuck';
    // A page that ends where it begins would not advance the client's cursor, so its slots stay missing.
    const origin = request.reverse ? request.end : request.start;
    if (!waitsForLock && origin !== null && next?.equals(origin)) this.#obstacles.lockedShard ??= shard;
    else this.#keep(page, { shard, node, index, isSettled, lock, counted }, isCutShort);
  }

  /** Keeps the page if there is memory for it. Otherwise drops all pages, and the list starts over with more memory. */
  #keep(page: PageResponse, source: Source, isCutShort: boolean): void {
    const { options, request } = this.#call;
    const coverage = this.#coverage;
    if (coverage === null) return;
    // If a slot has moved, two shards can both report it. Its keys cannot be taken out of a number or a folder.
    const isIndivisible = page.counted !== undefined || request.folders !== undefined;
    if (isIndivisible && intersectSlots(page.served, subtractSlots(this.#slots, coverage.missing)).length > 0) {
      if (intersectSlots(page.served, coverage.missing).length === 0) return;
      if (page.counted) this.#recounts++;
      else this.dropAll();
      return;
    }
    this.#skippedBytes += page.skippedBytes ?? 0;
    // TTLs are computed on arrival. After a wait for slower shards, a key renewed meanwhile would seem to have expired.
    const items = withTimeLeft(page.items, options.clusterClock.earliestMs());
    coverage.add({ served: page.served, items, next: page.next ?? this.#stopAt }, source, isCutShort);
    // A shard returns its first value even if that exceeds its share, so the total can exceed what was requested.
    if (coverage.bytes > READ_BYTES) coverage.prune(request.limit, PAGE_BYTES);
    if (!this.#memory.tryFit(coverage.bytes)) this.dropAll();
  }
}

const contendedAt = ({ parts }: Coverage, next: Buffer | null) =>
  parts.filter((part) => part.source.lock === 'contended' && next !== null && part.next?.equals(next));

/**
 * Returns the most that one shard is asked for. Merging full pages from a thousand shards would block this node long
 * enough to trigger elections.
 */
function shardShare(request: ListRangeRequest, stopAt: Buffer | null, shardCount: number): PageRequest['request'] {
  const { limit, keysOnly, reverse, folders } = request;
  const share = (total: number, min: number): number => Math.max(min, Math.ceil(total / shardCount));
  return {
    ...rangeUpTo(request, stopAt),
    limit: Math.min(limit + 1, share(Math.min(MAX_READ_ITEMS, ITEM_OVERFETCH * (limit + 1)), MIN_SHARE.items)),
    maxBytes: Math.min(PAGE_BYTES, share(READ_BYTES, MIN_SHARE.bytes)),
    keysOnly,
    reverse,
    ...(folders && { folders }),
  };
}

/** Estimates how many of `keys` consecutive keys hash to `slots`. It is too low once in several hundred times. */
function likelyShare(keys: number, slots: SlotRanges): number {
  const share = countSlots(slots) / SLOT_COUNT;
  // The mean of the binomial distribution plus three standard deviations, and 3 more to allow for its skew.
  return Math.ceil(keys * share + 3 * Math.sqrt(keys * share * (1 - share))) + 3;
}

/** Changes the items in place, because copying them is a large part of a list's cost. */
function withTimeLeft(items: readonly ListItem[], nowMs: number): readonly TimedItem[] {
  for (const item of items as readonly (ListItem & { expiresInMs: number | null })[])
    item.expiresInMs = item.expiresMs === 0 ? null : Math.max(1, item.expiresMs - nowMs);
  return items as readonly TimedItem[];
}
