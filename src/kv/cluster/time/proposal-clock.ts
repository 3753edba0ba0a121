/**
 * Timestamps for the entries that this node proposes to one group. They follow the cluster time, but never fall below
 * the group's replicated clock. While the cluster time is not synced, they continue from that clock at the pace of the
 * monotonic clock, so that an unconfirmed estimate cannot expire keys.
 */
import type { NodeId } from '../../../raft/index.ts';
import { hasExpiryTime, hasIdempotencyKey, hasTtl, MAX_TIMESTAMP_LAG_MS } from '../../storage/store/index.ts';
import type { ClusterClock } from './cluster-clock.ts';

/** A leader calls `next` ten times a second, so after a longer gap another node may have led the group meanwhile. */
const MAX_GAP_MS = 1_000;

export class ProposalClock {
  readonly #cluster: ClusterClock;
  readonly #members: () => readonly NodeId[];
  /** The timestamps minus the monotonic clock. */
  #baseMs = 0;
  /** Monotonic time of the last timestamp. */
  #issuedAtMs = Number.NEGATIVE_INFINITY;

  /** @param members returns the group's nodes, or none if they are not known yet */
  constructor(cluster: ClusterClock, members: () => readonly NodeId[]) {
    this.#cluster = cluster;
    this.#members = members;
  }

  /** Until this is true, timestamps may lag by as long as the group was idle, and will then jump forward. */
  get isSynced(): boolean {
    const members = this.#members();
    return members.length === 0 ? this.#cluster.isSynced : this.#cluster.isSyncedAmong(members);
  }

  /** See `ClusterClock.unixOffsetMs`. */
  get unixOffsetMs(): number {
    return this.#cluster.unixOffsetMs;
  }

  /**
   * What to add to a TTL. Timestamps are a lower bound on the cluster time, and jump ahead by up to this much when a
   * slow link recovers or another node leads the key's shard.
   */
  get ttlMarginMs(): number {
    return this.#cluster.marginMs;
  }

  /**
   * True if the write must wait until the clock is synced. A forward jump would shorten its TTL, or expire its
   * idempotency record and let a retry apply twice. A write without a TTL waits only if a large jump is likely;
   * otherwise a few lost heartbeats would stall all clients.
   */
  mustDefer(write: Buffer, appliedMs: number): boolean {
    const expires = hasTtl(write);
    if (expires && !this.#cluster.hasUnixTime && hasExpiryTime(write)) return true;
    if ((!expires && !hasIdempotencyKey(write)) || this.#followCluster()) return false;
    return expires || this.#cluster.latestMs() - this.next(appliedMs) > MAX_TIMESTAMP_LAG_MS;
  }

  /**
   * Aligns the timestamps with the cluster time, or returns false if that is not synced. `mustDefer` aligns them too,
   * so that a write which it lets pass gets a current timestamp even if the sync is lost before `next` is called.
   */
  #followCluster(): boolean {
    if (!this.isSynced) return false;
    this.#issuedAtMs = this.#cluster.monotonicMs();
    this.#baseMs = this.#cluster.earliestMs() - this.#issuedAtMs;
    return true;
  }

  /**
   * Returns the next timestamp in whole milliseconds of cluster time.
   * @param appliedMs the group's replicated clock on this node, or 0 if it is not set yet
   */
  next(appliedMs: number): number {
    const isSynced = this.#followCluster();
    const now = this.#cluster.monotonicMs();
    if (!isSynced && now - this.#issuedAtMs > MAX_GAP_MS) this.#baseMs = appliedMs - now;
    this.#issuedAtMs = now;
    return Math.max(appliedMs, Math.round(now + this.#baseMs));
  }
}
