/**
 * Lists a key range across all shards. Each shard returns a page and the slots it served; the owners of missing slots
 * are retried until every slot is covered. For an atomic page, the shards must then confirm the range that it covers.
 */

import type { GroupId } from '../../../raft/index.js';
import {
  ALL_SLOTS,
  countSlots,
  intersectSlots,
  SLOT_COUNT,
  type SlotRanges,
  slotOfKey,
} from '../../../shardctrl/index.js';
import { prefixSuccessor } from '../../api/data/key-range.js';
import type { ApiError, KeyRange, ListOutcome, ListRangeRequest, RequestContext } from '../../api/index.js';
import { OVER_BUDGET, type Reservation, UNLIMITED } from '../../api/limits/allowance.js';
import { hasReached } from '../../cluster/replica/session-position.js';
import { Deadline } from '../../cluster/rpc/deadline.js';
import { Retry, type RetryPolicy } from '../../cluster/rpc/retry.js';
import type { ListItem } from '../../storage/store/index.js';
import { conflictError, readShard, unavailableError } from '../snapshot/replica-reads.js';
import type { Conflict } from '../snapshot/snapshot-methods.js';
import { type Sample, SnapshotRead } from '../snapshot/snapshot-read.js';
import type { SnapshotService } from '../snapshot/snapshot-service.js';
import { ListCoverage, type MergedPage } from './list-coverage.js';
import { lockedError, sessionIndexOf, stalenessBound } from './operation.js';
import { listMethod, PageReader, type PageResponse, rangeUpTo, selectionOf } from './page-reader.js';

/** A page may end early at this size (docs/api.md). */
const PAGE_BYTES = 4 * 1024 * 1024;
/**
 * Each shard is read only for its share of a page: full pages from a thousand shards would block this node long enough
 * to trigger elections. The minimum keeps pages useful when a hash tag puts all keys in one shard.
 */
const MIN_SHARE = { items: 16, bytes: 64 * 1024 } as const;
/** All shards together are read for this multiple of the page. */
const OVERFETCH = { items: 16, bytes: 2 } as const;
/** Counts have larger pages than lists, but read no more than the largest list. */
const MAX_READ_ITEMS = OVERFETCH.items * 1_001;
/** The timeout doubles after every second timeout, by which time more than one replica has been tried. */
const RETRY: RetryPolicy = {
  delayMs: 25,
  maxDelayMs: 250,
  attemptMs: (timeouts) => 2_000 * 2 ** Math.floor(timeouts / 2),
};
/**
 * A list reserves what its client's recent lists have needed, within these bounds. The largest has room for the pages
 * of all shards, and the smallest limits the number of concurrent lists.
 */
const RESERVED_BYTES = { min: 128 * 1024, max: (OVERFETCH.bytes + 1) * PAGE_BYTES } as const;

type TimedItem = ListItem & { readonly expiresInMs: number | null };
type Source = Pick<Sample, 'shard' | 'node' | 'index'> &
  Pick<PageResponse, 'isSettled' | 'lock'> & {
    /** The page ends at an estimate of the shard's share. */
    readonly isCutShort: boolean;
  };
type Coverage = ListCoverage<TimedItem, Source>;

/** The state of one list across its rounds. A round makes one attempt on every shard that owns missing slots. */
interface Listing {
  readonly request: ListRangeRequest;
  readonly context: RequestContext;
  readonly deadline: Deadline;
  readonly retry: Retry;
  readonly snapshot: SnapshotRead;
  readonly isAtomic: boolean;
  /** The slots that can have keys of the range. */
  readonly slots: SlotRanges;
  /** Each shard is read only for the keys that it probably has in the page. False once that has been too few. */
  isEstimating: boolean;
  /** The first shard whose page made no progress, because a transaction holds the first key of the range. */
  lockedOn?: GroupId;
  /** Where a key that stayed locked ends the page. Further rounds stop there, instead of waiting for it again. */
  stopAt: Buffer | null;
  /** The end of the range whose writes are held. */
  barrierEnd?: Buffer | null;
  /** The shards that did not respond in the last round. */
  failedShards: GroupId[];
  /** The last complete page was not confirmed because of a conflict. */
  hasConflict: boolean;
  /** The last confirmation found nothing but expired keys, and those have been dropped. */
  hasDroppedExpired: boolean;
  /** A shard was not read in some round, because other lists took the turns. */
  wasCrowdedOut: boolean;
  /** `Allowance.shortages` when the list arrived. */
  readonly shortages: number;
  /** Null once the pages have outgrown the memory that was available. */
  coverage: Coverage | null;
  readonly memory: Reservation;
  reservedBytes: number;
  skippedBytes: number;
}

