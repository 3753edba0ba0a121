/** Sends a watch's requests to a replica that can serve them, preferably the local one unless it is degraded. */

import type { GroupId, NodeId } from '../../../raft/index.ts';
import { isFormed, shardName } from '../../../shardctrl/index.ts';
import type { KeyRange } from '../../api/index.ts';
import { OVERLOADS } from '../../api/limits/allowance.ts';
import { type Failure, ok, type Result } from '../../api/result.ts';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.ts';
import type { ShardOutages } from '../../cluster/outages/shard-outages.ts';
import type { NodeHealth } from '../../cluster/peers/node-health.ts';
import type { Deadline } from '../../cluster/rpc/deadline.ts';
import { Retry, type RetryOptions, type RetryPolicy } from '../../cluster/rpc/retry.ts';
import { Semaphore } from '../../cluster/rpc/semaphore.ts';
import { delay } from '../../cluster/rpc/waiting.ts';
import type { Retention } from './retention.ts';
import { type HistoryPage, type Sample, type ViewPage, watchMethods } from './watch-methods.ts';

/** An attempt asks each replica in turn. */
const RETRY: RetryPolicy = { delayMs: 50, attemptMs: (timeouts) => Math.min(1_000 * (timeouts + 1), 4_000) };
/** Starts back off further than reads: each watch retries its own start, whereas all watches share the later reads. */
const START_RETRY: RetryPolicy = { ...RETRY, maxDelayMs: 500 };
/**
 * Limits the samples in flight for watches of several shards. Such a watch starts only if all its samples succeed in one
 * attempt. If many watches sampled hundreds of shards at once, some samples of each would time out, again and again.
 */
const MAX_SAMPLES = 256;
const VIEW_TIMEOUT_MS = 10_000;
/** One request retains a shard's history for all watchers of this node. */
const RETAIN_GAP_MS = 1_000;

const NO_HISTORY: HistoryPage = { events: Buffer.alloc(0), through: 0, more: false, stalenessMs: 0 };
const NO_KEYS: KeyRange = { start: Buffer.alloc(0), end: Buffer.alloc(0) };
const BEFORE_SPLIT: Sample = { index: 0, served: [], handoffs: [], view: null };

interface HistoryClientOptions extends RetryOptions {
  readonly maps: ShardMapCache;
  readonly health: NodeHealth;
  readonly outages: ShardOutages;
  readonly retention: Pick<Retention, 'keepsRetired'>;
}

interface HistoryRange {
  readonly after: number;
  readonly maxBytes: number;
  /** How long to wait if nothing follows `after` yet. */
  readonly waitMs: number;
}

interface SampledKeys {
  readonly range: KeyRange;
  readonly pin: boolean;
}

/** The request that starts a watch. */
export interface Starter {
  /** Clients take turns at sampling shards. */
  readonly client: string;
  readonly deadline: Deadline;
}

export interface ShardSample extends Sample {
  readonly shard: GroupId;
  readonly node: NodeId;
}

export class HistoryClient {
  readonly #options: HistoryClientOptions;
  readonly #retained = new Set<GroupId>();
  readonly #samples = new Semaphore(MAX_SAMPLES, { usesTimers: true });

  constructor(options: HistoryClientOptions) {
    this.#options = options;
  }

