/**
 * Delays new writes on this node's leaders for snapshot reads that keep conflicting with them. No write is rejected,
 * and no read relies on a write barrier for its correctness. See docs/design/snapshot-reads.md.
 *
 * A transaction is delayed only before it takes its first lock. The read waits for locks, so delaying a later step
 * would deadlock with it.
 *
 * A *key reservation* is a barrier that a writer sets. It waits for earlier reservations of the same keys, and lets
 * only that writer's commit pass.
 */
import type { Clock, Timer } from '../../../raft/index.js';
import { MAX_KEY_BYTES } from '../../api/limits/cluster-limits.js';
import { decodeCommand, isTxn, keysOf, lockName, writeTarget } from '../../storage/store/index.js';
import { MAX_REQUEST_AGE_MS } from '../rpc/deadline.js';

/** Further barriers are ignored, because every write is compared with all of them. */
const MAX_BARRIERS = 512;
/** Once this many writes are waiting, all are released early, which bounds their memory. */
const MAX_WAITING = 8_192;
/** Limit on a key reservation's whole life, including its wait for earlier reservations. */
export const MAX_RESERVATION_MS = 3_000;

/** Tests a key in the form of `LockKey.name`. */
export type KeyMatcher = (name: string) => boolean;

/** `transactions` and `writes` delay those on matching keys. `shards` delays the writes to all keys, and cutovers. */
export const BARRIER_SCOPES = ['transactions', 'writes', 'shards'] as const;
export type BarrierScope = (typeof BARRIER_SCOPES)[number];

interface Barrier {
  readonly scope: BarrierScope;
  matches: KeyMatcher;
  readonly endMs: number;
  timer: Timer;
  readonly isReservation?: true;
}

interface Waiting {
  /** The barriers that existed when the write arrived. Later ones do not count, so readers cannot starve it. */
  readonly barriers: Set<Barrier>;
  readonly sinceWallMs: number;
  readonly resume: (isFresh: boolean) => void;
}

/** Excludes the reserved keys that store leases: delaying a renewal for a read could let the lease expire. */
const isUserKey: KeyMatcher = (name) => name.length <= MAX_KEY_BYTES;

/** Returns the keys of an encoded write or transaction, and its idempotency key. */
function targetOf(command: Buffer): { names: string[]; idempotencyKey: string | undefined } {
  const decoded = isTxn(command) ? decodeCommand(command) : null;
  if (decoded !== null && 'command' in decoded && decoded.command.kind === 'txn') {
    const { part } = decoded.command;
    return { names: keysOf(part).map(({ name }) => name), idempotencyKey: part.idempotency?.key };
  }
  const target = writeTarget(command);
  return { names: target === null ? [] : [lockName(target.key)], idempotencyKey: target?.idempotency?.key };
}

