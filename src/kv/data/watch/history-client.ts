/** Sends a watch's requests to a replica that can serve them, preferably the local one. */

import type { Clock, GroupId, NodeId } from '../../../raft/index.js';
import { isFormed, shardName } from '../../../shardctrl/index.js';
import type { KeyRange } from '../../api/index.js';
import { type Failure, ok, type Result } from '../../api/result.js';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.js';
import type { Rpc } from '../../cluster/rpc/rpc.js';
import type { RpcMethod } from '../../cluster/rpc/typed-rpc.js';
import { delay } from '../../cluster/rpc/waiting.js';
import type { Retention } from './retention.js';
import { type HistoryPage, type Sample, type ViewPage, watchMethods } from './watch-methods.js';

/** The timeout of a request to one replica. It grows with each pass over the replicas, for slow links. */
const ATTEMPT_MS = 1_000;
const MAX_ATTEMPT_MS = 4_000;
const VIEW_PAGE_MS = 10_000;
export const RETRY_MS = 50;

const NO_HISTORY: HistoryPage = { events: Buffer.alloc(0), through: 0, more: false };
const BEFORE_SPLIT: Sample = { index: 0, served: [], handoffs: [], view: null };

interface HistoryClientOptions {
  readonly clock: Clock;
  readonly rpc: Rpc;
  readonly maps: ShardMapCache;
  readonly retention: Pick<Retention, 'keepsRetired'>;
}

export interface RetryLimit {
  /** Monotonic time. */
  readonly deadlineMs: number;
  readonly cancelled: () => boolean;
}

interface HistoryRange {
  readonly after: number;
  readonly maxBytes: number;
  /** How long to wait if nothing follows `after` yet. */
  readonly waitMs: number;
}

export interface ShardSample extends Sample {
  readonly shard: GroupId;
  readonly node: NodeId;
}

export class HistoryClient {
  readonly #options: HistoryClientOptions;
  /** Peers whose latest request was lost. They are tried last. */
  readonly #suspects = new Set<NodeId>();

  constructor(options: HistoryClientOptions) {
    this.#options = options;
  }

  /** Fails with `cursor_expired`, or with `unavailable` once the limit is reached. */
  async read(shard: GroupId, range: HistoryRange, limit: RetryLimit): Promise<Result<HistoryPage>> {
    const { clock, maps, retention } = this.#options;
    const { after, maxBytes, waitMs } = range;
    const request = { kind: 'read', shard, after, maxBytes, waitMs } as const;
    for (let pass = 1; ; pass++) {
      const isRetired = maps.retiredHistory(shard) !== undefined;
      let mayExist = false;
      for (const node of this.#replicasOf(shard)) {
        const page = await this.#call(node, watchMethods.read, request, waitMs + this.#attemptMs(pass, limit));
        if (page === null) mayExist = true;
        else if (page !== 'expired') return ok(page);
        // Each node deletes a retired shard by itself, so another one may still have it.
        else if (!isRetired) return expired(shard);
      }
      if (isRetired && !(mayExist && retention.keepsRetired(shard))) return expired(shard);
      // A shard has no history until its split, which may be far off. Its source shows whether the replicas are up.
      if (after === 0 && !isFormed(maps.shard(shard))) return delay(clock, RETRY_MS).then(() => ok(NO_HISTORY));
      if (limit.cancelled() || clock.monotonicMs() + RETRY_MS >= limit.deadlineMs) return unavailable(shard);
      await delay(clock, RETRY_MS);
    }
  }

  /** Tries each replica once. With `pin`, the caller must read the view to its end or release it. */
  async sample(
    shard: GroupId,
    keys: { range: KeyRange; pin: boolean },
    pass: number,
    limit: RetryLimit,
  ): Promise<Result<ShardSample>> {
    for (const node of this.#replicasOf(shard)) {
      const timeoutMs = this.#attemptMs(pass, limit);
      const request = { kind: 'sample', shard, ...keys, timeoutMs } as const;
      const sample = await this.#call(node, watchMethods.sample, request, timeoutMs);
      if (sample !== null) return ok({ ...sample, shard, node });
    }
    const { rpc, maps } = this.#options;
    // If the split has happened after all, its slots are missing from the cut, and the caller samples again.
    return isFormed(maps.shard(shard)) ? unavailable(shard) : ok({ ...BEFORE_SPLIT, shard, node: rpc.self });
  }

  /** Reads from a pinned sample. Resolves to null if its view is lost. */
  page({ node, view }: ShardSample, range: KeyRange): Promise<ViewPage | null> {
    return this.#call(node, watchMethods.page, { kind: 'page', view: view!, range }, VIEW_PAGE_MS);
  }

  /** Best effort: views also time out. */
  release(samples: Iterable<ShardSample>): void {
    for (const { node, view } of samples) {
      if (view !== null) void this.#call(node, watchMethods.release, { kind: 'release', view }, ATTEMPT_MS);
    }
  }

  #attemptMs(pass: number, { deadlineMs }: RetryLimit): number {
    return Math.max(1, Math.min(pass * ATTEMPT_MS, MAX_ATTEMPT_MS, deadlineMs - this.#options.clock.monotonicMs()));
  }

  #replicasOf(shard: GroupId): NodeId[] {
    const { rpc, maps } = this.#options;
    const former = maps.retiredHistory(shard)?.members.map(({ node }) => node);
    const nodes = former?.filter((node) => !maps.map?.gone.includes(node)) ?? [...maps.replicasOf(shard)];
    const rank = (node: NodeId): number => (node === rpc.self ? 0 : this.#suspects.has(node) ? 2 : 1);
    return nodes.sort((a, b) => rank(a) - rank(b));
  }

  async #call<Request, T>(
    node: NodeId,
    method: RpcMethod<Request, T | null>,
    request: NoInfer<Request>,
    timeoutMs: number,
  ): Promise<T | null> {
    const result = await this.#options.rpc.request(node, method, request, timeoutMs);
    if (result.kind === 'reply') this.#suspects.delete(node);
    else this.#suspects.add(node);
    return result.kind === 'reply' ? result.value : null;
  }
}

function expired(id: GroupId): Failure {
  const shard = shardName(id);
  const detail = `cursor is older than the change history of ${shard}; watch again with initial=true and no cursor`;
  return { ok: false, error: { code: 'cursor_expired', detail, shard } };
}

function unavailable(id: GroupId): Failure {
  const shard = shardName(id);
  return { ok: false, error: { code: 'unavailable', detail: `no up-to-date replica of ${shard} is reachable`, shard } };
}
