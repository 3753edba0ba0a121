/**
 * Decides whether a MULTI block that only writes is sent to the store as one transaction (a *direct call*), or waits in
 * one of the executor's queues to share an optimistic commit with other blocks.
 *
 * A queue is faster, but it only combines blocks that use the same shards. Suppose that every order decrements `stock`
 * and also writes a key of its own, on any shard. The orders would be in many queues, whose commits would have to take
 * turns on `stock`. Such a key is called *scattered*. Its blocks become direct calls, because the store can combine
 * transactions on different shards in one commit. See docs/design/redis.md.
 */
import { LRUCache } from 'lru-cache';
import * as z from 'zod';
import type { PeerQueries } from '../../api/index.ts';
import type { Bytes } from '../protocol/reply.ts';
import { RecentKeys } from './recent-keys.ts';

/**
 * How long `keepInQueues` lasts. It exceeds the time that a step waits for a contended key, so that blocks do not
 * return to direct calls between two such steps.
 */
const QUEUED_MS = 3_000;
const ANNOUNCE_INTERVAL_MS = 500;
const MAX_ANNOUNCED_KEYS = 64;
/** Tells the other nodes which keys were passed to `keepInQueues`. */
const announcement = { kind: 'queued_keys', request: z.array(z.string()), response: z.void(), timeoutMs: 1_000 };

export class DirectBlocks {
  /** The keys whose recent blocks did not all use the same shards. */
  readonly scatteredKeys: RecentKeys;
  /** The keys that any node has recently passed to `keepInQueues`. */
  readonly #queuedKeys: RecentKeys;
  /** For each key, the shards that its latest block used. */
  readonly #latestShards = new LRUCache<Bytes, string>({ max: 1_024 });
  readonly #unannounced = new Set<Bytes>();
  readonly #announce: (names: Bytes[]) => Promise<unknown>;
  readonly #monotonicMs: () => number;
  #nextAnnouncementMs = 0;

  constructor(peers: PeerQueries, monotonicMs: () => number) {
    this.scatteredKeys = new RecentKeys(monotonicMs);
    this.#queuedKeys = new RecentKeys(monotonicMs, QUEUED_MS);
    this.#announce = peers.define(announcement, (names) => this.#queuedKeys.add(names));
    this.#monotonicMs = monotonicMs;
  }

  /**
   * Records a block that only writes, and returns true if it should be a direct call.
   * @param shards identifies the set of the block's shards
   */
  admit(names: readonly Bytes[], shards: string): boolean {
    if (this.#queuedKeys.includesAny(names)) return false;
    this.scatteredKeys.add(names.filter((name) => (this.#latestShards.get(name) ?? shards) !== shards));
    for (const name of names) this.#latestShards.set(name, shards);
    return this.scatteredKeys.includesAny(names);
  }

  /**
   * Stops direct calls for the blocks on these keys for `QUEUED_MS`. Call it for contended keys of steps that read
   * before they write. Such a step reserves its keys, and each reservation would otherwise have to wait for the direct
   * calls in flight, which makes it take over twice as long.
   *
   * The other nodes are told on a best-effort basis: announcements are limited in rate and size, and a key that misses
   * one is sent only if this method is called again.
   */
  keepInQueues(names: readonly Bytes[]): void {
    this.#queuedKeys.add(names);
    for (const name of names) if (this.#unannounced.size < MAX_ANNOUNCED_KEYS) this.#unannounced.add(name);
    if (this.#monotonicMs() < this.#nextAnnouncementMs) return;
    this.#nextAnnouncementMs = this.#monotonicMs() + ANNOUNCE_INTERVAL_MS;
    void this.#announce([...this.#unannounced]);
    this.#unannounced.clear();
  }
}
