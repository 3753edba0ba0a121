/**
 * Lists a key range across all shards. Each shard returns a page and the slots it served; the owners of missing slots
 * are retried until every slot is covered.
 */

import * as z from 'zod';
import type { Clock, GroupId, NodeId, ReplicaHost } from '../../../raft/index.js';
import { ALL_SLOTS, countSlots, intersectSlots, type SlotRanges, shardName } from '../../../shardctrl/index.js';
import { type Hold, OVER_BUDGET, UNLIMITED } from '../../api/allowance.js';
import type { ApiError, ListOutcome, ListRangeRequest, RequestContext } from '../../api/index.js';
import type { ClusterClock } from '../../cluster/map/cluster-clock.js';
import type { LeaderCache } from '../../cluster/map/leader-cache.js';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.js';
import { awaitRangeUnlock } from '../../cluster/replica/locked-reads.js';
import { hasReached, positionOf } from '../../cluster/replica/session-position.js';
import { readState } from '../../cluster/replica/state-access.js';
import { Deadline } from '../../cluster/rpc/deadline.js';
import { Retry, type RetryPolicy } from '../../cluster/rpc/retry.js';
import type { Rpc } from '../../cluster/rpc/rpc.js';
import { Semaphore } from '../../cluster/rpc/semaphore.js';
import { defineMethod, Method } from '../../cluster/rpc/typed-rpc.js';
import { readBarrier } from '../../cluster/rpc/waiting.js';
import type { ListItem, ListPage, ListRequest } from '../../storage/store/index.js';
import { goneKeys } from './gone-keys.js';
import { ListCoverage } from './list-coverage.js';
import { lockedError, sessionIndexOf, stalenessBound } from './operation.js';

/** A page may end early at this size (docs/api.md). */
const PAGE_BYTES = 4 * 1024 * 1024;
/**
 * Each shard is read only for its share of a page: full pages from a thousand shards would block this node long enough
 * to trigger elections. The minimum keeps pages useful when a hash tag puts all keys in one shard.
 */
const MIN_SHARE = { items: 16, bytes: 64 * 1024 } as const;
/** All shards together are read for this multiple of the page. */
const OVERFETCH = { items: 16, bytes: 2 } as const;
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
/** Limit on concurrent page reads on this node, including those for peers. */
const MAX_READS = 4;

export interface ListServiceOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly clusterClock: ClusterClock;
  readonly host: ReplicaHost;
  readonly rpc: Rpc;
  readonly maps: ShardMapCache;
  readonly leaders: LeaderCache;
}

/** Sent to peers with these property names. */
interface PageRequest {
  readonly shard: number;
  /** Clients take turns at reading pages. */
  readonly client: string;
  readonly request: ListRequest;
  /** Null for a linearizable or session read. */
  readonly maxStalenessMs: number | null;
  /** Present for a session read. */
  readonly sessionIndex?: number | undefined;
  readonly timeoutMs: number;
}

type PageRead = Omit<PageRequest, 'timeoutMs'>;

interface PageResponse extends ListPage {
  /** The result of `positionOf`. */
  readonly position: string;
}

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
  }),
  maxStalenessMs: z.number().nullable(),
  sessionIndex: z.number().optional(),
  timeoutMs: z.number(),
});

export const listItemSchema = z.object({
  key: bytes,
  value: bytes,
  contentType: z.string(),
  revision: z.number(),
  version: z.number(),
  expiresMs: z.number(),
  lease: z.string().optional(),
});

/** Null if the replica cannot serve the request now. */
const pageSchema: z.ZodType<PageResponse | null> = z
  .object({
    items: z.array(listItemSchema),
    served: z.array(z.tuple([z.number(), z.number()])),
    next: bytes.nullable(),
    skippedBytes: z.number().optional(),
    position: z.string(),
  })
  .nullable();

const listMethod = defineMethod(Method.List, requestSchema, pageSchema);

type TimedItem = ListItem & { readonly expiresInMs: number | null };

/** The state of one list across its rounds. A round makes one attempt on every shard that owns missing slots. */
interface Listing {
  readonly context: RequestContext;
  readonly deadline: Deadline;
  readonly retry: Retry;
  /** The first shard whose page made no progress, because a transaction holds the first key of the range. */
  lockedOn?: GroupId;
  /** Null once the pages have outgrown the memory that was available. */
  coverage: ListCoverage<TimedItem> | null;
  readonly memory: Hold;
  reservedBytes: number;
  skippedBytes: number;
}

export class ListService {
  readonly #options: ListServiceOptions;
  readonly #reads: Semaphore;

