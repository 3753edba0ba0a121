/**
 * Divides a number of bytes among clients, and each client's share among its lanes. See docs/design/overload.md.
 *
 * Both divisions use dynamic thresholds (Choudhury and Hahne, 1998): a client or lane may take only a part of what
 * remains free. One client gets at most 3/4 of the pool, and one lane 1/2. So there is always room for the next client,
 * and requests that wait for an unavailable shard leave room for the other shards.
 */
import { type Hold, type Size, UNCOUNTED_BYTES } from '../../api/allowance.js';
import type { Turns } from './turns.js';

/** A transfer is stalled if it makes no progress for this long. It is ended only if its client needs the memory. */
export const STALLED_MS = 5_000;
const SWEEP_MS = 50;
/** How often a line is cut to what it can serve in `LINE_WINDOWS` such intervals, at the speed that it last had. */
const WINDOW_MS = 400;
const LINE_WINDOWS = 4;
const WAIT_MS_MAX = 3_000;
/** Copying, encoding and collecting memory takes time that is not measured, because it is spread over callbacks. */
export const BYTES_PER_MS = 524_288;
/** A reservation is charged for no more than this, since it may be far larger than what is used. */
const RESERVATION_MS_MAX = 4;

interface Waiter {
  readonly hold: PoolHold;
  readonly bytes: () => number;
  readonly deadlineMs: number;
  readonly resume: (granted: boolean) => void;
}

class Lane {
  bytes = 0;
  waiters: Waiter[] = [];
  /** How many waiters can expect to be served in time. */
  capacity = Number.POSITIVE_INFINITY;
  windowStartMs = 0;
  grantsInWindow = 0;
}

/** A client's part of a pool. */
export class Share {
  readonly pool: BytePool;
  readonly turns: Turns;
  readonly lanes = new Map<string, Lane>();
  /** By lane; see `Hold`. */
  readonly recentBytes = new Map<string, number>();
  /** The requests that hold memory. */
  readonly claims = new Set<Claim>();
  bytes = 0;
  /** See `Allowance`. */
  shortages = 0;
  /** Set by the client's roles. */
  limitBytes = Number.POSITIVE_INFINITY;

  constructor(pool: BytePool, turns: Turns) {
    this.pool = pool;
    this.turns = turns;
  }
}

/** All memory of one request. */
export class Claim {
  readonly share: Share;
  bytes = 0;
  /** Ends the request. Set while that would free its memory, which is not so while it is being executed. */
  evict: (() => void) | null = null;
  /** `performance.now()` since which the node has been waiting for the client to send or read, or else Infinity. */
  blockedSinceMs = Number.POSITIVE_INFINITY;
  #holds: PoolHold[] | null = null;

  constructor(share: Share) {
    this.share = share;
  }

  hold(lane: string): PoolHold {
    const hold = new PoolHold(this, lane);
    this.#holds ??= [];
    this.#holds.push(hold);
    return hold;
  }

  /** Ends all current holds. */
  release(): void {
    const holds = this.#holds;
    if (holds === null) return;
    this.#holds = null;
    this.evict = null;
    this.blockedSinceMs = Number.POSITIVE_INFINITY;
    for (const hold of holds) hold.close();
  }
}

export class PoolHold implements Hold {
  readonly claim: Claim;
  readonly lane: string;
  /** As counted by the pool. */
  bytes = 0;
  isClosed = false;
  isWaiting = false;

  constructor(claim: Claim, lane: string) {
    this.claim = claim;
    this.lane = lane;
  }

  get recentBytes(): number | undefined {
    return this.claim.share.recentBytes.get(this.lane);
  }

