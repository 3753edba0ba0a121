/**
 * Lists or counts a key range, in rounds. A round collects a page from each shard that owns slots which the list
 * still lacks. Once every slot is covered, the pages are merged. For an atomic list, the shards must then confirm that
 * the merged range has not changed, and those that do not are read again. See docs/design/snapshot-reads.md.
 */

import { shardName, slotOfKey } from '../../../shardctrl/index.ts';
import { LIST_KEYS, rangeOf, rangeUpTo } from '../../api/data/key-range.ts';
import type { ApiError, KvOutcome, ListOutcome, ListRangeRequest, RequestContext } from '../../api/index.ts';
import { UNLIMITED } from '../../api/limits/allowance.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { Retry } from '../../cluster/rpc/retry.ts';
import { type ListItem, nameRange } from '../../storage/store/index.ts';
import { leaderlessBound } from '../routing/operation.ts';
import { LIST_RETRY } from '../snapshot-reads/replica-reads.ts';
import type { Conflict } from '../snapshot-reads/snapshot-methods.ts';
import { SnapshotRead } from '../snapshot-reads/snapshot-read.ts';
import type { SnapshotService } from '../snapshot-reads/snapshot-service.ts';
import { expiredError, type SnapshotTable } from '../views/snapshot-table.ts';
import type { ViewHolder } from '../views/view-holder.ts';
import type { SnapshotPart } from '../views/view-methods.ts';
import { boundAfterFolder, selectionOf } from './folder-pages.ts';
import { type Coverage, type ListCall, ListCollector } from './list-collector.ts';
import type { MergedPage } from './list-coverage.ts';
import { ListMemory, PAGE_BYTES } from './list-memory.ts';
import { ListObstacles } from './list-obstacles.ts';
import { listMethod, PageReader } from './page-reader.ts';

export class ListService {
  readonly #snapshots: SnapshotService;
  readonly #table: SnapshotTable;

  constructor(snapshots: SnapshotService, table: SnapshotTable, views: ViewHolder) {
    this.#snapshots = snapshots;
    this.#table = table;
    const pages = new PageReader(snapshots, views);
    snapshots.options.rpc.serve(listMethod, (request) => pages.read(request));
  }

  async list(request: ListRangeRequest, context: RequestContext): Promise<ListOutcome> {
    const deadline = new Deadline(this.#snapshots.options.clock, context.timeoutMs, context.isCancelled);
    const views = request.snapshot === undefined ? null : await this.#table.viewsOf(request.snapshot, request, context);
    if (views?.ok === false) return { kind: 'failed', error: views.error };
    const listing = new Listing(this.#snapshots, this.#table, {
      request,
      context,
      deadline,
      views: views?.value ?? null,
    });
    try {
      return await listing.run();
    } finally {
      listing.release();
    }
  }

  /** Reads a key in a snapshot, as a list of that key. The outcome names the shard that owns the key now. */
  async getIn(snapshot: string, key: Buffer, context: RequestContext): Promise<KvOutcome> {
    const range = rangeOf({ kind: 'key', bytes: key });
    const page = await this.list({ ...LIST_KEYS, ...range, keysOnly: false, limit: 1, snapshot }, context);
    if (page.kind === 'failed') return page;
    const shard = shardName(this.#snapshots.options.maps.ownerOf(slotOfKey(key)));
    return page.items[0] === undefined ? { kind: 'missing', shard } : { ...page.items[0], kind: 'found', shard };
  }
}

/** Runs the rounds of one list. */
class Listing {
  readonly #call: ListCall;
  readonly #table: SnapshotTable;
  readonly #snapshot: SnapshotRead;
  readonly #memory: ListMemory;
  readonly #obstacles: ListObstacles;
  readonly #collector: ListCollector;
  /** The cluster's restore, if any, as it was before the current pages were read. */
  #restore;
  /** The previous confirmation found nothing but expired keys, and removed them from the current pages. */
  #hasDroppedExpired = false;
  /** Writes up to this key are delayed for the list. Null means its whole range, and undefined that none are yet. */
  #barrierEnd: Buffer | null | undefined;

  constructor(
    snapshots: SnapshotService,
    table: SnapshotTable,
    call: Pick<ListCall, 'request' | 'context' | 'deadline' | 'views'>,
  ) {
    const { options } = snapshots;
    const { request, context, deadline, views } = call;
    const retry = new Retry(options, deadline, LIST_RETRY, context.span);
    const isAtomic = views === null && request.consistency === 'linearizable' && request.atomic !== false;
    this.#call = { options, request, context, deadline, retry, isAtomic, views };
    this.#table = table;
    this.#snapshot = new SnapshotRead(snapshots, deadline, retry);
    this.#memory = new ListMemory(context.allowance ?? UNLIMITED);
    this.#obstacles = new ListObstacles(context);
    this.#collector = new ListCollector(this.#call, this.#memory, this.#obstacles);
    this.#restore = options.maps.map?.restore;
  }