/** If all keys of the range begin with the same complete hash tag, they have one slot. */
function slotsOfRange({ start, end }: KeyRange): SlotRanges {
  const open = start.indexOf('{');
  const close = open < 0 ? -1 : start.indexOf('}', open);
  if (close <= open + 1 || end === null) return ALL_SLOTS;
  const tagged = start.subarray(0, close + 1);
  return end.compare(prefixSuccessor(tagged)!) <= 0 ? [[slotOfKey(tagged), slotOfKey(tagged)]] : ALL_SLOTS;
}

/** Returns how many of `keys` consecutive keys the slots have at most, in all but one of several hundred cases. */
function likelyShare(keys: number, slots: SlotRanges): number {
  const share = countSlots(slots) / SLOT_COUNT;
  // The mean and three standard deviations of the binomial distribution. The rest allows for its skew.
  return Math.ceil(keys * share + 3 * Math.sqrt(keys * share * (1 - share))) + 3;
}

export class ListService {
  readonly #snapshots: SnapshotService;

  constructor(snapshots: SnapshotService) {
    this.#snapshots = snapshots;
    const pages = new PageReader(snapshots);
    snapshots.options.rpc.serve(listMethod, (request) => pages.read(request));
  }

  async list(request: ListRangeRequest, context: RequestContext): Promise<ListOutcome> {
    const { options } = this.#snapshots;
    const deadline = new Deadline(options.clock, context.timeoutMs, context.isCancelled);
    const retry = new Retry(options, deadline, RETRY, context.span);
    const allowance = context.allowance ?? UNLIMITED;
    const listing: Listing = {
      request,
      context,
      deadline,
      retry,
      snapshot: new SnapshotRead(this.#snapshots, deadline, retry),
      isAtomic: request.consistency === 'linearizable' && request.atomic !== false,
      slots: slotsOfRange(request),
      isEstimating: true,
      stopAt: null,
      failedShards: [],
      hasConflict: false,
      hasDroppedExpired: false,
      wasCrowdedOut: false,
      shortages: allowance.shortages,
      coverage: null,
      memory: allowance.reservation('list'),
      reservedBytes: 0,
      skippedBytes: 0,
    };
    try {
      return await this.#run(listing);
    } finally {
      listing.snapshot.release();
      listing.memory.set(0);
    }
  }

  async #run(listing: Listing): Promise<ListOutcome> {
    const { maps } = this.#snapshots.options;
    const { request, memory, deadline, snapshot } = listing;
    let minBytes: number = RESERVED_BYTES.min;
    // Lists that finish while this one waits can lower the estimate.
    const estimate = (): number => {
      listing.reservedBytes = Math.max(minBytes, memory.recentBytes ?? RESERVED_BYTES.max);
      return listing.reservedBytes;
    };
    let restore = maps.map?.restore;
    for (let hasTime = true; hasTime; ) {
      if (listing.coverage === null) {
        const hasMemory = await memory.reserve(estimate, deadline.remainingMs / 2);
        if (!hasMemory) return { kind: 'failed', error: OVER_BUDGET };
        listing.coverage = new ListCoverage(listing.slots, request.reverse);
        listing.hasDroppedExpired = false;
        minBytes = RESERVED_BYTES.max;
      }
      await this.#runRound(listing.coverage.missing, listing);
      // Pages from before and after a restore would together show only part of it.
      if (restore?.id !== maps.map?.restore?.id || restore?.phase !== maps.map?.restore?.phase) {
        listing.coverage = null;
        restore = maps.map?.restore;
      }
      const { coverage } = listing;
      if (coverage?.complete) {
        const page = coverage.merge(request.limit, PAGE_BYTES);
        if (this.#dropUnderestimates(coverage, page, listing)) continue;
        const shards = coverage.parts.map(({ source }) => source.shard);
        const conflicts = listing.isAtomic ? await this.#confirm(coverage, page.next, listing) : [];
        listing.hasDroppedExpired = coverage.complete;
        if (conflicts.length === 0 && coverage.complete) {
          // What was read but not returned counts too, so that few such lists run at once.
          memory.record(Math.min(RESERVED_BYTES.max, 2 * coverage.bytes + listing.skippedBytes));
          if (listing.isAtomic) snapshot.count('list');
          return { kind: 'page', ...page };
        }
        if (listing.failedShards.length === 0) {
          listing.hasConflict = true;
          hasTime = await snapshot.prepareRetry(conflicts, this.#barrierRange(coverage, page.next, listing), shards);
          continue;
        }
      }
      if (maps.restoreError !== null) return { kind: 'failed', error: maps.restoreError };
      // The deadline cuts the last round short, so that its shards only seem to be unavailable.
      listing.hasConflict &&= deadline.isExpired();
      hasTime = await snapshot.awaitShards();
    }
    return { kind: 'failed', error: this.#timeoutError(listing) };
  }

  /** Returns true if the page is short because a shard had more than its expected share. Those are then read again. */
  #dropUnderestimates(coverage: Coverage, { items, next }: MergedPage, listing: Listing): boolean {
    if (!listing.isEstimating || next === null || items.length === listing.request.limit) return false;
    const cut = coverage.parts.filter(({ source }) => source.isCutShort);
    if (!cut.some((part) => part.next?.equals(next))) return false;
    for (const part of cut) coverage.remove(part);
    listing.isEstimating = false;
    return true;
  }

  /** Confirms the range of a page that ends at `next`, and removes from `coverage` whatever is not confirmed. */
  async #confirm(coverage: Coverage, next: Buffer | null, listing: Listing): Promise<Conflict[]> {
    const parts = [...coverage.parts];
    const contended = parts.filter(
      (part) => part.source.lock === 'contended' && next !== null && part.next?.equals(next),
    );
    for (const part of contended) coverage.remove(part);
    if (contended.length > 0) return ['locked'];
    for (const { source, next: bound } of parts) {
      if (source.lock !== undefined && coverage.isBefore(bound!, listing.stopAt)) listing.stopAt = bound;
    }
    if (parts.length === 1 && parts[0]!.source.isSettled) return [];
    const selection = selectionOf(rangeUpTo(listing.request, next));
    const verdicts = await listing.snapshot.confirm(
      parts.map(({ source: { shard, node, index }, slots }) => ({ shard, node, index, slots, selection })),
    );
    return parts.flatMap((part, i) => {
      const verdict = verdicts[i]!;
      if (verdict === null) listing.failedShards.push(part.source.shard);
      if (verdict === null || verdict.conflict !== null) {
        coverage.remove(part);
        return verdict?.conflict ?? [];
      }
      // A key may have expired before or after a write that another shard's confirmation has missed. One more
      // confirmation rules that out. It ignores further expiries, or it would never end where keys expire all the time.
      if (listing.hasDroppedExpired) return [];
      const hasExpired = ({ expiresMs }: TimedItem): boolean => expiresMs !== 0 && expiresMs <= verdict.clockMs;
      const isInPage = part.items.some((item) => hasExpired(item) && coverage.isBefore(item.key, next));
      coverage.removeItems(part, hasExpired);
      return isInPage ? 'expired' : [];
    });
  }

  /** The range never shrinks, or writes that it has let go could undo the next round. */
  #barrierRange(coverage: Coverage, next: Buffer | null, listing: Listing) {
    const { barrierEnd = next } = listing;
    const upTo = barrierEnd === null || !coverage.isBefore(barrierEnd, next) ? barrierEnd : next;
    if (listing.snapshot.willSetBarrier) listing.barrierEnd = upTo;
    return selectionOf(rangeUpTo(listing.request, upTo));
  }

