/**
 * Holds back a leader's proposals until the keys and ranges they need are unlocked, oldest request first. It only
 * provides fairness and saves log entries: the state machine checks locks again when it applies an entry.
 *
 * The queue looks ahead to the end of the log. A key counts as locked once a prepare is proposed and as free once its
 * release is proposed, so a release and the next request share an append.
 */
import type { Clock, Replica, Timer } from '../../../raft/index.ts';
import { containsSlot, type SlotRanges } from '../../../shardctrl/index.ts';
import { MAX_NARROW_TXN_KEYS } from '../../api/limits/cluster-limits.ts';
import {
  hasNameIn,
  isInRanges,
  type LockKey,
  type LockRange,
  type Prepared,
  reachSlots,
  type TxnView,
} from '../../storage/store/index.ts';
import { kvMachineOf } from '../replica/state-access.ts';
import { trackAge } from '../rpc/deadline.ts';
import { withTimeout } from '../rpc/waiting.ts';

/** How long one attempt of a request waits for locks. Its router then retries. */
export const LOCK_WAIT_MS = 500;
/** For waits that must outlast the holder of a lock, which may itself be waiting for locks on other shards. */
const LONG_WAIT_MS = 3 * LOCK_WAIT_MS;
/**
 * Limit on the queue. It counts keys instead of requests, because every change to the queue visits all of them. It
 * applies to wide and narrow requests separately: four wide ones would otherwise displace all younger narrow ones, and
 * single writes, which go first, could displace a wide one again and again.
 */
const MAX_WAITING_KEYS = 4_096;
/** Limit on the proposals in flight that read values. Their entries are small, but a result can take megabytes. */
const MAX_READING = 32;

/** The time before its deadline at which a request stops waiting, unless that is more than a quarter of its time. */
const RESPONSE_MS = 500;

/**
 * Returns how long a write may wait for locks. It needs the rest of its time to commit, or to report that it was not
 * applied: a router without a response at the deadline has to report an unknown outcome.
 */
export function waitBudgetMs(clock: Clock, deadlineMs = Number.POSITIVE_INFINITY): number {
  const remainingMs = Math.max(0, deadlineMs - clock.monotonicMs());
  return remainingMs - Math.min(RESPONSE_MS, remainingMs / 4);
}

export interface LockRequest {
  readonly keys: readonly LockKey[];
  /** Ranges conflict with the keys in them, but not with each other. */
  readonly ranges?: readonly LockRange[] | undefined;
  /** Orders the queue, lowest first; 0 for a single write. Retries keep it, so a transaction cannot starve. */
  readonly startedMs: number;
  /** The proposal locks its keys and ranges. */
  readonly takesLocks: boolean;
  /** Nobody else may lock the keys until the request is settled. Writes that take no lock still pass. */
  readonly pinsKeys?: boolean;
  readonly readsValues?: boolean;
  /** Shortens the wait. */
  readonly maxWaitMs?: number;
  /** Whether to stay after `LOCK_WAIT_MS` if the request is first in line. By default, if it has several keys or a range. */
  mayWaitLonger?(): boolean;
  /** Must propose synchronously, unless it pins keys. With any of the three flags, call `LockQueue.settled` later. */
  proceed(): void;
  giveUp(): void;
}

interface Waiting {
  readonly request: LockRequest;
  readonly isFresh: () => boolean;
  timer: Timer | null;
}

interface Drain {
  readonly slots: SlotRanges;
  readonly drained: () => void;
}

/** What the waiting requests keep from younger ones. */
class Reserved {
  readonly names = new Set<string>();
  readonly ranges: LockRange[] = [];

  add({ keys, ranges }: LockRequest): void {
    for (const { name } of keys) this.names.add(name);
    if (ranges !== undefined) this.ranges.push(...ranges);
  }

  has(name: string): boolean {
    return this.names.has(name) || isInRanges(this.ranges, name);
  }
}

const NOTHING_RESERVED = new Reserved();

const isWide = ({ keys }: LockRequest): boolean => keys.length > MAX_NARROW_TXN_KEYS;

export class LockQueue {
  readonly #clock: Clock;
  readonly #txns: TxnView;
  readonly #onWait: (key: LockKey) => void;
  #waiting: Waiting[] = [];
  /** The slot of each key whose prepare is proposed but not applied. */
  readonly #claimed = new Map<string, number>();
  /** The ranges of each such prepare. */
  readonly #claimedRanges = new Set<readonly LockRange[]>();
  /** The number of requests that have pinned each key. */
  readonly #pinned = new Map<string, number>();
  readonly #releasing = new Set<Prepared>();
  #reading = 0;
  readonly #drains = new Set<Drain>();

  constructor(clock: Clock, txns: TxnView, onWait: (key: LockKey) => void = () => {}) {
    this.#clock = clock;
    this.#txns = txns;
    this.#onWait = onWait;
  }

  /** True if nothing is locked or about to be. */
  get isIdle(): boolean {
    return this.#claimed.size + this.#claimedRanges.size + this.#txns.locks.size + this.#txns.rangeLocks.size === 0;
  }