  async run(): Promise<ListOutcome> {
    const { options, request, context, deadline, isAtomic, views } = this.#call;
    const collector = this.#collector;
    let hasTime = true;
    while (hasTime) {
      if (options.maps.levelError !== null) return { kind: 'failed', error: options.maps.levelError };
      // A view needs no leader, and has no locks.
      if (views === null && !options.outages.isEmpty) {
        const shards = collector.missingShards.map(({ id }) => id);
        // A page ends before a locked key, so the lock matters only once the list can get no further.
        const locks = this.#obstacles.lockedShard === null ? [] : options.outages.locks.within(request);
        const error = await options.outages.check(shards, locks, Math.max(context.timeoutMs, leaderlessBound(request)));
        if (error !== null) return { kind: 'failed', error };
      }
      if (collector.coverage === null) {
        if (!(await this.#memory.reserve(deadline.remainingMs / 2)))
          return { kind: 'failed', error: this.#memory.rejection };
        this.#hasDroppedExpired = false;
      }
      await collector.collect(this.#snapshot.isFirstRound);
      this.#dropPagesIfRestoreAdvanced();
      const { coverage } = collector;
      if (coverage?.complete) {
        const page = coverage.merge(request.limit, PAGE_BYTES);
        if (collector.dropUnderestimates(coverage, page) || collector.dropOvershoots(coverage, page)) continue;
        const shards = coverage.parts.map(({ source }) => source.shard);
        const conflicts = isAtomic ? await this.#confirm(coverage, page) : [];
        if (conflicts.length === 0 && coverage.complete) return this.#succeed(coverage, page);
        // Every conflict other than an expiry has removed a page.
        this.#hasDroppedExpired = coverage.complete;
        if (this.#obstacles.failedShards.length === 0) {
          this.#obstacles.hasConflict = true;
          hasTime = await this.#snapshot.prepareRetry(conflicts, this.#barrierRange(coverage, page), shards);
          continue;
        }
      }
      const error = views === null ? options.maps.restoreError : this.#lossOf(views);
      if (error !== null) return { kind: 'failed', error };
      hasTime = await this.#awaitShards();
    }
    return { kind: 'failed', error: this.#obstacles.timeoutError(options, collector.missingSlots) };
  }

  release(): void {
    this.#snapshot.release();
    this.#memory.release();
  }

  /** Returns the error for a snapshot of which a view is lost, or null. No other replica has pinned the same state. */
  #lossOf(views: readonly SnapshotPart[]): ApiError | null {
    const { lostViewNode, failedShards } = this.#obstacles;
    if (lostViewNode !== null)
      return expiredError(`${lostViewNode} has restarted, has lost a replica, or was short of disk space or memory`)
        .error;
    const silent = views.find(({ shard, node }) => failedShards.includes(shard) && !this.#table.responds(node));
    return silent === undefined
      ? null
      : expiredError(`${silent.node}, which holds a part of it, does not respond`).error;
  }

  /** Pages from before and after a restore would together show only part of the restored keys. */
  #dropPagesIfRestoreAdvanced(): void {
    const restore = this.#call.options.maps.map?.restore;
    if (restore?.id !== this.#restore?.id || restore?.phase !== this.#restore?.phase) this.#collector.dropAll();
    this.#restore = restore;
  }

  /** Has the shards confirm the range of the merged page, and removes from `coverage` whatever they do not confirm. */
  async #confirm(coverage: Coverage, page: MergedPage): Promise<Conflict[]> {
    if (this.#collector.dropContended(coverage, page)) return ['locked'];
    this.#collector.stopAtFirstLock(coverage);
    const parts = [...coverage.parts];
    if (parts.length === 1 && parts[0]!.source.isSettled) return [];
    const selection = selectionOf(this.#call.request, page);
    const verdicts = await this.#snapshot.confirm(
      parts.map(({ source: { shard, node, index }, slots }) => ({ shard, node, index, slots, selection })),
    );
    return parts.flatMap((part, i) => {
      const verdict = verdicts[i]!;
      if (verdict?.conflict === null) return this.#dropExpired(coverage, part, verdict.clockMs, page) ? 'expired' : [];
      if (verdict === null) this.#obstacles.failedShards.push(part.source.shard);
      coverage.remove(part);
      return verdict?.conflict ?? [];
    });
  }

  /**
   * Removes the keys that have expired by their shard's clock, and returns true if the merged page had any. Such a key
   * may have expired after a write that another shard's confirmation came too early to see, so all shards must confirm
   * again. The second confirmation ignores expiry, or a range in which keys expire all the time could never be listed.
   */
  #dropExpired(coverage: Coverage, part: Coverage['parts'][number], clockMs: number, { next }: MergedPage): boolean {
    if (this.#hasDroppedExpired) return false;
    if (this.#collector.dropOutdatedCount(coverage, part, clockMs)) return true;
    const hasExpired = ({ expiresMs }: ListItem): boolean => expiresMs !== 0 && expiresMs <= clockMs;
    const isInPage = part.items.some((item) => hasExpired(item) && coverage.isBefore(item.key, next));
    coverage.removeItems(part, hasExpired);
    return isInPage;
  }

  /** Returns the range whose writes to delay. It never shrinks, or the released writes could fail the next round. */
  #barrierRange(coverage: Coverage, { next }: MergedPage) {
    let upTo = this.#barrierEnd;
    if (upTo === undefined || (upTo !== null && coverage.isBefore(upTo, next))) upTo = next;
    if (this.#snapshot.willSetBarrier) this.#barrierEnd = upTo;
    return nameRange(rangeUpTo(this.#call.request, upTo));
  }

  /** Backs off after a round that left slots missing. Resolves to false if there is no time left. */
  #awaitShards(): Promise<boolean> {
    // If the deadline cut this round short, its shards only seem unavailable, and an earlier conflict remains the cause.
    this.#obstacles.hasConflict &&= this.#call.deadline.isExpired();
    return this.#snapshot.awaitShards();
  }

  #succeed(coverage: Coverage, page: ReturnType<Coverage['merge']>): ListOutcome {
    // Skipped bytes count too, so that few lists run at once if each reads much more than it returns.
    this.#memory.recordNeed(2 * coverage.bytes + this.#collector.skippedBytes);
    if (this.#call.isAtomic) this.#snapshot.count('list');
    const counted = coverage.parts.reduce((sum, { source }) => sum + (source.counted?.keys ?? 0), 0);
    const next = boundAfterFolder(this.#call.request, page);
    return { kind: 'page', items: page.items, next, ...(counted > 0 && { counted }) };
  }
}