  retryUntil(deadline: Deadline): Retry {
    return new Retry(this.#options, deadline, START_RETRY);
  }

  /** Returns an error if the shard is lost or unreachable. Waiting would only keep the client from moving on. */
  outageOf(shard: GroupId): Failure | null {
    const { outages } = this.#options;
    const error = outages.isEmpty ? null : outages.errorOf([shard], []);
    if (error !== null) return { ok: false, error };
    return outages.isUnreachable(shard) ? unavailable(shard) : null;
  }

  /**
   * Like `read`, for a caller that expects the log to reach `through`. Waits for at least one entry after `after`, and
   * fails at once with `cursor_expired` if there is none and `through` is beyond the shard's commit index.
   */
  async readToward(
    shard: GroupId,
    range: HistoryRange,
    through: number,
    deadline: Deadline,
  ): Promise<Result<HistoryPage>> {
    const retry = new Retry(this.#options, deadline, RETRY);
    const isBeyondCommit = () => this.#isBeyondCommit(shard, through, retry);
    do {
      const page = await this.#read(shard, range, retry, isBeyondCommit);
      if (!page.ok || page.value.through > range.after) return page;
      if (await isBeyondCommit()) return expired(shard);
    } while (await retry.again());
    return unavailable(shard);
  }

  /** Fails with `cursor_expired`, with `unavailable` at the deadline, or with the result of `outageOf`. */
  read(shard: GroupId, range: HistoryRange, deadline: Deadline): Promise<Result<HistoryPage>> {
    return this.#read(shard, range, new Retry(this.#options, deadline, RETRY));
  }

  /**
   * Checks that a position from a client can be read, and fails like `read`. Replicas decline a position that they have
   * not reached. If it is beyond the shard's commit index, they would do so until the deadline, so it fails at once. Such
   * a position is forged, or its entries were lost with a majority of the replicas.
   */
  probe(shard: GroupId, after: number, deadline: Deadline): Promise<Result<HistoryPage>> {
    const retry = this.retryUntil(deadline);
    return this.#read(shard, { after, maxBytes: 0, waitMs: 0 }, retry, () => this.#isBeyondCommit(shard, after, retry));
  }

  async #isBeyondCommit(shard: GroupId, index: number, retry: Retry): Promise<boolean> {
    const sample = await this.#sampleReplicas(shard, { range: NO_KEYS, pin: false }, retry);
    return sample !== null && sample.index < index;
  }

  async #read(
    shard: GroupId,
    range: HistoryRange,
    retry: Retry,
    isBeyondCommit?: () => Promise<boolean>,
  ): Promise<Result<HistoryPage>> {
    const { clock, maps, retention } = this.#options;
    const request = { kind: 'read', shard, ...range } as const;
    do {
      const isRetired = maps.retiredHistory(shard) !== undefined;
      let mayExist = false;
      for (const node of this.#replicasOf(shard)) {
        const outage = this.outageOf(shard);
        if (outage !== null) return outage;
        const result = await retry.request(node, watchMethods.read, () => request, range.waitMs);
        if (result.kind !== 'reply' || result.value === null) mayExist = true;
        else if (result.value !== 'expired') return ok(result.value);
        // The floor of a live shard is replicated, so one replica's response is final. Each node deletes a retired
        // shard on its own schedule, so another one may still have it.
        else if (!isRetired) return expired(shard);
      }
      if (isRetired && !(mayExist && retention.keepsRetired(shard))) return expired(shard);
      // A planned shard has no history until its split has run, which can take long. Report that as no events instead
      // of an outage. A real outage is still noticed, because the watch also reads the source shard on the same nodes.
      if (range.after === 0 && !isFormed(maps.shard(shard)))
        return delay(clock, RETRY.delayMs).then(() => ok(NO_HISTORY));
      const isGone = !isRetired && maps.shard(shard) === undefined && maps.retired.includes(shard);
      if (isGone || (await isBeyondCommit?.())) return expired(shard);
    } while (await retry.again());
    return unavailable(shard);
  }

  /** Calls `sample` for each shard. One shard never waits for its turn, so that others cannot delay a watch of one key. */
  sampleAll(shards: readonly GroupId[], keys: SampledKeys, retry: Retry, { client, deadline }: Starter) {
    const sample = async (shard: GroupId): Promise<Result<ShardSample>> => {
      if (shards.length === 1) return this.sample(shard, keys, retry);
      const result = await this.#samples.run(client, deadline, () => this.sample(shard, keys, retry));
      return result ?? { ok: false, error: OVERLOADS.turn };
    };
    return Promise.all(shards.map(sample));
  }

