/**
 * Decides which MULTI blocks become direct calls. Blocks that write a common key and keys on various other shards would
 * be in different queues, whose commits take turns on that key. As direct calls, they share the store's commits instead.
 * Blocks with equal shards are faster in a queue. See docs/design/redis.md.
 */
import { LRUCache } from 'lru-cache';
import * as z from 'zod';
import type { PeerQueries } from '../../../api/index.js';
import type { Bytes } from '../protocol/reply.js';
import { HotKeys } from './contention.js';

/** Longer than a step waits for its turn, so that blocks stay in the queues from one such step to the next. */
const QUEUED_MS = 3_000;
const ANNOUNCE_INTERVAL_MS = 500;
const MAX_ANNOUNCED_KEYS = 64;
const announcement = { kind: 'queued_keys', request: z.array(z.string()), response: z.void(), timeoutMs: 1_000 };

export class DirectBlocks {
  /** The keys that blocks have recently written together with keys on various other shards. */
  readonly scatteredKeys: HotKeys;
  /** The keys that any node has recently passed to `keepInQueues`. */
  readonly #queuedKeys: HotKeys;
  /** The shards of the latest block on each key. */
  readonly #latestShards = new LRUCache<Bytes, string>({ max: 1_024 });
  readonly #unannounced = new Set<Bytes>();
  readonly #announce: (names: Bytes[]) => Promise<unknown>;
  readonly #monotonicMs: () => number;
  #nextAnnouncementMs = 0;

  constructor(peers: PeerQueries, monotonicMs: () => number) {
    this.scatteredKeys = new HotKeys(monotonicMs);
    this.#queuedKeys = new HotKeys(monotonicMs, QUEUED_MS);
    this.#announce = peers.define(announcement, (names) => this.#queuedKeys.add(names));
    this.#monotonicMs = monotonicMs;
  }

  /** Records a block that only writes, and returns true if it should be a direct call. */
  admit(names: readonly Bytes[], shards: string): boolean {
    if (this.#queuedKeys.includesAny(names)) return false;
    this.scatteredKeys.add(names.filter((name) => (this.#latestShards.get(name) ?? shards) !== shards));
    for (const name of names) this.#latestShards.set(name, shards);
    return this.scatteredKeys.includesAny(names);
  }

  /**
   * Keeps the blocks on these keys in the queues of all nodes for a while. It is meant for keys on which other steps take
   * turns anyway. Each turn would otherwise have to wait for the direct calls in flight, and take over twice as long.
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