  record(bytes: number): void {
    this.claim.share.recentBytes.set(this.lane, Math.max(bytes, (this.recentBytes ?? 0) / 2));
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
      if (granted) turns.run(start, Math.min(RESERVATION_MS_MAX, this.bytes / BYTES_PER_MS));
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
  readonly #lineBytes: number;
  #bytes = 0;
  /** The shares that hold memory. */
  readonly #holding = new Set<Share>();
  /** The shares that wait for memory, or have been denied some since the last sweep. */
  readonly #short = new Set<Share>();
  /** Kept free for waiters that are within their share, and held up only by other clients. */
  #owedBytes = 0;
  /** What the smallest of those shares would hold once it is served. */
  #smallestOwedBytes = 0;
  #wasOverdrawn = false;
  #isServing = false;
  #sweeper: NodeJS.Timeout | null = null;

  /** @param lineBytes a line is never cut to less than this */
  constructor(limitBytes: number, lineBytes = limitBytes) {
    this.#lineBytes = lineBytes;
    this.limitBytes = limitBytes;
  }

  get bytes(): number {
    return this.#bytes;
  }

  set(hold: PoolHold, bytes: number): void {
    const extraBytes = this.#counted(bytes) - hold.bytes;
    if (extraBytes === 0) return;
    const { claim } = hold;
    const { share } = claim;
    const lane = laneOf(hold);
    hold.bytes += extraBytes;
    lane.bytes += extraBytes;
    claim.bytes += extraBytes;
    share.bytes += extraBytes;
    this.#bytes += extraBytes;
    if (lane.bytes < 0) throw new Error('invariant: a lane has released more than it held');
    dropIfUnused(share, hold.lane, lane);
    share.claims[claim.bytes > 0 ? 'add' : 'delete'](claim);
    this.#holding[share.bytes > 0 ? 'add' : 'delete'](share);
    if (extraBytes < 0) this.#serveSoon();
    else if (this.#bytes > this.limitBytes) this.#sweepSoon();
  }

  reserve(hold: PoolHold, bytes: () => number, maxWaitMs: number, resume: Waiter['resume']): void {
    if (hold.isWaiting) throw new Error('invariant: a hold waits twice');
    if (this.trySet(hold, bytes())) return resume(true);
    // A waiter that kept memory in its lane could wait for others that wait for it.
    this.set(hold, 0);
    const lane = laneOf(hold);
    const nowMs = performance.now();
    const isPatient = maxWaitMs === Number.POSITIVE_INFINITY;
    if (lane.waiters.length === 0) {
      Object.assign(lane, { capacity: Number.POSITIVE_INFINITY, windowStartMs: nowMs, grantsInWindow: 0 });
    } else if (!isPatient && lane.waiters.length >= lane.capacity) {
      this.counts.refused++;
      return resume(false);
    }
    hold.isWaiting = true;
    lane.waiters.push({
      hold,
      bytes,
      deadlineMs: nowMs + (isPatient ? maxWaitMs : Math.min(maxWaitMs, WAIT_MS_MAX)),
      resume,
    });
    this.#serveSoon();
  }

  /** Takes back a reservation that has been granted. */
  refuse(hold: PoolHold): void {
    this.counts.refused++;
    this.set(hold, 0);
  }

  cancel(hold: PoolHold): void {
    this.#dismiss(hold.claim.share, hold.lane, (waiter) => waiter.hold === hold);
  }

  /** A request that is too large for the pool runs with few others, instead of never. */
  #counted(bytes: number): number {
    return bytes <= UNCOUNTED_BYTES ? 0 : Math.ceil(Math.min(bytes, this.limitBytes / 4));
  }

