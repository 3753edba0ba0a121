/**
 * A list over all shards: each shard gives a page and says which slots it speaks for; shards are asked until every slot is
 * covered once (`list-coverage.ts`), also across a reshard (F65).
 */

import * as z from 'zod';
import type { Clock, GroupId, NodeId, ReplicaHost } from '../../raft/index.js';
import { countSlots, intersectSlots, shardName } from '../../shardctrl/index.js';
import type { ApiError, ListOutcome, ListRangeRequest, RequestContext } from '../api/index.js';
import type { ClusterClock } from '../cluster/cluster-clock.js';
import type { LeaderCache } from '../cluster/leader-cache.js';
import type { ShardMapCache } from '../cluster/shard-map-cache.js';
import { readState } from '../replica/state-access.js';
import type { Rpc } from '../rpc/rpc.js';
import { Semaphore } from '../rpc/semaphore.js';
import { defineMethod, Method } from '../rpc/typed-rpc.js';
import { delay, readBarrier, timedOut, withTimeout } from '../rpc/waiting.js';
import type { KvStateMachine, ListItem, ListPage, ListRequest } from '../store/index.js';
import { ListCoverage } from './list-coverage.js';
import { STALE_LIMIT_MS } from './router.js';

/** A page may end early at this size (http-api.md). */
const PAGE_BYTES = 4 * 1024 * 1024;
const RETRY_MS = 25;
/**
 * Keys are spread evenly: of many shards each holds a small part of the page, and what is read beyond is thrown away. A thousand shards that all
 * gave a whole page would keep the node that asks them busy for seconds, and its groups would lose their leaders (F44). Where a hash
 * tag has all keys in one shard, pages end early by that: so one is read for at least so much.
 */
const SHARE_MIN = { items: 16, bytes: 64 * 1024 } as const;
/** All shards together are read for so many times the page. */
const SPARE = { items: 16, bytes: 2 } as const;
/** One try of one shard: at first, and at most. What cannot be read or sent so fast never would be, if each try had the same time. */
const ATTEMPT_MS = { first: 2_000, max: 32_000 } as const;
/** Each holds some pages in memory while it is under way. */
const LISTS_MAX = 256;
/** Pages that are read here at a time, also for other nodes. */
const READS_MAX = 4;

export interface ListServiceOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly clusterClock: ClusterClock;
  readonly host: ReplicaHost;
  readonly rpc: Rpc;
  readonly maps: ShardMapCache;
  readonly leaders: LeaderCache;
  readonly failed: (error: unknown) => void;
}

interface ShardList {
  readonly shard: number;
  readonly request: ListRequest;
  /** null: linearizable. */
  readonly maxStaleness_ms: number | null;
  readonly timeout_ms: number;
}

const bytes = z.instanceof(Uint8Array).transform((b) => Buffer.from(b.buffer, b.byteOffset, b.byteLength));

const requestSchema: z.ZodType<ShardList> = z.object({
  shard: z.number(),
  request: z.object({
    start: bytes,
    end: bytes.nullable(),
    limit: z.number(),
    maxBytes: z.number(),
    keysOnly: z.boolean(),
  }),
  maxStaleness_ms: z.number().nullable(),
  timeout_ms: z.number(),
});

/** null: this replica cannot say now. */
const pageSchema: z.ZodType<ListPage | null> = z
  .object({
    items: z.array(
      z.object({
        key: bytes,
        value: bytes,
        contentType: z.string(),
        revision: z.number(),
        version: z.number(),
        expires_ms: z.number(),
      }),
    ),
    served: z.array(z.tuple([z.number(), z.number()])),
    next: bytes.nullable(),
  })
  .nullable();

const listMethod = defineMethod(Method.List, requestSchema, pageSchema);

/** One try of every shard that is still missing. */
interface Round {
  readonly attempt: number;
  readonly patienceMs: number;
  readonly deadline: number;
}

export class ListService {
  readonly #options: ListServiceOptions;
  readonly #reads: Semaphore;
  #open = 0;