  /** Tries each replica once. With `pin`, the caller must read the view to its end or release it. */
  async sample(shard: GroupId, keys: SampledKeys, retry: Retry): Promise<Result<ShardSample>> {
    const sample = await this.#sampleReplicas(shard, keys, retry);
    if (sample !== null) return ok(sample);
    const { rpc, maps } = this.#options;
    // A planned shard cannot respond before its split, so it counts as serving nothing. If the split has run and the
    // map is behind, the source no longer serves those slots either: the cut is incomplete, and the caller samples
    // again.
    if (!isFormed(maps.shard(shard))) return ok({ ...BEFORE_SPLIT, shard, node: rpc.self });
    return this.outageOf(shard) ?? unavailable(shard);
  }

  async #sampleReplicas(shard: GroupId, keys: SampledKeys, retry: Retry): Promise<ShardSample | null> {
    const request = (timeoutMs: number) => ({ kind: 'sample', shard, ...keys, timeoutMs }) as const;
    for (const node of this.#replicasOf(shard)) {
      if (this.outageOf(shard)) break;
      const result = await retry.request(node, watchMethods.sample, request);
      if (result.kind === 'reply' && result.value !== null) return { ...result.value, shard, node };
    }
    return null;
  }

  /** Reads from a pinned sample. Resolves to null if its view is lost. */
  async page({ node, view }: ShardSample, range: KeyRange): Promise<ViewPage | null> {
    const request = { kind: 'page', view: view!, range } as const;
    const result = await this.#options.rpc.request(node, watchMethods.page, request, VIEW_TIMEOUT_MS);
    return result.kind === 'reply' ? result.value : null;
  }

  /** Keeps the samples' views from timing out. A replica may evict the views of a stalled watcher to pin new ones. */
  renew(samples: Iterable<ShardSample>, isStalled: boolean): void {
    const { rpc } = this.#options;
    for (const { node, view } of samples) {
      void rpc.request(node, watchMethods.renew, { kind: 'renew', view: view!, isStalled }, VIEW_TIMEOUT_MS);
    }
  }

  /** Asks every replica to keep the shard's history for a while, because any of them can become the leader and trim it. */
  retain(shard: GroupId): void {
    const { clock, rpc } = this.#options;
    if (this.#retained.has(shard)) return;
    this.#retained.add(shard);
    clock.after(RETAIN_GAP_MS, () => this.#retained.delete(shard));
    for (const node of this.#replicasOf(shard)) {
      void rpc.request(node, watchMethods.retain, { kind: 'hold', shard }, VIEW_TIMEOUT_MS);
    }
  }

  /** Releases the samples' views. A lost request is not retried, because an unread view times out. */
  release(samples: Iterable<ShardSample>): void {
    const { rpc } = this.#options;
    for (const { node, view } of samples) {
      if (view !== null) void rpc.request(node, watchMethods.release, { kind: 'release', view }, VIEW_TIMEOUT_MS);
    }
  }

  #replicasOf(shard: GroupId): NodeId[] {
    const { rpc, maps, health } = this.#options;
    const former = maps.retiredHistory(shard)?.members.map(({ node }) => node);
    const nodes = former?.filter((node) => !maps.map?.gone.includes(node)) ?? maps.replicasOf(shard);
    const peers = rpc.suspectsLast(nodes.filter((node) => node !== rpc.self));
    const degradation = (node: NodeId): number => health.degradation(node, shard);
    return (nodes.includes(rpc.self) ? [rpc.self, ...peers] : peers).sort((a, b) => degradation(a) - degradation(b));
  }
}

function expired(id: GroupId): Failure {
  const shard = shardName(id);
  const detail = `cursor is outside the change history of ${shard}; watch again with initial=true and no cursor`;
  return { ok: false, error: { code: 'cursor_expired', detail, shard } };
}

function unavailable(id: GroupId): Failure {
  const shard = shardName(id);
  return { ok: false, error: { code: 'unavailable', detail: `no up-to-date replica of ${shard} is reachable`, shard } };
}