  trySet(hold: PoolHold, bytes: number): boolean {
    const { share } = hold.claim;
    const extraBytes = this.#counted(bytes) - hold.bytes;
    const isNext = hold.bytes > 0 || !share.lanes.get(hold.lane)?.waiters.length;
    if (extraBytes <= 0 || (isNext && this.#fits(hold, extraBytes))) {
      this.set(hold, bytes);
      return true;
    }
    share.shortages++;
    this.#short.add(share);
    this.#sweepSoon();
    return false;
  }

  #fits(hold: PoolHold, extraBytes: number): boolean {
    const { share } = hold.claim;
    const freeBytes = this.limitBytes - this.#bytes;
    if (this.#isEntitled(hold, extraBytes)) return extraBytes <= freeBytes;
    // The solutions of `share ≤ 3 × free` and `lane ≤ 2 × room`, after the extra bytes have been taken.
    const roomBytes = (3 * (freeBytes - this.#owedBytes) - share.bytes) / 4;
    const laneBytes = share.lanes.get(hold.lane)?.bytes ?? 0;
    return laneBytes + extraBytes <= 2 * (roomBytes - extraBytes) && share.bytes + extraBytes <= share.limitBytes;
  }

  /** The only hold of a lane is exempt from the thresholds, so that every lane of every client makes progress. */
  #isEntitled({ claim, lane, bytes }: PoolHold, extraBytes: number): boolean {
    const { share } = claim;
    return (
      (share.lanes.get(lane)?.bytes ?? 0) === bytes &&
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
    for (const share of [...this.#short].sort((a, b) => a.bytes - b.bytes)) {
      for (const lane of share.lanes.values()) {
        for (let [first] = lane.waiters; first !== undefined; [first] = lane.waiters) {
          const bytes = this.#counted(first.bytes());
          if (!this.#fits(first.hold, bytes)) {
            if (!this.#isEntitled(first.hold, bytes)) break;
            this.#owedBytes += bytes;
            this.#smallestOwedBytes = Math.min(this.#smallestOwedBytes, share.bytes + bytes);
            break;
          }
          this.set(first.hold, first.bytes());
          first.hold.isWaiting = false;
          lane.grantsInWindow++;
          granted.push(lane.waiters.shift()!);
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
      for (const [name, lane] of share.lanes) this.#cutLine(share, name, lane, nowMs);
      if (![...share.lanes.values()].some(({ waiters }) => waiters.length > 0)) this.#short.delete(share);
    }
    if (this.#short.size > 0 || this.#bytes > this.limitBytes) this.#sweepSoon();
  }

  /** Takes memory from the largest shares, if the pool has been exceeded or a smaller share has waited since last time. */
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

  /** Refuses the waiters that are overdue, and those that will be. A client that is told early can try another node. */
  #cutLine(share: Share, name: string, lane: Lane, nowMs: number): void {
    const [first] = lane.waiters;
    if (first === undefined) return;
    if (nowMs - lane.windowStartMs >= WINDOW_MS) {
      // The minimum lets a moderate load ride out an election or a slow write.
      const minimum = Math.floor(this.#lineBytes / this.#counted(first.bytes()));
      lane.capacity = Math.max(minimum, LINE_WINDOWS * lane.grantsInWindow);
      lane.windowStartMs = nowMs;
      lane.grantsInWindow = 0;
    }
    const isLate = ({ deadlineMs }: Waiter, position: number): boolean =>
      deadlineMs <= nowMs || (position >= lane.capacity && deadlineMs !== Number.POSITIVE_INFINITY);
    this.counts.refused += this.#dismiss(share, name, isLate);
  }

  /** Returns the number of waiters that it has removed. */
  #dismiss(share: Share, name: string, matches: (waiter: Waiter, position: number) => boolean): number {
    const lane = share.lanes.get(name)!;
    const dismissed = lane.waiters.filter(matches);
    for (const { hold } of dismissed) hold.isWaiting = false;
    lane.waiters = lane.waiters.filter(({ hold }) => hold.isWaiting);
    dropIfUnused(share, name, lane);
    for (const { resume } of dismissed) resume(false);
    return dismissed.length;
  }
}

/** Sorts the claim that has been blocked longest to the end. */
const byProgress = (a: Claim, b: Claim): number =>
  Number(a.blockedSinceMs < b.blockedSinceMs) - Number(a.blockedSinceMs > b.blockedSinceMs);

function laneOf({ claim: { share }, lane: name }: PoolHold): Lane {
  const lane = share.lanes.get(name) ?? new Lane();
  share.lanes.set(name, lane);
  return lane;
}

function dropIfUnused(share: Share, name: string, lane: Lane): void {
  if (lane.bytes === 0 && lane.waiters.length === 0) share.lanes.delete(name);
}
