/** Proposes transaction commands on the shards that this node leads, in the order that their lock queues grant. */
import type { Clock, Replica } from '../../../raft/index.js';
import { type LockQueue, type LockQueues, type LockRequest, waitBudgetMs } from '../../cluster/replica/lock-queue.js';
import type { KeyWriteWaiter, Proposer, Rejection } from '../../cluster/replica/proposer.js';
import { countWrites, type RequestCounter } from '../../cluster/replica/request-counter.js';
import { kvMachineOf, readStateSync } from '../../cluster/replica/state-access.js';
import {
  type Blocked,
  DEFERRED,
  distinctKeys,
  encodeCommand,
  type KvCommand,
  type KvResult,
  keysOf,
  keysOfMembers,
  LOCKED,
  type LockKey,
  type MemberParts,
  NO_SHIFT,
  type TxnPart,
  traitsOf,
} from '../../storage/store/index.js';

/** A shard takes no new locks while its unfinished transactions, which every replica holds in memory, exceed this. */
export const MAX_UNFINISHED_BYTES = 32 * 1024 * 1024;

/** A lock of this age is held up by a failure, or by a wide transaction. */
const STUCK_LOCK_MS = 1_000;
/** The rejections that another attempt at the same shard would only repeat. */
const LASTING_REJECTIONS = ['overloaded', 'disk_full', 'clock_unsynced'] as const;

export type Command<Kind extends KvCommand['kind']> = Extract<KvCommand, { kind: Kind }>;

/** The result of a proposal. `rejected` is certainly not applied. */
export type Proposed =
  | KvResult
  | { readonly kind: 'rejected'; readonly reason: Rejection }
  | { readonly kind: 'unknown' };

/** What a proposal takes from the request that it serves. */
type Origin = Pick<KeyWriteWaiter, 'span' | 'deadlineMs'>;

/**
 * Work that must precede the evaluation of a transaction's keys on a shard. Returns null if there is no such work.
 *
 * This is the only call from a transaction back to the layers above it. After an outage, the lease service uses it to
 * release the client locks of expired leases, and sends requests of its own through the router for that.
 */
export type BeforePart = (replica: Replica, part: TxnPart) => Promise<void> | null;

/** Why each member of a shared commit was left out, or null. */
type Obstacles = readonly (Blocked | null)[];

interface ParticipantOptions {
  readonly clock: Clock;
  readonly proposer: Proposer;
  readonly load: RequestCounter;
  readonly queues: LockQueues;
  readonly beforePart: BeforePart;
  /** Returns the cluster time. */
  readonly nowMs: () => number;
}

const EMPTY_COMMIT = {
  kind: 'txn_commit',
  id: { home: 0, index: 0, serial: 0 },
  term: 0,
  shift: NO_SHIFT,
  parts: [],
  votes: [],
  refuted: [],
} as const;

export const LEADERSHIP_LOST: Proposed = { kind: 'rejected', reason: 'not_leader' };

/** Returns null unless another attempt at the same shard would be rejected too. */
export function lastingRejection(reason: Rejection | null): Blocked | null {
  const cause = LASTING_REJECTIONS.find((lasting) => lasting === reason);
  return cause === undefined ? null : { kind: 'blocked', cause };
}

/** Predicts from any replica whether its shard will refute the part. A wrong prediction only costs time. */
export function seemsRefuted(replica: Replica, part: TxnPart): boolean {
  let isRefuted = false;
  const ready = (): void => {
    isRefuted = kvMachineOf(replica).seemsRefuted(part);
  };
  if (!replica.stopped && replica.failure === null) readStateSync(replica, { ready });
  return isRefuted;
}

/** Calls `enter` after the delay for writes to migrating slots, if that applies to any of the keys. */
function afterBrake({ brake }: LockQueue, keys: readonly LockKey[], enter: (isFresh: boolean) => void): void {
  const delayMs = Math.max(0, ...keys.map(({ slot }) => brake.delayOf(slot)));
  if (delayMs === 0) enter(true);
  else brake.delay(delayMs, enter);
}

export class Participant {
  readonly #options: ParticipantOptions;
  /** A command without members for each combination of traits, by which `check` judges a single member. */
  readonly #probes: Buffer[] = [];

  constructor(options: ParticipantOptions) {
    this.#options = options;
  }

