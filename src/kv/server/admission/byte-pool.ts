/**
 * Divides a number of bytes among clients. The pool has a `Share` per client, a share has a `Claim` per request, and a
 * claim has a reservation per purpose. See docs/design/overload.md.
 *
 * Limits are dynamic thresholds (Choudhury and Hahne, 1998): a client, or one `Category` of its reservations, may take
 * only a part of what remains free. One client gets at most 3/4 of the pool, and one category 1/2. So there is always
 * room for the next client, and requests that wait for an unavailable shard leave room for the other shards.
 */
import type { ApiError } from '../../api/index.ts';
import { OVERLOADS, type Reservation, type Size, UNCOUNTED_BYTES } from '../../api/limits/allowance.ts';
import { LastingOverload } from './lasting-overload.ts';
import type { ClientTurnBudget } from './turn-scheduler.ts';

/** A transfer is stalled if it makes no progress for this long. It is ended only if its client needs the memory. */
export const STALLED_MS = 5_000;
const SWEEP_MS = 50;
/** A queue's speed is measured over this interval. It keeps the waiters that it can serve in `QUEUE_WINDOWS` more. */
const WINDOW_MS = 400;
const QUEUE_WINDOWS = 4;
const MAX_WAIT_MS = 3_000;
/** While a client's overload is lasting, a request that has waited for longer is no longer served. */
const OVERLOAD_WAIT_MS = 200;
/** A queue counts as stalled if it has served nobody for this long. */
const QUEUE_STALLED_MS = 1_000;
/** Estimates the time to copy, encode and collect memory, which is spread over callbacks and cannot be measured. */
export const BYTES_PER_MS = 524_288;
/** The most time charged for one reservation, which may be far larger than the memory that is really used. */
const MAX_RESERVATION_MS = 4;

/** However slow its requests are, a paced category may have this many, or this many bytes. Some may be waiting for a lock. */
const MIN_PACED = { reservations: 3, bytes: 1_048_576 } as const;

interface PoolOptions {
  /** However slow a queue is, waiters for this many bytes may stay in it. Default: the pool's size. */
  readonly minQueueBytes?: number;
  /** The error for a reservation that does not fit. */
  readonly rejection?: ApiError;
  /**
   * Limits a category to about what it has released within this time. By Little's law, its requests then take about this
   * long, however fast the cluster is. While they take less, the limit is above what the category holds, and grows.
   */
  readonly paceMs?: number;
  /**
   * Delays the rejections of a lasting overload by up to this long. A client that retries at once would otherwise spend
   * the node's time on rejections. Use it only where waiters hold no memory.
   */
  readonly backOffMs?: number;
}

interface Waiter {
  readonly reservation: PoolReservation;
  readonly bytes: () => number;
  readonly sinceMs: number;
  readonly deadlineMs: number;
  readonly resume: (granted: boolean) => void;
}

/** A client's reservations for one route or shard, and the queue of those that wait. */
class Category {
  bytes = 0;
  waiters: Waiter[] = [];
  /** How many waiters can expect to be served in time. */
  capacity = Number.POSITIVE_INFINITY;
  windowStartMs = 0;
  grantsInWindow = 0;
  /** When the queue last served a waiter. */
  servedMs = Number.NEGATIVE_INFINITY;
  reservations = 0;
  /** An exponentially decaying sum, as of `#releasedAtMs`. */
  #releasedBytes = 0;
  #releasedAtMs = 0;

  /** Adds `bytes` to what has been released, and returns how much that is within about the last `paceMs`. */
  released(paceMs: number, bytes = 0): number {
    const nowMs = performance.now();
    this.#releasedBytes = this.#releasedBytes * Math.exp((this.#releasedAtMs - nowMs) / paceMs) + bytes;
    this.#releasedAtMs = nowMs;
    return this.#releasedBytes;
  }
}

/** A client's part of a pool. */
export class Share {
  readonly pool: BytePool;
  readonly turns: ClientTurnBudget;
  readonly overload: LastingOverload;
  readonly categories = new Map<string, Category>();
  /** By category; see `Reservation`. */
  readonly recentBytes = new Map<string, number>();
  /** The requests that hold memory. */
  readonly claims = new Set<Claim>();
  bytes = 0;
  /** See `Allowance`. */
  shortages = 0;
  /** Set by the client's roles. */
  limitBytes = Number.POSITIVE_INFINITY;