  constructor(options: ListServiceOptions) {
    this.#options = options;
    this.#reads = new Semaphore(options.clock, MAX_READS);
    options.rpc.serve(listMethod, (request) => this.#readLocalPage(request));
  }

  async list(request: ListRangeRequest, context: RequestContext): Promise<ListOutcome> {
    const { clock, maps } = this.#options;
    const memory = (context.allowance ?? UNLIMITED).hold('list');
    const deadline = new Deadline(clock, context.timeoutMs, context.isCancelled);
    const listing: Listing = {
      context,
      deadline,
      retry: new Retry(this.#options, deadline, RETRY, context.span),
      coverage: null,
      memory,
      reservedBytes: 0,
      skippedBytes: 0,
    };
    let minBytes: number = RESERVED_BYTES.min;
    // Lists that finish while this one waits can lower the estimate.
    const estimate = (): number => {
      listing.reservedBytes = Math.max(minBytes, memory.recentBytes ?? RESERVED_BYTES.max);
      return listing.reservedBytes;
    };
    let restore = maps.map?.restore;
    let failedShards: readonly GroupId[];
    try {
      do {
        if (listing.coverage === null) {
          const hasMemory = await memory.reserve(estimate, deadline.remainingMs / 2);
          if (!hasMemory) return { kind: 'failed', error: OVER_BUDGET };
          listing.coverage = new ListCoverage<TimedItem>();
          minBytes = RESERVED_BYTES.max;
        }
        failedShards = await this.#runRound(request, listing.coverage.missing, listing);
        // Pages from before and after a restore would together show only part of it.
        if (restore?.id !== maps.map?.restore?.id || restore?.phase !== maps.map?.restore?.phase) {
          listing.coverage = null;
          restore = maps.map?.restore;
        }
        if (listing.coverage?.complete) {
          // What was read but not returned counts too, so that few such lists run at once.
          memory.record(Math.min(RESERVED_BYTES.max, 2 * listing.coverage.bytes + listing.skippedBytes));
          return { kind: 'page', ...listing.coverage.merge(request.limit, PAGE_BYTES) };
        }
        if (maps.restoreError !== null) return { kind: 'failed', error: maps.restoreError };
      } while (await listing.retry.again());
    } finally {
      memory.set(0);
    }
    if (listing.lockedOn !== undefined)
      return { kind: 'failed', error: lockedError(listing.lockedOn, context.timeoutMs) };
    const missing = listing.coverage?.missing ?? ALL_SLOTS;
    return { kind: 'failed', error: this.#timeoutError(missing, failedShards, context) };
  }

  /** Keeps the page if there is memory for it. Otherwise the list drops all its pages, and starts over with more. */
  #addPage(page: PageResponse, limit: number, listing: Listing): void {
    const { coverage, memory } = listing;
    if (coverage === null) return;
    listing.skippedBytes += page.skippedBytes ?? 0;
    coverage.add({ ...page, items: this.#withTimeLeft(page.items) });
    // Each shard returns at least one value, however many shards there are.
    if (coverage.bytes > OVERFETCH.bytes * PAGE_BYTES) coverage.prune(limit, PAGE_BYTES);
    if (Math.min(coverage.bytes, RESERVED_BYTES.max) <= listing.reservedBytes) return;
    listing.reservedBytes = RESERVED_BYTES.max;
    memory.record(RESERVED_BYTES.max);
    if (!memory.trySet(RESERVED_BYTES.max)) listing.coverage = null;
  }

  /** Reads a page from every shard that owns missing slots. Returns the shards that returned none. */
  async #runRound(request: ListRangeRequest, missing: SlotRanges, listing: Listing): Promise<readonly GroupId[]> {
    const { map } = this.#options.maps;
    if (map === null || listing.deadline.remainingMs === 0) return [];
    const { start, end, limit, keysOnly } = request;
    const maxStalenessMs = stalenessBound(request);
    const share = (all: number, min: number): number => Math.max(min, Math.ceil(all / map.shards.length));
    const range: ListRequest = {
      start,
      end,
      limit: Math.min(limit + 1, share(OVERFETCH.items * (limit + 1), MIN_SHARE.items)),
      maxBytes: Math.min(PAGE_BYTES, share(OVERFETCH.bytes * PAGE_BYTES, MIN_SHARE.bytes)),
      keysOnly,
    };
    const failedShards: GroupId[] = [];
    const { client } = listing.context.allowance ?? UNLIMITED;
    const hinted = this.#options.maps.hintedOwners(missing);
    const owners = map.shards.filter(({ id, slots }) => hinted.has(id) || intersectSlots(slots, missing).length > 0);
    await Promise.all(
      owners.map(async ({ id }) => {
        const sessionIndex = sessionIndexOf(request, listing.context, id) ?? undefined;
        const page = await this.#fetchPage(
          { shard: id, client, request: range, maxStalenessMs, sessionIndex },
          listing,
        );
        if (page !== null) listing.context.session?.observe(page.position);
        if (page === null) failedShards.push(id);
        else if (page.next?.equals(start)) listing.lockedOn ??= id;
        else this.#addPage(page, limit, listing);
      }),
    );
    return failedShards;
  }

  /** Call as soon as the page arrives. While the list waits for slower shards, its keys may be renewed. */
  #withTimeLeft(items: readonly ListItem[]): TimedItem[] {
    const nowMs = this.#options.clusterClock.nowMs();
    return items.map((item) => ({
      ...item,
      expiresInMs: item.expiresMs === 0 ? null : Math.max(1, item.expiresMs - nowMs),
    }));
  }

  async #fetchPage(request: PageRead, { retry, deadline }: Listing): Promise<PageResponse | null> {
    const { host, maps, leaders, self } = this.#options;
    const readFrom = async (node: NodeId): Promise<PageResponse | null> => {
      const result = await retry.request(node, listMethod, (timeoutMs) => ({ ...request, timeoutMs }));
      return result.kind === 'reply' ? result.value : null;
    };
    const { shard } = request;
    const replica = host.get(shard);
    const canReadLocally =
      replica !== undefined &&
      !(retry.attempt === 1 && leaders.prefersLeader(shard)) &&
      (request.maxStalenessMs !== null ||
        hasReached(replica, request.sessionIndex ?? null) ||
        leaders.canConfirmRead(replica));
    if (retry.attempt % 2 === 1 && canReadLocally) {
      const page = await readFrom(self);
      if (page !== null || deadline.isExpired()) return page;
    }
    const others = maps.replicasOf(shard).filter((node) => node !== self);
    const leader = leaders.leaderOf(shard);
    // Try the leader first, then each member: any of them can serve a list, and the leader may be unreachable.
    const useLeader = leader !== null && leader !== self && retry.attempt === 1;
    const to = useLeader ? leader : retry.pick(others);
    return to === undefined ? null : readFrom(to);
  }

