/**
 * Delays writes on this node's leaders for the sake of other work. No write is rejected, and nothing relies on a *hold*
 * for its correctness. A write waits only for the holds that exist when it arrives, so holds cannot starve it.
 *
 * - A *write barrier* lets a snapshot read finish that keeps conflicting with writes. See docs/design/snapshot-reads.md.
 * - A *key reservation* is a barrier that a writer sets. It waits for earlier reservations of the same keys, and lets
 *   only that writer's commit pass.
 * - A *brake* slows the writes to slots whose copy cannot keep up with them, by releasing them at intervals. A client
 *   that waits for its responses then writes once per interval.
 *
 * Writes then wait for locks in lock-queue.ts, which orders them by age instead of by arrival.
 */
import type { Clock, GroupId, Timer } from '../../../raft/index.ts';
import { containsSlot, type MoveId, type SlotRanges } from '../../../shardctrl/index.ts';
import { isReserved } from '../../api/data/reserved-keys.ts';
import type { LockKey } from '../../storage/store/index.ts';
import { trackAge } from '../rpc/deadline.ts';

/** Further barriers and reservations are ignored, because every write is compared with all holds. */
const MAX_HOLDS = 512;
/** Once this many writes are waiting, all are released early, which bounds their memory. */
const MAX_WAITING = 8_192;
/** Limit on a key reservation's whole life, including its wait for earlier reservations. */
export const MAX_RESERVATION_MS = 3_000;
/** A brake ends unless it is renewed within this time, because the move's driver may have crashed. */
const BRAKE_LEASE_MS = 3_000;

/** Tests a key in the form of `LockKey.name`. */
export type KeyMatcher = (name: string) => boolean;

/** `transactions` and `writes` delay those on matching keys. `shards` delays the writes to all keys, and cutovers. */
export const BARRIER_SCOPES = ['transactions', 'writes', 'shards'] as const;
export type BarrierScope = (typeof BARRIER_SCOPES)[number];

export interface HeldWrite {
  /**
   * A `transaction` has just arrived at its home, and a `part` is what it does on one shard. A barrier delays only the
   * former: its reader waits for locks, so delaying a transaction that has some would deadlock with the reader.
   */
  readonly kind: 'write' | 'transaction' | 'part';
  readonly shard: GroupId;
  readonly keys: readonly LockKey[];
  readonly idempotencyKey?: string | undefined;
}

interface Hold {
  readonly kind: BarrierScope | 'reservation' | 'brake';
  applies(write: HeldWrite): boolean;
  /** Ends the hold, at the monotonic time `endMs`. */
  timer: Timer;
  endMs: number;
  /** How long after the first write arrives a brake releases all that are waiting, and the timer for that. */
  intervalMs?: number;
  interval?: Timer | undefined;
}

interface Waiting {
  readonly holds: Set<Hold>;
  readonly resume: () => void;
}

function barrierTest(scope: BarrierScope, matches: KeyMatcher): Hold['applies'] {
  // Leases are stored in reserved keys, and delaying a renewal for a read could let the lease expire.
  const isHeld = ({ key, name }: LockKey): boolean => (scope === 'shards' ? !isReserved(key) : matches(name));
  return ({ kind, keys }) => (scope === 'transactions' ? kind === 'transaction' : kind !== 'part') && keys.some(isHeld);
}