  constructor(pool: BytePool, turns: ClientTurnBudget, overload = new LastingOverload()) {
    this.overload = overload;
    this.pool = pool;
    this.turns = turns;
  }

  /** Returns how many reservations a category may have. */
  maxReservations(_category: string): number {
    return Number.POSITIVE_INFINITY;
  }
}

/** All memory of one request. */
export class Claim {
  readonly share: Share;
  bytes = 0;
  /** Aborts the request to free its memory. Null while it is being executed, when aborting would free nothing. */
  evict: (() => void) | null = null;
  /** `performance.now()` since which the node has been waiting for the client to send or read, or else Infinity. */
  blockedSinceMs = Number.POSITIVE_INFINITY;
  #reservations: PoolReservation[] | null = null;

  constructor(share: Share) {
    this.share = share;
  }

  reservation(category: string): PoolReservation {
    const reservation = new PoolReservation(this, category);
    this.#reservations ??= [];
    this.#reservations.push(reservation);
    return reservation;
  }

  /** Ends all current reservations. */
  release(): void {
    const reservations = this.#reservations;
    if (reservations === null) return;
    this.#reservations = null;
    this.evict = null;
    this.blockedSinceMs = Number.POSITIVE_INFINITY;
    for (const reservation of reservations) reservation.close();
  }
}

export class PoolReservation implements Reservation {
  readonly claim: Claim;
  readonly category: string;
  /** As counted by the pool. */
  bytes = 0;
  isClosed = false;
  isWaiting = false;
  rejection = OVERLOADS.memory;

  constructor(claim: Claim, category: string) {
    this.claim = claim;
    this.category = category;
  }

  get recentBytes(): number | undefined {
    return this.claim.share.recentBytes.get(this.category);
  }

  record(bytes: number): void {
    this.claim.share.recentBytes.set(this.category, Math.max(bytes, (this.recentBytes ?? 0) / 2));
  }

  set(bytes: number): void {
    if (!this.isClosed) this.claim.share.pool.set(this, bytes);
  }

  trySet(bytes: number): boolean {
    return !this.isClosed && this.claim.share.pool.trySet(this, bytes);
  }

  reserve(size: Size, maxWaitMs: number): Promise<boolean> {
    return new Promise((resolve) => this.whenReserved(size, maxWaitMs, resolve));
  }

  /** Like `reserve`. Calls `done` once, possibly synchronously, and charges its time to the client. */
  whenReserved(size: Size, maxWaitMs: number, done: (granted: boolean) => void): void {
    const bytes = typeof size === 'number' ? () => size : size;
    const { pool, turns } = this.claim.share;
    if (this.isClosed) return done(false);
    if (bytes() <= UNCOUNTED_BYTES) return done(true);
    const deadlineMs = performance.now() + maxWaitMs + SWEEP_MS;
    // A busy client can wait for its turn for seconds. A request that started after that would only time out.
    const start = (): void => {
      const isLate = performance.now() > deadlineMs;
      if (isLate) pool.refuse(this);
      done(!isLate && !this.isClosed);
    };
    pool.reserve(this, bytes, maxWaitMs, (granted) => {
      if (granted) turns.run(start, Math.min(MAX_RESERVATION_MS, this.bytes / BYTES_PER_MS));
      else done(false);
    });
  }

  close(): void {
    this.set(0);
    this.isClosed = true;
    if (this.isWaiting) this.claim.share.pool.cancel(this);
  }
}

export class BytePool {
  readonly limitBytes: number;
  /** Counts the reservations that were refused, and the requests that were ended to free memory. */
  readonly counts = { refused: 0, evicted: 0 };
  readonly #minQueueBytes: number;
  readonly #rejection: ApiError;
  readonly #paceMs: number | undefined;
  readonly #backOffMs: number;
  #bytes = 0;
  /** The shares that hold memory. */
  readonly #holding = new Set<Share>();
  /** The shares that wait for memory, or have been denied some since the last sweep. */
  readonly #short = new Set<Share>();
  /** Kept free for waiters that are entitled to memory (`#isEntitled`), but find the pool filled by other clients. */
  #owedBytes = 0;
  /** The size that the smallest share with such a waiter would have once the waiter is served. */
  #smallestOwedBytes = 0;
  #wasOverdrawn = false;
  #isServing = false;
  #sweeper: NodeJS.Timeout | null = null;