export class WriteBarriers {
  /** Counts the writes, transactions and cutovers that have waited. */
  delayed = 0;
  readonly #clock: Clock;
  readonly #barriers = new Map<string, Barrier>();
  #waiting: Waiting[] = [];

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Starts a barrier. If the reader already has a barrier of this scope, only its keys change, so that writes are not
   * delayed for longer. But if that barrier would expire within `roundMs`, its writes would invalidate the next read.
   * They are then released now, and a new barrier starts.
   */
  set(reader: string, scope: BarrierScope, keys: KeyMatcher, durationMs: number, roundMs: number): void {
    const id = `${reader} ${scope}`;
    const matches = scope === 'shards' ? isUserKey : keys;
    const nowMs = this.#clock.monotonicMs();
    const endMs = nowMs + durationMs;
    if ((this.#barriers.get(id)?.endMs ?? endMs) < nowMs + roundMs) this.#end([id]);
    const barrier = this.#barriers.get(id);
    if (barrier !== undefined) {
      barrier.matches = matches;
    } else if (this.#barriers.size < MAX_BARRIERS) {
      this.#barriers.set(id, { scope, matches, endMs, timer: this.#clock.after(durationMs, () => this.#end([id])) });
    }
  }

  /**
   * Starts a reservation, which delays later writes at once. Resolves when earlier ones on its keys have ended, to true
   * if there were any.
   * @param idempotencyKey identifies the write that may pass, and is the name by which to release the reservation
   */
  reserve(idempotencyKey: string, names: readonly string[], matches: KeyMatcher, durationMs: number): Promise<boolean> {
    const id = `${idempotencyKey} writes`;
    if (this.#barriers.has(id) || this.#barriers.size >= MAX_BARRIERS) return Promise.resolve(false);
    const endMs = this.#clock.monotonicMs() + MAX_RESERVATION_MS;
    const end = (): void => this.#end([id]);
    const timer = this.#clock.after(MAX_RESERVATION_MS, end);
    const barrier: Barrier = { scope: 'writes', matches, endMs, timer, isReservation: true };
    return new Promise((resolve) => {
      const grant = (hasWaited: boolean): void => {
        if (this.#barriers.get(id) === barrier && this.#clock.monotonicMs() + durationMs < endMs) {
          timer.cancel();
          barrier.timer = this.#clock.after(durationMs, end);
        }
        resolve(hasWaited);
      };
      const isAhead = (other: Barrier): boolean => other.isReservation === true && names.some(other.matches);
      const mustWait = this.#wait(isAhead, () => grant(true));
      this.#barriers.set(id, barrier);
      if (!mustWait) grant(false);
    });
  }

  release(reader: string): void {
    this.#end(BARRIER_SCOPES.map((scope) => `${reader} ${scope}`));
  }

  close(): void {
    this.#end([...this.#barriers.keys()]);
  }

  /** True if no write has to be given to `pass`. */
  get isIdle(): boolean {
    return this.#barriers.size === 0;
  }

  /**
   * Calls `resume` once the encoded write or transaction may proceed, possibly at once, in the order of arrival.
   * `isFresh` is false if the host was suspended for so long that the write must be dropped. If the write has a
   * reservation, `release` must be called with its result.
   */
  pass(command: Buffer, resume: (isFresh: boolean, release: (() => void) | null) => void): void {
    const { names, idempotencyKey } = targetOf(command);
    const isReserved =
      idempotencyKey !== undefined && this.#barriers.get(`${idempotencyKey} writes`)?.isReservation === true;
    const release = isReserved ? () => this.release(idempotencyKey) : null;
    // A write with a reservation ignores other reservations. They are waiting for it, so that would deadlock.
    const applies = ({ scope, matches, isReservation }: Barrier): boolean =>
      !(isReserved && isReservation) && (scope !== 'transactions' || isTxn(command)) && names.some(matches);
    if (!this.#wait(applies, (isFresh) => resume(isFresh, release))) resume(true, release);
  }

  /** Resolves when a cutover may begin. */
  beforeCutover(): Promise<unknown> {
    return new Promise((resolve) => {
      if (!this.#wait(({ scope }) => scope === 'shards', resolve)) resolve(true);
    });
  }

  #wait(applies: (barrier: Barrier) => boolean, resume: Waiting['resume']): boolean {
    if (this.#waiting.length >= MAX_WAITING) this.close();
    const barriers = new Set([...this.#barriers.values()].filter(applies));
    if (barriers.size === 0) return false;
    this.delayed++;
    this.#waiting.push({ barriers, sinceWallMs: this.#clock.wallMs(), resume });
    return true;
  }

  #end(ids: readonly string[]): void {
    for (const id of ids) {
      const barrier = this.#barriers.get(id);
      if (barrier === undefined) continue;
      barrier.timer.cancel();
      this.#barriers.delete(id);
      for (const { barriers } of this.#waiting) barriers.delete(barrier);
    }
    const free = this.#waiting.filter(({ barriers }) => barriers.size === 0);
    this.#waiting = this.#waiting.filter(({ barriers }) => barriers.size > 0);
    for (const { sinceWallMs, resume } of free) resume(this.#clock.wallMs() - sinceWallMs <= MAX_REQUEST_AGE_MS);
  }
}