export class HeldWrites {
  /** Counts the writes, transactions and cutovers that have waited for a barrier or a reservation. */
  delayed = 0;
  readonly #clock: Clock;
  readonly #holds = new Map<string, Hold>();
  #waiting: Waiting[] = [];

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Starts a barrier. If the reader already has a barrier of this scope, only its keys change, so that writes are not
   * delayed for longer. But if that barrier would expire within `roundMs`, its writes would invalidate the next read.
   * They are then released now, and a new barrier starts.
   */
  setBarrier(reader: string, scope: BarrierScope, matches: KeyMatcher, durationMs: number, roundMs: number): void {
    const id = `${reader} ${scope}`;
    const nowMs = this.#clock.monotonicMs();
    if ((this.#holds.get(id)?.endMs ?? Number.POSITIVE_INFINITY) < nowMs + roundMs) this.#end([id]);
    const [barrier, applies] = [this.#holds.get(id), barrierTest(scope, matches)];
    if (barrier !== undefined) barrier.applies = applies;
    else if (this.#holds.size < MAX_HOLDS)
      this.#holds.set(id, { kind: scope, applies, ...this.#endIn(id, durationMs) });
  }

  /**
   * Starts a reservation, which delays later writes at once. Resolves when earlier ones on its keys have ended, to true
   * if there were any.
   * @param idempotencyKey identifies the write that may pass, and is the name by which to release the reservation
   */
  reserve(idempotencyKey: string, keys: readonly LockKey[], durationMs: number): Promise<boolean> {
    const id = `${idempotencyKey} reservation`;
    if (this.#holds.has(id) || this.#holds.size >= MAX_HOLDS) return Promise.resolve(false);
    const names = new Set(keys.map(({ name }) => name));
    const applies = barrierTest('writes', (name) => names.has(name));
    const hold: Hold = { kind: 'reservation', applies, ...this.#endIn(id, MAX_RESERVATION_MS) };
    return new Promise((resolve) => {
      const grant = (hasWaited: boolean): void => {
        if (this.#holds.get(id) === hold && this.#clock.monotonicMs() + durationMs < hold.endMs) {
          hold.timer.cancel();
          Object.assign(hold, this.#endIn(id, durationMs));
        }
        resolve(hasWaited);
      };
      const isAhead = (other: Hold): boolean =>
        other.kind === 'reservation' && other.applies({ kind: 'write', shard: 0, keys });
      const mustWait = this.#wait(isAhead, () => grant(true));
      this.#holds.set(id, hold);
      if (!mustWait) grant(false);
    });
  }

  /** Ends the barriers of a reader, or the reservation with this idempotency key. */
  release(owner: string): void {
    this.#end([...BARRIER_SCOPES, 'reservation'].map((kind) => `${owner} ${kind}`));
  }

  /** Delays the writes to the slots that a move takes from `shard` by up to `intervalMs`. 0 ends the brake. */
  setBrake(move: MoveId, shard: GroupId, slots: SlotRanges, intervalMs: number): void {
    const id = `${move} brake`;
    if (intervalMs === 0) return this.#end([id]);
    const applies: Hold['applies'] = (write) =>
      write.kind !== 'transaction' && write.shard === shard && write.keys.some(({ slot }) => containsSlot(slots, slot));
    const old = this.#holds.get(id);
    old?.timer.cancel();
    const brake: Hold = { kind: 'brake', applies, intervalMs, ...this.#endIn(id, BRAKE_LEASE_MS) };
    this.#holds.set(id, Object.assign(old ?? brake, brake));
  }

  close(): void {
    this.#end([...this.#holds.keys()]);
  }

  /** True if no write has to be given to `pass`. */
  get isIdle(): boolean {
    return this.#holds.size === 0;
  }

  /** True if the write has a reservation, which its caller must `release` once the write has a result. */
  isReserved({ idempotencyKey }: HeldWrite): boolean {
    return idempotencyKey !== undefined && this.#holds.has(`${idempotencyKey} reservation`);
  }

  /**
   * Calls `resume` once the write may proceed, possibly at once, in the order of arrival. `isFresh` is false if the write
   * must be dropped; see `trackAge`.
   */
  pass(write: HeldWrite, resume: (isFresh: boolean) => void): void {
    if (this.isIdle) return resume(true);
    const isFresh = trackAge(this.#clock);
    // A write with a reservation ignores other reservations. They are waiting for it, so that would deadlock.
    const ignored = this.isReserved(write) ? 'reservation' : null;
    const applies = (hold: Hold): boolean => hold.kind !== ignored && hold.applies(write);
    if (!this.#wait(applies, () => resume(isFresh()))) resume(true);
  }

  /** Resolves when a cutover may begin. */
  beforeCutover(): Promise<void> {
    return new Promise((resolve) => {
      if (!this.#wait(({ kind }) => kind === 'shards', resolve)) resolve();
    });
  }

  #endIn(id: string, durationMs: number): Pick<Hold, 'timer' | 'endMs'> {
    return {
      timer: this.#clock.after(durationMs, () => this.#end([id])),
      endMs: this.#clock.monotonicMs() + durationMs,
    };
  }

  #wait(applies: (hold: Hold) => boolean, resume: Waiting['resume']): boolean {
    if (this.#waiting.length >= MAX_WAITING) this.#free([...this.#holds.values()]);
    const holds = [...this.#holds.values()].filter(applies);
    if (holds.length === 0) return false;
    if (holds.some(({ kind }) => kind !== 'brake')) this.delayed++;
    for (const hold of holds)
      if (hold.intervalMs !== undefined) hold.interval ??= this.#clock.after(hold.intervalMs, () => this.#free([hold]));
    this.#waiting.push({ holds: new Set(holds), resume });
    return true;
  }

  #end(ids: readonly string[]): void {
    const holds = ids.flatMap((id) => this.#holds.get(id) ?? []);
    for (const id of ids) this.#holds.delete(id);
    for (const { timer } of holds) timer.cancel();
    this.#free(holds);
  }

  /** Lets the writes that are now waiting for these holds go on. */
  #free(holds: readonly Hold[]): void {
    for (const hold of holds) {
      hold.interval?.cancel();
      hold.interval = undefined;
      for (const waiting of this.#waiting) waiting.holds.delete(hold);
    }
    const free = this.#waiting.filter(({ holds }) => holds.size === 0);
    this.#waiting = this.#waiting.filter(({ holds }) => holds.size > 0);
    for (const { resume } of free) resume();
  }
}
