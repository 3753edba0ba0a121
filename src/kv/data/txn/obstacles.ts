/**
 * Remembers the keys and shards that have recently delayed this node's shared commits. `planCommit` uses that to decide
 * where a transaction waits, and which transactions share a commit. Outdated information only costs time.
 */
import { LRUCache } from 'lru-cache';
import type { Clock, GroupId } from '../../../raft/index.ts';

/** A key is forgotten this long after its last conflict. */
const BUSY_MS = 2_000;
/** A key is busy from this many conflicts. Two can be chance: a transaction meets a lock, and so does its retry. */
const BUSY_CONFLICTS = 3;
const MAX_KEYS = 4_096;
const SLOW_MS = 5_000;
/** Enough for the next commit of a busy home to start. */
const CONFIRMED_MS = 20;
const MIN_TIMEOUT_MS = 250;
/**
 * A shard counts as slow after this many average commit times. That leaves a margin, because a call to a healthy shard
 * takes about two: one for the round trip, and one for the shard's own commit.
 */
const COMMITS_PER_TIMEOUT = 5;
const MAX_TIMEOUT_MS = 1_500;
/**
 * The average commit time rises faster than it falls. If it were too low, healthy shards would count as slow, and their
 * transactions would be retried in further commits, which adds load.
 */
const SMOOTHING = { up: 1 / 2, down: 1 / 8 };

/**
 * What recent lock conflicts have shown about a key:
 * - `conflicted`: it has had few conflicts, so the next attempt will probably find it free.
 * - `busy`: an attempt that does not wait for its lock would probably fail.
 * - `stuck`: it is unlikely to be free soon, because its lock is old or its slot is about to migrate.
 */
export type KeyState = 'conflicted' | 'busy' | 'stuck';

export class BusyKeys {
  readonly #clock: Clock;
  /** By `LockKey.name`. */
  readonly #keys = new LRUCache<string, { readonly state: KeyState; readonly conflicts: number; untilMs: number }>({
    max: MAX_KEYS,
  });

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Returns undefined if the key has had no recent conflict. */
  stateOf(name: string): KeyState | undefined {
    const known = this.#keys.get(name);
    return known !== undefined && known.untilMs > this.#clock.monotonicMs() ? known.state : undefined;
  }

  recordConflict(name: string, isStuck = false): void {
    const conflicts = this.stateOf(name) === undefined ? 1 : this.#keys.get(name)!.conflicts + 1;
    const state = isStuck ? 'stuck' : conflicts < BUSY_CONFLICTS ? 'conflicted' : 'busy';
    this.#keys.set(name, { state, conflicts, untilMs: this.#clock.monotonicMs() + BUSY_MS });
  }

  /**
   * Keeps a key's state for longer. Transactions that queue for a busy key have no conflicts on it, so the key would
   * otherwise be forgotten while it is still busy. A stuck key is not renewed, since its lock may have been released.
   */
  renew(name: string): void {
    const known = this.#keys.get(name);
    if (known !== undefined && known.state !== 'stuck') known.untilMs = this.#clock.monotonicMs() + BUSY_MS;
  }
}

export class SlowShards {
  readonly #clock: Clock;
  readonly #untilMs = new Map<GroupId, number>();
  readonly #confirmedMs = new Map<GroupId, number>();
  /** The moving average of the homes' commit times, which an unavailable participant does not affect. */
  #commitMs = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** A shard is slow if it takes longer than this to lock free keys. */
  get timeoutMs(): number {
    return Math.min(MAX_TIMEOUT_MS, Math.max(MIN_TIMEOUT_MS, COMMITS_PER_TIMEOUT * this.#commitMs));
  }

  /** Records that a home has just had a round trip to its majority, which began at `startedMs`. */
  recordCommit(home: GroupId, startedMs: number): void {
    const durationMs = this.#clock.monotonicMs() - startedMs;
    this.#confirmedMs.set(home, startedMs + durationMs);
    this.#commitMs += SMOOTHING[durationMs > this.#commitMs ? 'up' : 'down'] * (durationMs - this.#commitMs);
  }

  hasJustCommitted(home: GroupId): boolean {
    return this.#clock.monotonicMs() - (this.#confirmedMs.get(home) ?? -Infinity) < CONFIRMED_MS;
  }

  add(shard: GroupId): void {
    this.#untilMs.set(shard, this.#clock.monotonicMs() + SLOW_MS);
  }

  /** Call when the shard has responded in time. */
  delete(shard: GroupId): void {
    this.#untilMs.delete(shard);
  }

  has(shard: GroupId): boolean {
    return (this.#untilMs.get(shard) ?? -Infinity) > this.#clock.monotonicMs();
  }
}
