/**
 * Records when a shard could not renew leases, as far as one replica can tell. That time does not count against a lease.
 * Followers record it too, so a new leader does not start the grace period over, and a series of elections cannot keep
 * a lease alive. Times are monotonic.
 */
import type { Replica } from '../../../raft/index.ts';
import { containsSlot, type SlotRanges, subtractSlots } from '../../../shardctrl/index.ts';

/** Outages earlier than this before a lease's expiry are ignored, or old ones would extend a lease with a long TTL. */
const MAX_WINDOW_MS = 10_000;
/** After an outage, the holder gets as long again to find a working node, but at most this. */
const RECONNECT_MS = 3_000;
const OUTAGES_KEPT = 64;

type Observed = Pick<Replica, 'stalenessMs'> & Readonly<Record<'applied' | 'lastIndex', number>>;

export class Outages {
  readonly #minMs: number;
  #outages: { fromMs: number; readonly toMs: number }[] = [];
  /** The latest time at which the shard is known to have been working. */
  #workingMs = Number.NEGATIVE_INFINITY;
  /** A log index that awaits being applied, and since when. It reveals a stalled disk, which heartbeats would not. */
  #pending = { index: 0, sinceMs: 0 };
  #served: SlotRanges = [];
  #arrivals: { readonly slots: SlotRanges; readonly atMs: number }[] = [];

  /** @param minMs shorter interruptions cannot be told from the interval between heartbeats */
  constructor(minMs: number) {
    this.#minMs = minMs;
  }

  /** Call several times per `minMs`. A longer gap counts as an outage, since the process may have been paused. */
  observe(nowMs: number, replica: Observed, served: SlotRanges): void {
    const { applied, lastIndex } = replica;
    if (applied >= Math.min(this.#pending.index, lastIndex)) this.#pending = { index: lastIndex, sinceMs: nowMs };
    const workingMs = Math.min(nowMs - replica.stalenessMs(), this.#pending.sinceMs);
    if (workingMs - this.#workingMs > this.#minMs) this.#outages.push({ fromMs: this.#workingMs, toMs: workingMs });
    this.#workingMs = Math.max(this.#workingMs, workingMs);
    if (this.#outages.length > OUTAGES_KEPT) {
      this.#outages.shift();
      this.#outages[0]!.fromMs = Number.NEGATIVE_INFINITY;
    }
    if (served === this.#served) return;
    const arrival = { slots: subtractSlots(served, this.#served), atMs: nowMs };
    this.#arrivals = [...this.#arrivals.filter(({ atMs }) => nowMs - atMs < RECONNECT_MS), arrival];
    this.#served = served;
  }

  /** True if the shard, or one of its slots, may have been unavailable within the last `windowMs`. */
  wasRecent(nowMs: number, windowMs: number): boolean {
    const endMs = Math.max(this.#outages.at(-1)?.toMs ?? nowMs, this.#arrivals.at(-1)?.atMs ?? nowMs);
    return nowMs - this.#workingMs > this.#minMs || nowMs - endMs < windowMs;
  }

  /** True if the holder of an overdue lease has had its chance to renew it. */
  mayEnd(nowMs: number, { slot, ttlMs, overdueMs }: { slot: number; ttlMs: number; overdueMs: number }): boolean {
    if (nowMs - this.#workingMs > this.#minMs) return false;
    // A slot that has just migrated here was frozen for an unknown time, so its leases get time to be renewed.
    if (this.#arrivals.some(({ slots, atMs }) => nowMs - atMs < RECONNECT_MS && containsSlot(slots, slot)))
      return false;
    const startMs = nowMs - overdueMs - Math.min(ttlMs, MAX_WINDOW_MS);
    const lengthsMs = this.#outages.map(({ fromMs, toMs }) => Math.max(0, toMs - Math.max(fromMs, startMs)));
    const lostMs = lengthsMs.reduce((sum, lengthMs) => sum + lengthMs, 0);
    return overdueMs >= lostMs + Math.min(RECONNECT_MS, Math.max(0, ...lengthsMs));
  }
}