  /** Keeps the page if there is memory for it. Otherwise the list drops all its pages, and starts over with more. */
  #addPage(page: PageResponse, source: Source, listing: Listing): void {
    const { coverage, memory } = listing;
    if (coverage === null) return;
    listing.skippedBytes += page.skippedBytes ?? 0;
    coverage.add({ ...page, items: this.#withTimeLeft(page.items) }, source);
    // Each shard returns at least one value, however many shards there are.
    if (coverage.bytes > OVERFETCH.bytes * PAGE_BYTES) coverage.prune(listing.request.limit, PAGE_BYTES);
    if (Math.min(coverage.bytes, RESERVED_BYTES.max) <= listing.reservedBytes) return;
    listing.reservedBytes = RESERVED_BYTES.max;
    memory.record(RESERVED_BYTES.max);
    if (!memory.trySet(RESERVED_BYTES.max)) listing.coverage = null;
  }

  /** Reads a page from every shard that owns missing slots. */
  async #runRound(missing: SlotRanges, listing: Listing): Promise<void> {
    const { options } = this.#snapshots;
    const { map } = options.maps;
    const { request, context, stopAt } = listing;
    listing.failedShards = [];
    if (map === null || listing.deadline.remainingMs === 0) return;
    const { limit, keysOnly, reverse } = request;
    const maxStalenessMs = stalenessBound(request);
    const shardCount = Math.min(map.shards.length, countSlots(listing.slots));
    const share = (all: number, min: number): number => Math.max(min, Math.ceil(all / shardCount));
    const range = {
      ...rangeUpTo(request, stopAt),
      limit: Math.min(limit + 1, share(Math.min(MAX_READ_ITEMS, OVERFETCH.items * (limit + 1)), MIN_SHARE.items)),
      maxBytes: Math.min(PAGE_BYTES, share(OVERFETCH.bytes * PAGE_BYTES, MIN_SHARE.bytes)),
      keysOnly,
      reverse,
    };
    const origin = reverse ? request.end : request.start;
    const mayLag = shardCount > 1 && listing.snapshot.isFirstRound;
    const atomic = listing.isAtomic ? (mayLag ? 'lagging' : 'current') : undefined;
    const { client } = context.allowance ?? UNLIMITED;
    const hinted = options.maps.hintedOwners(missing);
    const owners = map.shards.filter(({ id, slots }) => hinted.has(id) || intersectSlots(slots, missing).length > 0);
    await Promise.all(
      owners.map(async ({ id: shard, slots }) => {
        const isEstimated = listing.isEstimating && shardCount > 1;
        const maxItems = isEstimated ? Math.min(range.limit, likelyShare(limit, slots)) : range.limit;
        const sessionIndex = sessionIndexOf(request, context, shard) ?? undefined;
        const page = await readShard(
          options,
          listing,
          listMethod,
          { shard, client, request: { ...range, limit: maxItems }, maxStalenessMs, sessionIndex, atomic },
          (replica) => maxStalenessMs !== null || hasReached(replica, sessionIndex ?? null),
        );
        if (page?.isBusy) listing.wasCrowdedOut = true;
        if (page === null || page.isBusy) return void listing.failedShards.push(shard);
        context.session?.observe(page.position);
        const { node, index, isSettled, next } = page;
        // An atomic page would rather be complete than end at a lock. It tries that for half of its time.
        const waitsForLock =
          listing.isAtomic && page.lock === 'contended' && listing.deadline.remainingMs > context.timeoutMs / 2;
        const lock = waitsForLock ? 'contended' : page.lock && 'stuck';
        const isCutShort = maxItems < range.limit && page.items.length === maxItems && next !== null;
        if (!waitsForLock && origin !== null && next?.equals(origin)) listing.lockedOn ??= shard;
        else
          this.#addPage(
            { ...page, next: next ?? stopAt },
            { shard, node, index, isSettled, lock, isCutShort },
            listing,
          );
      }),
    );
  }

  /** Call as soon as the page arrives. While the list waits for slower shards, its keys may be renewed. */
  #withTimeLeft(items: readonly ListItem[]): TimedItem[] {
    const nowMs = this.#snapshots.options.clusterClock.nowMs();
    // A spread would take several times as long.
    return items.map(({ key, value, contentType, revision, version, expiresMs, lease }) => {
      const expiresInMs = expiresMs === 0 ? null : Math.max(1, expiresMs - nowMs);
      return { key, value, contentType, revision, version, expiresMs, lease, expiresInMs };
    });
  }

  /** Under overload any step can be the one that runs out of time, so the last step does not tell the cause. */
  #timeoutError(listing: Listing): ApiError {
    const { lockedOn, context, shortages, wasCrowdedOut } = listing;
    const { timeoutMs, allowance = UNLIMITED } = context;
    if (lockedOn !== undefined) return lockedError(lockedOn, timeoutMs);
    const error = this.#lastObstacle(listing);
    const isOverloaded = wasCrowdedOut || allowance.shortages > shortages;
    const isOutage = error.code === 'no_leader' || this.#snapshots.options.maps.map === null;
    if (!isOverloaded || isOutage || context.isCancelled?.()) return error;
    const detail = `too many requests are in flight to complete this list within ${timeoutMs} ms; retry later`;
    return { code: 'overloaded', detail };
  }

  #lastObstacle({ hasConflict, failedShards, coverage, slots, context: { timeoutMs } }: Listing): ApiError {
    const { options } = this.#snapshots;
    if (hasConflict) return conflictError(timeoutMs);
    const detail = `${countSlots(coverage?.missing ?? slots)} slots were still migrating after ${timeoutMs} ms`;
    return (
      unavailableError(options, failedShards, timeoutMs) ?? { code: 'slot_moving', detail, epoch: options.maps.epoch }
    );
  }
}