  /** True if the key or a range around it is locked. */
  isLocked(name: string): boolean {
    if (this.#isKeyLocked(name)) return true;
    for (const ranges of this.#claimedRanges) if (isInRanges(ranges, name)) return true;
    for (const [holder, ranges] of this.#txns.rangeLocks)
      if (!this.#releasing.has(holder) && isInRanges(ranges, name)) return true;
    return false;
  }

  #isKeyLocked(name: string): boolean {
    const holder = this.#txns.locks.get(name);
    return this.#claimed.has(name) || (holder !== undefined && !this.#releasing.has(holder));
  }

  /** Calls either `proceed` or `giveUp` once, possibly synchronously. */
  enter(request: LockRequest, mayWait: boolean): void {
    if (this.#waiting.length === 0 && !this.#mustWait(request, NOTHING_RESERVED)) {
      this.#grant(request);
      return request.proceed();
    }
    const entry: Waiting = { request, isFresh: trackAge(this.#clock), timer: null };
    const after = this.#waiting.findLastIndex((other) => other.request.startedMs <= request.startedMs);
    this.#waiting.splice(after + 1, 0, entry);
    this.#advance();
    if (!this.#waiting.includes(entry)) return;
    const blocking = request.keys.find(({ name }) => this.isLocked(name));
    if (blocking !== undefined) this.#onWait(blocking);
    if (!mayWait) return this.#evict(entry);
    entry.timer = this.#clock.after(Math.min(LOCK_WAIT_MS, request.maxWaitMs ?? LOCK_WAIT_MS), () =>
      this.#timeOut(entry),
    );
    for (let excess = this.#excess(request); excess !== undefined; excess = this.#excess(request)) this.#evict(excess);
  }

  /** If the waiters of the same class as `like` (wide or narrow) exceed the key limit, returns their youngest. */
  #excess(like: LockRequest): Waiting | undefined {
    const alike = this.#waiting.filter(({ request }) => isWide(request) === isWide(like));
    const keys = alike.reduce((sum, { request }) => sum + request.keys.length + (request.ranges?.length ?? 0), 0);
    // The oldest keeps its place even if it exceeds the limit alone.
    return keys > MAX_WAITING_KEYS && alike.length > 1 ? alike.at(-1) : undefined;
  }

  /** Reports that the request's proposal was applied or has failed. */
  settled({ keys, ranges, takesLocks, pinsKeys, readsValues }: LockRequest): void {
    if (ranges !== undefined) this.#claimedRanges.delete(ranges);
    if (pinsKeys) this.#pin(keys, -1);
    if (readsValues) this.#reading--;
    if (this.#reading < 0 || (takesLocks && !keys.every(({ name }) => this.#claimed.delete(name)))) {
      throw new Error('invariant: a lock request is settled without being in flight');
    }
    this.#advance();
  }

  #pin(keys: readonly LockKey[], change: 1 | -1): void {
    for (const { name } of keys) {
      const count = (this.#pinned.get(name) ?? 0) + change;
      if (count === 0) this.#pinned.delete(name);
      else this.#pinned.set(name, count);
    }
  }

  /** Treats the keys of `prepared` as free while `proposal`, which unlocks them, is in flight. */
  async release<T>(prepared: Prepared | undefined, proposal: Promise<T>): Promise<T> {
    if (prepared !== undefined) this.#releasing.add(prepared);
    this.#advance();
    const result = await proposal;
    if (prepared !== undefined) this.#releasing.delete(prepared);
    this.#advance();
    return result;
  }

  /**
   * Grants no locks in `slots` until `work` has ended. Starts `work` once they have none, or after a timeout. A slot
   * with a lock cannot be frozen, so without this a steady stream of transactions would prevent its migration.
   */
  async withoutLocks<T>(slots: SlotRanges, work: () => Promise<T>): Promise<T> {
    const drain = { slots, drained: (): void => {} };
    this.#drains.add(drain);
    try {
      if (this.#hasLocksIn(slots)) {
        const drained = new Promise<void>((resolve) => {
          drain.drained = resolve;
        });
        await withTimeout(this.#clock, drained, LONG_WAIT_MS, undefined);
      }
      return await work();
    } finally {
      this.#drains.delete(drain);
      this.#advance();
    }
  }

  #hasLocksIn(slots: SlotRanges): boolean {
    return (
      this.#txns.hasLocksIn(slots) ||
      [...this.#claimed.values()].some((slot) => containsSlot(slots, slot)) ||
      reachSlots([...this.#claimedRanges].flat(), slots)
    );
  }

  /**
   * A transaction that is first in line for several keys waits longer. Leaving would hand the keys that it has reserved
   * to younger ones, and under contention its retry would start over and might never get them all.
   */
  #timeOut(entry: Waiting): void {
    const own = new Reserved();
    own.add(entry.request);
    const first = this.#waiting.find(
      (other) =>
        other === entry || (other.request.startedMs > 0 && other.request.keys.some(({ name }) => own.has(name))),
    );
    const extraMs = Math.min(LONG_WAIT_MS, entry.request.maxWaitMs ?? LONG_WAIT_MS) - LOCK_WAIT_MS;
    const mayWaitLonger = entry.request.mayWaitLonger?.() ?? (own.names.size > 1 || own.ranges.length > 0);
    if (!mayWaitLonger || first !== entry || extraMs <= 0) return this.#evict(entry);
    entry.timer = this.#clock.after(extraMs, () => this.#evict(entry));
  }

  /** Makes every waiting request give up. */
  clear(): void {
    for (const { timer, request } of this.#waiting.splice(0)) {
      timer?.cancel();
      request.giveUp();
    }
  }

  #evict(entry: Waiting): void {
    entry.timer?.cancel();
    this.#waiting = this.#waiting.filter((other) => other !== entry);
    entry.request.giveUp();
    this.#advance();
  }

  #advance(): void {
    for (const { slots, drained } of this.#drains) if (!this.#hasLocksIn(slots)) drained();
    if (this.#waiting.length === 0) return;
    for (const { request, timer, isFresh } of this.#takeRunnable()) {
      timer?.cancel();
      if (isFresh()) {
        request.proceed();
      } else {
        request.giveUp();
        this.settled(request);
      }
    }
  }

  /**
   * Removes the requests that can proceed, oldest first. One that must wait reserves all of its keys against younger
   * requests. Otherwise a request with many keys might never find them all free at once.
   */
  #takeRunnable(): Waiting[] {
    const runnable: Waiting[] = [];
    const reserved = new Reserved();
    for (const entry of this.#waiting.splice(0)) {
      if (this.#mustWait(entry.request, reserved)) {
        reserved.add(entry.request);
        this.#waiting.push(entry);
        continue;
      }
      this.#grant(entry.request);
      runnable.push(entry);
    }
    return runnable;
  }

  #grant({ keys, ranges, takesLocks, pinsKeys, readsValues }: LockRequest): void {
    if (readsValues) this.#reading++;
    if (pinsKeys) this.#pin(keys, 1);
    if (takesLocks) for (const { name, slot } of keys) this.#claimed.set(name, slot);
    if (takesLocks && ranges !== undefined) this.#claimedRanges.add(ranges);
  }

  #mustWait({ keys, ranges, takesLocks, readsValues }: LockRequest, reserved: Reserved): boolean {
    if (readsValues && this.#reading >= MAX_READING) return true;
    if (ranges !== undefined && this.#areBlocked(ranges, takesLocks, reserved)) return true;
    return keys.some((key) => this.#isBlocked(key, takesLocks, reserved));
  }

  #areBlocked(ranges: readonly LockRange[], takesLocks: boolean, reserved: Reserved): boolean {
    if (hasNameIn(ranges, reserved.names) || hasNameIn(ranges, this.#claimed.keys())) return true;
    for (const name of this.#txns.locks.keys()) if (isInRanges(ranges, name) && this.#isKeyLocked(name)) return true;
    return (
      takesLocks &&
      (hasNameIn(ranges, this.#pinned.keys()) || [...this.#drains].some(({ slots }) => reachSlots(ranges, slots)))
    );
  }

  #isBlocked({ name, slot }: LockKey, takesLocks: boolean, reserved: Reserved): boolean {
    return (
      reserved.has(name) || this.isLocked(name) || (takesLocks && (this.#pinned.has(name) || this.isDraining(slot)))
    );
  }

  /** Returns a test for the keys that such a request would have to wait for. It is valid until the queue changes. */
  blocks({ startedMs, takesLocks }: Pick<LockRequest, 'startedMs' | 'takesLocks'>): (key: LockKey) => boolean {
    const reserved = new Reserved();
    for (const { request } of this.#waiting) if (request.startedMs <= startedMs) reserved.add(request);
    return (key) => this.#isBlocked(key, takesLocks, reserved);
  }

  /** True while `withoutLocks` applies to the slot. */
  isDraining(slot: number): boolean {
    for (const { slots } of this.#drains) if (containsSlot(slots, slot)) return true;
    return false;
  }
}

/** The lock queue of each local replica. Installing a snapshot starts a new one. */
export class LockQueues {
  /** Called on a shard's leader with the key that blocks a request. */
  onWait: (key: LockKey) => void = () => {};
  readonly #clock: Clock;
  readonly #queues = new WeakMap<TxnView, LockQueue>();
  readonly #latest = new WeakMap<Replica, LockQueue>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  of(replica: Replica): LockQueue {
    const { txns } = kvMachineOf(replica);
    let queue = this.#queues.get(txns);
    if (queue === undefined) {
      queue = new LockQueue(this.#clock, txns, (key) => this.onWait(key));
      this.#queues.set(txns, queue);
      this.#latest.set(replica, queue);
    }
    return queue;
  }

  /**
   * The queue advances only on the leader's own proposals. Once another node leads, a waiting request would sit out its
   * whole timeout, so it is sent back to its router at once.
   */
  onReplicaChange(replica: Replica | undefined): void {
    if (replica !== undefined && !replica.isLeader) this.#latest.get(replica)?.clear();
  }
}
