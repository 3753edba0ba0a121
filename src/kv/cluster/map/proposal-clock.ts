/**
 * Timestamps for the entries that this node proposes to one group. They never decrease and never fall below the group's
 * replicated clock.
 *
 * Timestamps follow the cluster time. Until that is synced they advance with the monotonic clock, so the local wall
 * clock alone cannot expire keys. If the cluster time is behind (clocks were set back, or a previous leader was ahead),
 * they advance at half speed until it catches up, so a key lives at most twice its TTL.
 */
import type { NodeId } from '../../../raft/index.js';
import { hasIdempotencyKey, hasTtl } from '../../storage/store/index.js';
import type { ClusterClock } from './cluster-clock.js';

const SLEW_RATE = 0.5;
/** The most that a forward jump may take from the ten-minute lifetime of an idempotency record. */
const MAX_JUMP_MS = 60_000;

export class ProposalClock {
  readonly #cluster: ClusterClock;
  readonly #members: () => readonly NodeId[];
  #lastMs = 0;
  /** The last timestamp before rounding, so that sub-millisecond steps accumulate. */
  #exactMs = 0;
  /** Monotonic time of the last timestamp. */
  #issuedAtMs = 0;

  /** @param members returns the group's nodes, or none if they are not known yet */
  constructor(cluster: ClusterClock, members: () => readonly NodeId[]) {
    this.#cluster = cluster;
    this.#members = members;
  }

  /** Until this is true, timestamps may lag by as long as the group had no leader, and will then jump forward. */
  get isSynced(): boolean {
    const members = this.#members();
    return members.length === 0 ? this.#cluster.isSynced : this.#cluster.isSyncedAmong(members);
  }

  /**
   * True if the write must wait until the clock is synced. A forward jump would shorten its TTL, or expire its
   * idempotency record and let a retry apply twice. A write without a TTL waits only if the local wall clock predicts a
   * large jump; otherwise every new leader would stall all clients.
   */
  mustDefer(write: Buffer, appliedMs: number): boolean {
    const expires = hasTtl(write);
    if ((!expires && !hasIdempotencyKey(write)) || this.isSynced) return false;
    return expires || this.#expectedJumpMs(appliedMs) > MAX_JUMP_MS;
  }

  /** How far timestamps would jump if the local wall clock were correct. */
  #expectedJumpMs(appliedMs: number): number {
    if (this.#lastMs === 0 && appliedMs === 0) return 0;
    return this.#cluster.localWallMs() - this.#extrapolate(appliedMs, 1);
  }

  #extrapolate(appliedMs: number, rate: number): number {
    const elapsedMs = this.#lastMs === 0 ? 0 : this.#cluster.monotonicMs() - this.#issuedAtMs;
    return Math.max(appliedMs, this.#exactMs + elapsedMs * rate);
  }

  /**
   * Returns the next timestamp in whole milliseconds since the Unix epoch.
   * @param appliedMs the group's replicated clock on this node, or 0 if it is not set yet
   */
  next(appliedMs: number): number {
    const isSynced = (this.#lastMs === 0 && appliedMs === 0) || this.isSynced;
    const extrapolatedMs = this.#extrapolate(appliedMs, isSynced ? SLEW_RATE : 1);
    this.#exactMs = isSynced ? Math.max(extrapolatedMs, this.#cluster.nowMs()) : extrapolatedMs;
    this.#issuedAtMs = this.#cluster.monotonicMs();
    this.#lastMs = Math.floor(this.#exactMs);
    return this.#lastMs;
  }
}