  constructor(options: ListServiceOptions) {
    this.#options = options;
    this.#reads = new Semaphore(options.clock, READS_MAX);
    options.rpc.serve(listMethod, (request) => this.#listHere(request));
  }

  async list(request: ListRangeRequest, context: RequestContext): Promise<ListOutcome> {
    if (this.#open >= LISTS_MAX) {
      return {
        kind: 'failed',
        error: { code: 'overloaded', detail: `${this.#open} lists are under way on this node` },
      };
    }
    this.#open++;
    try {
      return await this.#list(request, context);
    } finally {
      this.#open--;
    }
  }

  async #list(request: ListRangeRequest, context: RequestContext): Promise<ListOutcome> {
    const { clock } = this.#options;
    const deadline = clock.monotonicMs() + context.timeoutMs;
    const coverage = new ListCoverage();
    let late = 0;
    for (let attempt = 1; ; attempt++) {
      const askedMs = clock.monotonicMs();
      // Twice as much after every two that took all their time: by then more than one replica has had its turn.
      const patienceMs = Math.min(ATTEMPT_MS.max, ATTEMPT_MS.first * 2 ** Math.floor(late / 2));
      const silent = await this.#ask(request, coverage, { attempt, patienceMs, deadline });
      if (timedOut(clock.monotonicMs() - askedMs, patienceMs)) late++;
      if (coverage.complete) return this.#merged(coverage, request);
      if (clock.monotonicMs() + RETRY_MS >= deadline) {
        return { kind: 'failed', error: this.#error(coverage, silent, context) };
      }
      await delay(clock, RETRY_MS);
    }
  }

  /** Asks every shard that owns slots which are still missing. Returns those that gave no page. */
  async #ask(request: ListRangeRequest, coverage: ListCoverage, round: Round): Promise<readonly GroupId[]> {
    const { map } = this.#options.maps;
    if (map === null || round.deadline <= this.#options.clock.monotonicMs()) return [];
    const { start, end, limit, keysOnly, consistency } = request;
    const maxStalenessMs =
      consistency === 'stale' ? Math.min(request.maxStalenessMs ?? STALE_LIMIT_MS, STALE_LIMIT_MS) : null;
    const share = (all: number, min: number): number => Math.max(min, Math.ceil(all / map.shards.length));
    const range: ListRequest = {
      start,
      end,
      limit: Math.min(limit + 1, share(SPARE.items * (limit + 1), SHARE_MIN.items)),
      maxBytes: Math.min(PAGE_BYTES, share(SPARE.bytes * PAGE_BYTES, SHARE_MIN.bytes)),
      keysOnly,
    };
    const silent: GroupId[] = [];
    const ahead = this.#options.maps.hintedOwners(coverage.missing);
    const asked = map.shards.filter(
      ({ id, slots }) => ahead.has(id) || intersectSlots(slots, coverage.missing).length > 0,
    );
    await Promise.all(
      asked.map(async ({ id }) => {
        const page = await this.#pageOf({ shard: id, request: range, maxStaleness_ms: maxStalenessMs }, round);
        if (page === null) silent.push(id);
        else coverage.add(page);
      }),
    );
    return silent;
  }

  async #pageOf(asked: Omit<ShardList, 'timeout_ms'>, round: Round): Promise<ListPage | null> {
    const { clock, host, rpc, maps, leaders, self, failed } = this.#options;
    const { attempt, patienceMs, deadline } = round;
    const list = (): ShardList => {
      return { ...asked, timeout_ms: Math.max(1, Math.min(patienceMs, deadline - clock.monotonicMs())) };
    };
    const { shard } = asked;
    const replica = host.get(shard);
    const able = replica !== undefined && (asked.maxStaleness_ms !== null || leaders.canConfirmRead(replica));
    if (attempt % 2 === 1 && able) {
      const here = list();
      // What is wrong here (F38) may be right on another replica.
      const page = await withTimeout(clock, this.#listHere(here), here.timeout_ms, null).catch((error: unknown) => {
        failed(error);
        return null;
      });
      if (page !== null || clock.monotonicMs() >= deadline) return page;
    }
    const others = maps.replicasOf(shard).filter((node) => node !== self);
    const leader = leaders.leaderOf(shard);
    // The leader first; but any member can answer, and it may be the leader that this node does not reach.
    const ask = leader !== null && leader !== self && attempt === 1;
    const to = ask ? leader : others[attempt % Math.max(1, others.length)];
    if (to === undefined) return null;
    const there = list();
    const called = await rpc.request(to, listMethod, there, there.timeout_ms);
    return called.kind === 'reply' ? called.value : null;
  }

  async #listHere(list: ShardList): Promise<ListPage | null> {
    const replica = this.#options.host.get(list.shard);
    if (replica === undefined || replica.damage !== null) return null;
    const staleMs = list.maxStaleness_ms;
    if (staleMs === null || replica.stalenessMs() > staleMs) {
      // A leader that no quorum has confirmed so lately asks it.
      if (staleMs !== null && !replica.isLeader) return null;
      if (!(await readBarrier(replica, this.#options.clock, list.timeout_ms))) return null;
    }
    return readState(this.#options.host, replica, async (machine: KvStateMachine) => {
      await replica.settled();
      // The other half of the time is for reading: who has had no turn by then had better ask elsewhere.
      return this.#reads.take(list.timeout_ms / 2, async (waited) => {
        const tooOld = waited && staleMs !== null && !replica.isLeader && replica.stalenessMs() > staleMs;
        return tooOld ? null : machine.listPage(list.request);
      });
    });
  }

  #merged(coverage: ListCoverage, { limit, consistency }: ListRangeRequest): ListOutcome {
    const { items, next } = coverage.merge(limit, PAGE_BYTES);
    const { clusterClock } = this.#options;
    const now = clusterClock.nowMs();
    // A shard that can commit nothing, for want of space, say, still has keys whose time is over.
    const isThere = consistency === 'stale' ? () => true : (item: ListItem) => !clusterClock.isOverdue(item.expires_ms);
    return {
      kind: 'page',
      items: items.filter(isThere).map((item) => ({
        ...item,
        expiresInMs: item.expires_ms === 0 ? null : Math.max(1, Math.ceil(item.expires_ms - now)),
      })),
      next,
    };
  }

  #error(coverage: ListCoverage, silent: readonly GroupId[], context: RequestContext): ApiError {
    const { maps, leaders } = this.#options;
    const { epoch } = maps;
    if (maps.map === null) {
      return { code: 'unavailable', detail: 'this node has no shard map: it does not hear from the controller', epoch };
    }
    if (silent.length === 0) {
      const count = countSlots(coverage.missing);
      return {
        code: 'slot_moving',
        detail: `${count} slots were on the move for all of ${context.timeoutMs} ms`,
        epoch,
      };
    }
    const headless = silent.filter((shard) => leaders.leaderOf(shard) === null);
    // They fell silent in any order. `shard` is one of them; the detail names all.
    const named = (headless.length > 0 ? headless : [...silent]).sort((a, b) => a - b);
    const shard = shardName(named[0]!);
    const names = named.map(shardName).join(', ');
    return headless.length > 0
      ? { code: 'no_leader', detail: `no leader for ${names}`, shard, epoch }
      : { code: 'unavailable', detail: `${names} did not answer within ${context.timeoutMs} ms`, shard, epoch };
  }
}