  constructor(
    limitBytes: number,
    { minQueueBytes = limitBytes, rejection = OVERLOADS.memory, paceMs, backOffMs = 0 }: PoolOptions = {},
  ) {
    this.#backOffMs = backOffMs;
    this.#paceMs = paceMs;
    this.#rejection = rejection;
    this.#minQueueBytes = minQueueBytes;
    this.limitBytes = limitBytes;
  }

  get bytes(): number {
    return this.#bytes;
  }

  set(reservation: PoolReservation, bytes: number): void {
    const extraBytes = this.#counted(bytes) - reservation.bytes;
    if (extraBytes === 0) return;
    const { claim } = reservation;
    const { share } = claim;
    const category = categoryOf(reservation);
    if (reservation.bytes === 0) category.reservations++;
    reservation.bytes += extraBytes;
    if (reservation.bytes === 0) category.reservations--;
    if (extraBytes < 0 && this.#paceMs !== undefined) category.released(this.#paceMs, -extraBytes);
    category.bytes += extraBytes;
    claim.bytes += extraBytes;
    share.bytes += extraBytes;
    this.#bytes += extraBytes;
    if (category.bytes < 0) throw new Error('invariant: a category has released more than it held');
    dropIfUnused(share, reservation.category, category);
    share.claims[claim.bytes > 0 ? 'add' : 'delete'](claim);
    this.#holding[share.bytes > 0 ? 'add' : 'delete'](share);
    if (extraBytes < 0) this.#serveSoon();
    else if (this.#bytes > this.limitBytes) this.#sweepSoon();
  }

  reserve(reservation: PoolReservation, bytes: () => number, maxWaitMs: number, resume: Waiter['resume']): void {
    if (reservation.isWaiting) throw new Error('invariant: a reservation waits twice');
    if (this.trySet(reservation, bytes())) return resume(true);
    // Waiters that kept their memory could deadlock, each waiting for the others to release theirs.
    this.set(reservation, 0);
    const { share } = reservation.claim;
    const category = categoryOf(reservation);
    const nowMs = performance.now();
    const isOverloaded = share.overload.isActive(nowMs);
    const waitsForever = maxWaitMs === Number.POSITIVE_INFINITY;
    if (category.waiters.length === 0) {
      Object.assign(category, { capacity: Number.POSITIVE_INFINITY, windowStartMs: nowMs, grantsInWindow: 0 });
    } else if (!waitsForever && category.waiters.length >= category.capacity && !isOverloaded) {
      this.#countRefused(share, category, 1, nowMs);
      return resume(false);
    }
    // Without jitter, the retries would arrive in waves, between which no waiter is recent enough to be served.
    const limitMs = isOverloaded ? OVERLOAD_WAIT_MS + (this.#backOffMs * (1 + Math.random())) / 2 : MAX_WAIT_MS;
    reservation.isWaiting = true;
    category.waiters.push({
      reservation,
      bytes,
      sinceMs: nowMs,
      deadlineMs: nowMs + (waitsForever ? maxWaitMs : Math.min(maxWaitMs, limitMs)),
      resume,
    });
    this.#serveSoon();
  }

  /** Takes back a reservation that has been granted, but whose client's turn has come too late. */
  refuse(reservation: PoolReservation): void {
    reservation.rejection = OVERLOADS.turn;
    this.counts.refused++;
    this.set(reservation, 0);
  }

  cancel(reservation: PoolReservation): void {
    this.#dismiss(reservation.claim.share, reservation.category, (waiter) => waiter.reservation === reservation);
  }

  /** Returns the size that is accounted. It is capped, so that a request larger than the pool can still run. */
  #counted(bytes: number): number {
    return bytes <= UNCOUNTED_BYTES ? 0 : Math.ceil(Math.min(bytes, this.limitBytes / 4));
  }

  trySet(reservation: PoolReservation, bytes: number): boolean {
    const { share } = reservation.claim;
    const extraBytes = this.#counted(bytes) - reservation.bytes;
    const isNext = reservation.bytes > 0 || !share.categories.get(reservation.category)?.waiters.length;
    if (extraBytes <= 0 || (isNext && this.#fits(reservation, extraBytes))) {
      this.set(reservation, bytes);
      return true;
    }
    reservation.rejection = share.bytes + extraBytes > share.limitBytes ? OVERLOADS.role : this.#rejection;
    share.shortages++;
    if (!this.#short.has(share)) share.overload.beginShortage(performance.now());
    this.#short.add(share);
    this.#sweepSoon();
    return false;
  }

  #fits(reservation: PoolReservation, extraBytes: number): boolean {
    const { share } = reservation.claim;
    const freeBytes = this.limitBytes - this.#bytes;
    if (this.#isEntitled(reservation, extraBytes)) return extraBytes <= freeBytes;
    // With the extra bytes, the share may be at most 3 times the pool's free bytes. `roomBytes` is how far it can grow
    // under that rule. The category may be at most twice the room that then remains.
    const roomBytes = (3 * (freeBytes - this.#owedBytes) - share.bytes) / 4;
    const category = share.categories.get(reservation.category);
    if (reservation.bytes === 0 && (category?.reservations ?? 0) >= share.maxReservations(reservation.category))
      return false;
    const maxBytes = Math.min(2 * (roomBytes - extraBytes), this.#pacedBytes(category));
    return (category?.bytes ?? 0) + extraBytes <= maxBytes && share.bytes + extraBytes <= share.limitBytes;
  }

  #pacedBytes(category: Category | undefined): number {
    if (this.#paceMs === undefined || category === undefined || category.reservations < MIN_PACED.reservations)
      return Number.POSITIVE_INFINITY;
    return MIN_PACED.bytes + category.released(this.#paceMs);
  }

  /** A category's only reservation is exempt from the thresholds, so that every category makes progress. */
  #isEntitled({ claim, category, bytes }: PoolReservation, extraBytes: number): boolean {
    const { share } = claim;
    return (
      (share.categories.get(category)?.bytes ?? 0) === bytes &&
      share.bytes + extraBytes <= this.limitBytes * (3 / 4) &&
      share.bytes - claim.bytes < share.limitBytes
    );
  }

  #serveSoon(): void {
    if (this.#isServing || this.#short.size === 0) return;
    this.#isServing = true;
    setImmediate(() => {
      this.#isServing = false;
      this.#serve();
    });
  }

  /** Grants what fits, to the clients that hold the least first. */
  #serve(): void {
    this.#owedBytes = 0;
    this.#smallestOwedBytes = Number.POSITIVE_INFINITY;
    const granted: Waiter[] = [];
    const nowMs = performance.now();
    for (const share of [...this.#short].sort((a, b) => a.bytes - b.bytes)) {
      const oldestMs = share.overload.isActive(nowMs) ? nowMs - OVERLOAD_WAIT_MS : Number.NEGATIVE_INFINITY;
      const mayServe = ({ sinceMs, deadlineMs }: Waiter): boolean =>
        sinceMs >= oldestMs || deadlineMs === Number.POSITIVE_INFINITY;
      for (const category of share.categories.values()) {
        for (let at = category.waiters.findIndex(mayServe); at >= 0; at = category.waiters.findIndex(mayServe)) {
          const first = category.waiters[at]!;
          const bytes = this.#counted(first.bytes());
          if (!this.#fits(first.reservation, bytes)) {
            if (!this.#isEntitled(first.reservation, bytes)) break;
            this.#owedBytes += bytes;
            this.#smallestOwedBytes = Math.min(this.#smallestOwedBytes, share.bytes + bytes);
            break;
          }
          this.set(first.reservation, first.bytes());
          first.reservation.isWaiting = false;
          category.grantsInWindow++;
          category.servedMs = nowMs;
          granted.push(...category.waiters.splice(at, 1));
        }
      }
    }
    for (const { resume } of granted) resume(true);
  }

  #sweepSoon(): void {
    this.#sweeper ??= setTimeout(() => this.#sweep(), SWEEP_MS).unref();
  }

  #sweep(): void {
    this.#sweeper = null;
    const nowMs = performance.now();
    for (const share of this.#short) {
      for (const claim of share.claims) if (nowMs - claim.blockedSinceMs >= STALLED_MS) this.#evict(claim);
    }
    this.#serve();
    this.#evictForOthers();
    for (const share of this.#short) {
      for (const [name, category] of share.categories) this.#trimQueue(share, name, category, nowMs);
      if ([...share.categories.values()].some(({ waiters }) => waiters.length > 0)) continue;
      this.#short.delete(share);
      share.overload.endShortage();
    }
    if (this.#short.size > 0 || this.#bytes > this.limitBytes) this.#sweepSoon();
  }

  /**
   * Evicts requests of the largest shares if the pool is over its limit, or cannot serve a smaller share. The shortage
   * must last for two sweeps, since most end by themselves.
   */
  #evictForOthers(): void {
    const isOverdrawn = (): boolean => this.#bytes + this.#owedBytes > this.limitBytes;
    const mayEvict = this.#wasOverdrawn;
    this.#wasOverdrawn = isOverdrawn();
    if (!mayEvict || !this.#wasOverdrawn) return;
    const candidates = [...this.#holding].map((share) => ({
      share,
      claims: [...share.claims].filter(({ evict }) => evict !== null).sort(byProgress),
    }));
    while (isOverdrawn()) {
      const largest = candidates.reduce((a, b) => (b.share.bytes > a.share.bytes ? b : a));
      const claim = largest.claims.pop();
      if (claim === undefined) return;
      if (this.#bytes <= this.limitBytes && largest.share.bytes <= this.#smallestOwedBytes) return;
      this.#evict(claim);
    }
  }

  #evict(claim: Claim): void {
    const { evict } = claim;
    if (evict === null) return;
    this.counts.evicted++;
    evict();
    claim.release();
  }

  /** Rejects waiters that are overdue or too far back to be served in time, so that they can try another node. */
  #trimQueue(share: Share, name: string, category: Category, nowMs: number): void {
    const [first] = category.waiters;
    if (first === undefined) return;
    if (nowMs - category.windowStartMs >= WINDOW_MS) {
      // The minimum lets a moderate load ride out an election or a slow write.
      const minimum = Math.floor(this.#minQueueBytes / this.#counted(first.bytes()));
      category.capacity = Math.max(minimum, QUEUE_WINDOWS * category.grantsInWindow);
      category.windowStartMs = nowMs;
      category.grantsInWindow = 0;
    }
    const capacity = share.overload.isActive(nowMs) ? Number.POSITIVE_INFINITY : category.capacity;
    const isLate = ({ deadlineMs }: Waiter, position: number): boolean =>
      deadlineMs <= nowMs || (position >= capacity && deadlineMs !== Number.POSITIVE_INFINITY);
    this.#countRefused(share, category, this.#dismiss(share, name, isLate), nowMs);
  }

  #countRefused({ overload }: Share, { servedMs }: Category, count: number, nowMs: number): void {
    this.counts.refused += count;
    if (count > 0) overload.recordRejection(nowMs, nowMs - servedMs >= QUEUE_STALLED_MS);
  }

  /** Returns the number of waiters that it has removed. */
  #dismiss(share: Share, name: string, matches: (waiter: Waiter, position: number) => boolean): number {
    const category = share.categories.get(name)!;
    const dismissed = category.waiters.filter(matches);
    for (const { reservation } of dismissed) reservation.isWaiting = false;
    category.waiters = category.waiters.filter(({ reservation }) => reservation.isWaiting);
    dropIfUnused(share, name, category);
    for (const { resume } of dismissed) resume(false);
    return dismissed.length;
  }
}

/** Sorts the claim that has been blocked longest to the end. */
const byProgress = (a: Claim, b: Claim): number =>
  Number(a.blockedSinceMs < b.blockedSinceMs) - Number(a.blockedSinceMs > b.blockedSinceMs);

function categoryOf({ claim: { share }, category: name }: PoolReservation): Category {
  return share.categories.getOrInsertComputed(name, () => new Category());
}

function dropIfUnused(share: Share, name: string, category: Category): void {
  if (category.bytes === 0 && category.waiters.length === 0) share.categories.delete(name);
}