  /**
   * Proposes a command once its keys are unlocked. Returns `LOCKED` after a timeout, or at once without `mayWait`.
   * @param isRefuted the command is expected to need no unlocked key
   */
  async acquire(
    replica: Replica,
    command: Command<'txn' | 'txn_begin' | 'txn_prepare'>,
    mayWait: boolean,
    origin: Origin = {},
    isRefuted = false,
  ): Promise<Proposed> {
    const before = this.#options.beforePart(replica, command.part);
    if (before !== null) await before;
    if (!replica.isLeader) return LEADERSHIP_LOST;
    const { txns } = kvMachineOf(replica);
    // The coordinator repeats a prepare whose response was lost. In the queue, the repeat would wait for the locks that
    // the first one took, so it bypasses the queue and gets the same vote.
    if ('id' in command && txns.prepared(command.id) !== undefined) return this.propose(replica, command, origin);
    const takesLocks = command.kind !== 'txn';
    if (takesLocks && txns.bytes > MAX_UNFINISHED_BYTES) return { kind: 'rejected', reason: 'overloaded' };
    const queue = this.#options.queues.of(replica);
    const keys = keysOf(command.part);
    const propose = async (request: LockRequest): Promise<Proposed> => {
      const result = await this.propose(replica, command, origin);
      queue.settled(request);
      if (result.kind !== 'blocked' && result.kind !== 'rejected') countWrites(this.#options.load, keys);
      return result;
    };
    return new Promise((resolve) => {
      const { startedMs, success, failure } = command.part;
      const request: LockRequest = {
        keys: isRefuted ? [] : keys,
        maxWaitMs: waitBudgetMs(this.#options.clock, origin.deadlineMs),
        startedMs,
        takesLocks,
        readsValues: [...success, ...failure].some(({ kind }) => kind === 'get'),
        proceed: () => resolve(propose(request)),
        giveUp: () => resolve(LOCKED),
      };
      afterBrake(queue, request.keys, (isFresh) => (isFresh ? queue.enter(request, mayWait) : request.giveUp()));
    });
  }

  /** Proposes a `txn_lock` with those members whose keys are free, now or with `mayWait` in time. */
  async lock(replica: Replica, command: Command<'txn_lock'>, mayWait: boolean, origin: Origin): Promise<Proposed> {
    await this.#beforeParts(replica, command.parts);
    if (!replica.isLeader) return LEADERSHIP_LOST;
    const { txns } = kvMachineOf(replica);
    // As in `acquire`, a repeat must not wait for its own locks.
    if (txns.prepared(command.id) !== undefined) return this.propose(replica, command, origin);
    if (txns.bytes > MAX_UNFINISHED_BYTES) return { kind: 'rejected', reason: 'overloaded' };
    const locking = command.parts.map((part) => (part?.hasWholeFailure && seemsRefuted(replica, part) ? null : part));
    const propose = async (obstacles: Obstacles): Promise<Proposed> => {
      const declined = command.parts.map(
        (part, i) => obstacles[i] ?? (part && lastingRejection(this.check(replica, part))),
      );
      const parts = command.parts.map((part, i) => (declined[i] === null ? part : null));
      if (parts.every((part) => part === null))
        return { kind: 'verdicts', verdicts: declined.map((each) => each ?? DEFERRED) };
      const result = await this.propose(replica, { ...command, parts }, origin);
      if (result.kind !== 'verdicts') return result;
      return { ...result, verdicts: result.verdicts.map((verdict, i) => declined[i] ?? verdict) };
    };
    return new Promise((resolve) =>
      this.#enter(replica, locking, 'lock', mayWait, (obstacles, settle) =>
        resolve(propose(obstacles).finally(settle)),
      ),
    );
  }

  /**
   * Keeps other transactions from locking the home's keys of a shared commit, so that its `txn_commit` finds them free.
   * This needs no log entry, because that command checks the locks itself. Call `unpin` exactly once.
   */
  async pin(home: Replica, parts: MemberParts, mayWait: boolean): Promise<{ obstacles: Obstacles; unpin(): void }> {
    await this.#beforeParts(home, parts);
    return new Promise((resolve) =>
      this.#enter(home, parts, 'pin', mayWait, (obstacles, unpin) => resolve({ obstacles, unpin })),
    );
  }

  #beforeParts(replica: Replica, parts: MemberParts): Promise<unknown> {
    return Promise.all(parts.flatMap((part) => (part && this.#options.beforePart(replica, part)) ?? []));
  }

  /**
   * Queues the members as one request, with the rank of the oldest. If that may not wait or has waited too long, it
   * proceeds without the members whose keys are not free.
   */
  #enter(
    replica: Replica,
    parts: MemberParts,
    purpose: 'lock' | 'pin',
    mayWait: boolean,
    proceed: (obstacles: Obstacles, settle: () => void) => void,
  ): void {
    const { load, queues, nowMs } = this.#options;
    const queue = queues.of(replica);
    const { locks } = kvMachineOf(replica).txns;
    const present = parts.filter((part) => part !== null);
    const startedMs = Math.min(...present.map((part) => part.startedMs));
    const keys = keysOfMembers(parts);
    const takesLocks = purpose === 'lock';
    const isStuck = ({ name, slot }: LockKey): boolean =>
      queue.isDraining(slot) || (locks.has(name) && nowMs() - locks.get(name)!.clockMs > STUCK_LOCK_MS);
    const findObstacles = (): Obstacles => {
      const blocks = queue.blocks({ startedMs, takesLocks });
      return keys.map((own) => {
        const blocking = own.filter(blocks);
        const key = blocking.find(isStuck) ?? blocking[0];
        if (key !== undefined) queues.onWait(key);
        return key === undefined ? null : { ...LOCKED, key: key.name, isStuck: isStuck(key) };
      });
    };
    const declineAll = (): void =>
      proceed(
        parts.map(() => LOCKED),
        () => {},
      );
    const enter = (obstacles: Obstacles, waits: boolean): void => {
      const request: LockRequest = {
        keys: distinctKeys(keys.flatMap((own, i) => (obstacles[i] === null ? own : []))),
        startedMs,
        takesLocks,
        pinsKeys: !takesLocks,
        // Leaving only helps members that could proceed. The others might miss their turn on the way to their home and back.
        mayWaitLonger: () =>
          keys.every((own) => own.length === 0 || own.some(queue.blocks({ startedMs: -1, takesLocks }))),
        proceed: () => {
          for (const [i, own] of keys.entries()) if (obstacles[i] === null) countWrites(load, own);
          proceed(obstacles, () => queue.settled(request));
        },
        giveUp: () => (waits ? enter(findObstacles(), false) : declineAll()),
      };
      queue.enter(request, waits);
    };
    afterBrake(queue, keys.flat(), (isFresh) => {
      if (!isFresh) return declineAll();
      const obstacles = findObstacles();
      if (!mayWait) return enter(obstacles, false);
      // Members wait for a stuck key only if that delays no member that does not need one.
      const areAllStuck = obstacles.filter((obstacle) => obstacle?.isStuck).length === present.length;
      enter(
        obstacles.map((obstacle) => (obstacle?.isStuck && !areAllStuck ? obstacle : null)),
        true,
      );
    });
  }

  /** Returns why the shard would reject an entry with this member now, or null. A full shard still takes deletes. */
  check(replica: Replica, part: TxnPart, deadlineMs?: number): Rejection | null {
    const traits = traitsOf(part);
    this.#probes[traits] ??= encodeCommand({ ...EMPTY_COMMIT, traits }, 0);
    return this.#options.proposer.check(replica, this.#probes[traits], deadlineMs);
  }

  /** Proposes a command that unlocks the keys of its transaction. */
  release(
    replica: Replica,
    command: Command<'txn_decide' | 'txn_resolve' | 'txn_finish'>,
    origin: Origin = {},
  ): Promise<Proposed> {
    const prepared = kvMachineOf(replica).txns.prepared(command.id);
    return this.#options.queues.of(replica).release(prepared, this.propose(replica, command, origin));
  }

  /** Proposes a command without regard to the lock queue. */
  propose(replica: Replica, command: KvCommand, { span, deadlineMs }: Origin): Promise<Proposed> {
    return new Promise((resolve) => {
      this.#options.proposer.propose(replica, encodeCommand(command, 0), 'owned', {
        span,
        deadlineMs,
        applied: resolve,
        rejected: (reason) => resolve({ kind: 'rejected', reason }),
        unknown: () => resolve({ kind: 'unknown' }),
      });
    });
  }
}