  async #readLocalPage(list: PageRequest): Promise<PageResponse | null> {
    const replica = this.#options.host.get(list.shard);
    if (replica === undefined || replica.failure !== null) return null;
    const staleMs = list.maxStalenessMs;
    // Taken before the barrier, so that every renewal of such a key is in the page or still in the leader's log.
    const overdueMs = staleMs === null ? this.#options.clusterClock.overdueMs() : 0;
    const needsBarrier =
      staleMs === null ? !hasReached(replica, list.sessionIndex ?? null) : replica.stalenessMs() > staleMs;
    if (needsBarrier) {
      // A leader can refresh its state with a read barrier.
      if (staleMs !== null && !replica.isLeader) return null;
      if (!(await readBarrier(replica, this.#options.clock, list.timeoutMs))) return null;
    }
    const isGone = needsBarrier && replica.isLeader ? goneKeys(replica, overdueMs) : null;
    const page = await readState(this.#options.host, replica, async (machine) => {
      const locked = staleMs === null ? await awaitRangeUnlock(this.#options.clock, machine.txns, list.request) : null;
      await replica.settled();
      if (replica.failure !== null) return null;
      // Queue for at most half of the timeout, leaving the rest for the read.
      return this.#reads.run(list.client, list.timeoutMs / 2, async (waited) => {
        const tooOld = waited && staleMs !== null && !replica.isLeader && replica.stalenessMs() > staleMs;
        if (tooOld) return null;
        // The page ends before a key that stays locked.
        const reading = machine.listPage({ ...list.request, end: locked ?? list.request.end });
        const read = await this.#options.host.disk.track('state', reading);
        const position = positionOf(replica, this.#options.maps);
        return { ...read, next: read.next ?? locked, position };
      });
    });
    // A shard that cannot commit, for example with a full disk, still holds expired keys. Only its confirmed leader can
    // tell them from keys whose renewal is on its way.
    if (page === null || !page.items.some(({ expiresMs }) => expiresMs !== 0 && expiresMs <= overdueMs)) return page;
    if (isGone !== null) return { ...page, items: page.items.filter((item) => !isGone(item)) };
    return replica.isLeader && !needsBarrier ? this.#readLocalPage({ ...list, sessionIndex: undefined }) : null;
  }

  #timeoutError(missing: SlotRanges, failedShards: readonly GroupId[], context: RequestContext): ApiError {
    const { maps, leaders } = this.#options;
    const { epoch } = maps;
    if (maps.map === null) {
      return { code: 'unavailable', detail: 'this node has no shard map: the controller is unreachable', epoch };
    }
    if (failedShards.length === 0) {
      const count = countSlots(missing);
      return {
        code: 'slot_moving',
        detail: `${count} slots were still migrating after ${context.timeoutMs} ms`,
        epoch,
      };
    }
    const leaderless = failedShards.filter((shard) => leaders.leaderOf(shard) === null);
    // Sorted so that the message does not depend on the order of the failures.
    const reported = (leaderless.length > 0 ? leaderless : [...failedShards]).sort((a, b) => a - b);
    const shard = shardName(reported[0]!);
    const names = reported.map(shardName).join(', ');
    return leaderless.length > 0
      ? { code: 'no_leader', detail: `no leader for ${names}`, shard, epoch }
      : { code: 'unavailable', detail: `${names} did not respond within ${context.timeoutMs} ms`, shard, epoch };
  }
}
