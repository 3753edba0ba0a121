/**
 * Proposes the commands of transactions on the shards that this node leads. A command that needs keys first waits in
 * the shard's lock queue, which lets the oldest transaction go first. The queue only provides fairness: the state
 * machine checks the locks again when it applies the command.
 *
 * A *part* is what one transaction compares, reads and writes on one shard. The commands of a shared commit have a part
 * for each of the commit's transactions, its *members*. A member is identified by its position in that list, and its
 * part is null if the member has nothing to do on the shard. The *home* is the shard whose log decides the commit.
 */

import type { Replica } from '../../../raft/index.ts';
import type { Span } from '../../api/telemetry/tracing.ts';
import type { Components } from '../../cluster/components.ts';
import { LOCK_WAIT_MS, type LockRequest, waitBudgetMs } from '../../cluster/executor/lock-queue.ts';
import type { KeyWriteWaiter, Proposer, Rejection } from '../../cluster/executor/proposer.ts';
import { countWrites, type RequestCounter } from '../../cluster/executor/request-counter.ts';
import { kvMachineOf, readState, readStateSync } from '../../cluster/replica/state-access.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { Semaphore } from '../../cluster/rpc/semaphore.ts';
import {
  awaitedKeysOf,
  type Blocked,
  commandWithTraits,
  DEFERRED,
  distinctKeys,
  encodeCommand,
  hasGets,
  type KvCommand,
  type KvResult,
  keysOf,
  keysOfMember,
  LOCKED,
  type LockKey,
  lockRange,
  type MemberParts,
  type TxnId,
  type TxnPart,
  traitsOf,
  type Vote,
} from '../../storage/store/index.ts';

/** Every replica holds its shard's unfinished transactions in memory. Above this size, the shard takes no new locks. */
export const MAX_UNFINISHED_BYTES = 32 * 1024 * 1024;

/**
 * A commit normally holds its locks for far less than this. An older lock is *stuck*: its transaction is delayed by a
 * failure or has very many keys, so the key is unlikely to be free soon.
 */
const STUCK_LOCK_MS = 1_000;
/** Limit on the parts whose ranges this node reads at once. Each read holds a snapshot and up to a megabyte of rows. */
export const MAX_RANGE_READS = 8;
const NO_KEYS: LockKey[] = [];
/** The rejections that another attempt at the same shard would only repeat. */
const LASTING_REJECTIONS = ['overloaded', 'disk_full', 'clock_unsynced'] as const;

export type Command<Kind extends KvCommand['kind']> = Extract<KvCommand, { kind: Kind }>;

type Release = Command<'txn_decide' | 'txn_resolve' | 'txn_finish'>;

/** The result of a proposal. A `rejected` command was certainly not applied, and an `unknown` one may have been. */
export type Proposed =
  KvResult | { readonly kind: 'rejected'; readonly reason: Rejection } | { readonly kind: 'unknown' };

/** What a proposal takes from the request that it serves. */
type Origin = Pick<KeyWriteWaiter, 'span' | 'deadlineMs'>;

/**
 * Work that must precede the evaluation of a transaction's keys on a shard. Returns null if there is no such work.
 *
 * This is the only call from a transaction back to the layers above it. After an outage, the lease service uses it to
 * release the client locks of expired leases, and sends requests of its own through the router for that.
 */
export type BeforePart = (replica: Replica, part: TxnPart) => Promise<void> | null;

/** For each member of a shared commit, why it cannot have its keys on this shard, or null if it can. */
type Obstacles = readonly (Blocked | null)[];

export interface ParticipantOptions
  extends Components<'clock' | 'clusterClock' | 'host' | 'heldWrites' | 'lockQueues'> {
  readonly proposer: Proposer;
  readonly load: RequestCounter;
  readonly beforePart: BeforePart;
}

/** Tells the router that nothing was applied, and that it should retry at the home's current leader. */
export const LEADERSHIP_LOST: Proposed = { kind: 'rejected', reason: 'not_leader' };

/** Converts a rejection that a retry would only repeat into the result `blocked`. Returns null for any other reason. */
export function lastingRejection(reason: Rejection | null): Blocked | null {
  const cause = LASTING_REJECTIONS.find((lasting) => lasting === reason);
  return cause === undefined ? null : { kind: 'blocked', cause };
}

/**
 * Predicts whether a shard will *refute* a part: find a comparison false, with a failure branch that only reads
 * unlocked keys of that shard. A refuted transaction needs no locks. The replica may be a follower that lags, because a
 * wrong prediction only costs time.
 */
export function seemsRefuted(replica: Replica, part: TxnPart): boolean {
  let isRefuted = false;
  const ready = (): void => {
    isRefuted = kvMachineOf(replica).seemsRefuted(part);
  };
  if (!replica.stopped && replica.failure === null) readStateSync(replica, { ready });
  return isRefuted;
}

export class Participant {
  readonly #options: ParticipantOptions;
  readonly #rangeReads = new Semaphore(MAX_RANGE_READS);

  constructor(options: ParticipantOptions) {
    this.#options = options;
  }

  /**
   * Proposes the command of a single transaction once its keys are unlocked. Returns `LOCKED` if the wait times out, or
   * if a key is locked and `mayWait` is false.
   * @param isRefuted true if `seemsRefuted` holds for the part. The command then waits for no key.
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
    // the original prepare has taken. So the repeat bypasses the queue, and the state machine returns the same vote.
    if ('id' in command && txns.prepared(command.id) !== undefined) return this.propose(replica, command, origin);
    const takesLocks = command.kind !== 'txn';
    if (takesLocks && txns.bytes > MAX_UNFINISHED_BYTES) return { kind: 'rejected', reason: 'overloaded' };
    const queue = this.#options.lockQueues.of(replica);
    const keys = keysOf(command.part);
    return new Promise((resolve) => {
      const onResult = (result: Proposed): void => {
        queue.settled(request);
        if (result.kind !== 'blocked' && result.kind !== 'rejected') countWrites(this.#options.load, keys);
        resolve(result);
      };
      const request: LockRequest = {
        keys: isRefuted ? [] : awaitedKeysOf(command.part, keys),
        ranges: isRefuted ? undefined : command.part.ranges?.map(lockRange),
        maxWaitMs: waitBudgetMs(this.#options.clock, origin.deadlineMs),
        startedMs: command.part.startedMs,
        takesLocks,
        readsValues: hasGets(command.part),
        proceed: () => void this.propose(replica, command, origin).then(onResult),
        giveUp: () => resolve(LOCKED),
      };
      this.#options.heldWrites.pass({ kind: 'part', shard: replica.group, keys: request.keys }, (isFresh) =>
        isFresh ? queue.enter(request, mayWait) : request.giveUp(),
      );
    });
  }

  /** Prepares a part of a solo commit, and returns its whole vote. */
  async prepare(replica: Replica, command: Command<'txn_prepare'>, mayWait: boolean, span?: Span): Promise<Proposed> {
    const result = await this.acquire(replica, command, mayWait, { span });
    return result.kind === 'voted' ? this.tallyRanges(replica, command.id, command.part, result) : result;
  }

  /**
   * Adds the tallies of the part's ranges to its vote. They are read here and not while the entry is applied, so that a
   * long range delays only the writes into it. Returns `LOCKED` if the range locks have been released meanwhile.
   */
  async tallyRanges(replica: Replica, id: TxnId, { ranges }: TxnPart, vote: Vote): Promise<Proposed> {
    if (ranges === undefined) return vote;
    const { clock, host } = this.#options;
    const read = await this.#rangeReads.run('', new Deadline(clock, LOCK_WAIT_MS), () =>
      readState(host, replica, async (machine) => {
        const isHeld = (): boolean => !replica.halted && machine.txns.prepared(id)?.index === vote.index;
        return isHeld() ? machine.readRanges(ranges, isHeld) : null;
      }),
    );
    return read === null ? LOCKED : 'tallies' in read ? { ...vote, ranges: read } : read;
  }

  /**
   * Locks the keys of a shared commit on a shard other than its home, and returns a verdict for each member. A member
   * whose keys are not free is declined, and the other members go on. With `mayWait`, the commit first waits for the
   * keys.
   */
  async lock(replica: Replica, command: Command<'txn_lock'>, mayWait: boolean, origin: Origin): Promise<Proposed> {
    await this.#beforeParts(replica, command.parts);
    if (!replica.isLeader) return LEADERSHIP_LOST;
    const { txns } = kvMachineOf(replica);
    // As in `acquire`, a repeated command bypasses the queue, where it would wait for its own locks.
    if (txns.prepared(command.id) !== undefined) return this.propose(replica, command, origin);
    if (txns.bytes > MAX_UNFINISHED_BYTES) return { kind: 'rejected', reason: 'overloaded' };
    // A member that the shard is going to refute takes no locks, so the commit does not wait for that member's keys.
    const locking = command.parts.map((part) => (part?.hasWholeFailure && seemsRefuted(replica, part) ? null : part));
    const propose = async (obstacles: Obstacles): Promise<Proposed> => {
      // Each member is checked by itself, so that a member that adds data to a full shard does not fail the others.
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
      this.#enqueueMembers(replica, locking, 'lock', mayWait, (obstacles, settle) =>
        resolve(propose(obstacles).finally(settle)),
      ),
    );
  }

  /**
   * *Pins* the keys of a shared commit on its home: other transactions cannot lock them, so the commit's `txn_commit`
   * will find them free. A pin exists only in the leader's memory and may be lost. That is safe, because the state
   * machine checks the locks when it applies `txn_commit`. Call `unpin` exactly once.
   */
  async pin(home: Replica, parts: MemberParts, mayWait: boolean): Promise<{ obstacles: Obstacles; unpin(): void }> {
    await this.#beforeParts(home, parts);
    return new Promise((resolve) =>
      this.#enqueueMembers(home, parts, 'pin', mayWait, (obstacles, unpin) => resolve({ obstacles, unpin })),
    );
  }

  #beforeParts(replica: Replica, parts: MemberParts): Promise<unknown> {
    return Promise.all(parts.map((part) => part && this.#options.beforePart(replica, part)).filter(Boolean));
  }

  /**
   * Puts the members of a shared commit into the lock queue as one request, which is as old as the oldest member. If
   * the request may not wait, or has waited too long, it goes on without the members whose keys are not free.
   * @param proceed is called once, with the members that were left out. Call its `settle` once the lock command has its
   *   result, or to remove the pins.
   */
  #enqueueMembers(
    replica: Replica,
    parts: MemberParts,
    purpose: 'lock' | 'pin',
    mayWait: boolean,
    proceed: (obstacles: Obstacles, settle: () => void) => void,
  ): void {
    const { load, lockQueues, heldWrites, clusterClock } = this.#options;
    const queue = lockQueues.of(replica);
    const { txns } = kvMachineOf(replica);
    const present = parts.filter((part) => part !== null);
    const startedMs = Math.min(...present.map((part) => part.startedMs));
    const keys = parts.map((part) => (part ? awaitedKeysOf(part) : []));
    const takesLocks = purpose === 'lock';
    // A draining slot is about to migrate, and grants no locks until then.
    const isStuck = ({ name, slot }: LockKey): boolean =>
      queue.isDraining(slot) || clusterClock.nowMs() - (txns.blockerOf(name)?.clockMs ?? Infinity) > STUCK_LOCK_MS;
    const findObstacles = (): Obstacles => {
      const blocks = queue.blocks({ startedMs, takesLocks });
      return keys.map((own) => {
        if (!own.some(blocks)) return null;
        const key = own.find((each) => blocks(each) && isStuck(each)) ?? own.find(blocks)!;
        lockQueues.onWait(key);
        return { ...LOCKED, key: key.name, isStuck: isStuck(key) };
      });
    };
    const allLocked = parts.map(() => LOCKED);
    const declineAll = (): void => proceed(allLocked, () => {});
    const enter = (obstacles: Obstacles, waits: boolean): void => {
      const request: LockRequest = {
        keys: distinctKeys(NO_KEYS.concat(...keys.filter((_, i) => obstacles[i] === null))),
        startedMs,
        takesLocks,
        pinsKeys: !takesLocks,
        // A shared commit that waits too long for a lock is split up, so that its unblocked members can go on. If all
        // members are blocked, keep waiting: a retry through their home would only lose their place in the queue. With
        // `startedMs: -1`, keys that other requests are merely waiting for do not count as blocked.
        mayWaitLonger: () =>
          keys.every((own) => own.length === 0 || own.some(queue.blocks({ startedMs: -1, takesLocks }))),
        proceed: () => {
          for (const [i, part] of parts.entries()) if (obstacles[i] === null) countWrites(load, keysOfMember(part));
          proceed(obstacles, () => queue.settled(request));
        },
        // After a wait, enter once more without the blocked members and without waiting.
        giveUp: () => (waits ? enter(findObstacles(), false) : declineAll()),
      };
      queue.enter(request, waits);
    };
    heldWrites.pass({ kind: 'part', shard: replica.group, keys: NO_KEYS.concat(...keys) }, (isFresh) => {
      if (!isFresh) return declineAll();
      const obstacles = findObstacles();
      if (!mayWait) return enter(obstacles, false);
      // A wait for a stuck key is long, and all members would share it. So the members that need a stuck key are left
      // out at once, unless every member needs such a key.
      const areAllStuck = obstacles.filter((obstacle) => obstacle?.isStuck).length === present.length;
      const leftOut = obstacles.map((obstacle) => (obstacle?.isStuck && !areAllStuck ? obstacle : null));
      enter(leftOut, true);
    });
  }

  /**
   * Returns why the leader would now reject a command with only this part, or null. The answer depends on the part: a
   * shard whose disk is full, for example, still accepts deletes.
   */
  check(replica: Replica, part: TxnPart, deadlineMs?: number): Rejection | null {
    return this.#options.proposer.check(replica, commandWithTraits(traitsOf(part)), deadlineMs);
  }

  /**
   * Proposes a command that unlocks the keys of its transaction. The lock queue treats those keys as free at once, so
   * that the next transaction's command can follow in the same append to the log.
   */
  release(replica: Replica, command: Release, origin: Origin = {}): Promise<Proposed> {
    const prepared = kvMachineOf(replica).txns.prepared(command.id);
    return this.#options.lockQueues.of(replica).release(prepared, this.propose(replica, command, origin));
  }

  /** Proposes a command without regard to the lock queue. */
  propose(replica: Replica, command: KvCommand, { span, deadlineMs }: Origin): Promise<Proposed> {
    return new Promise((resolve) => {
      this.#options.proposer.propose(replica, encodeCommand(command, 0), 'owned', {
        span,
        deadlineMs,
        decoded: command,
        applied: resolve,
        rejected: (reason) => resolve({ kind: 'rejected', reason }),
        unknown: () => resolve({ kind: 'unknown' }),
      });
    });
  }
}
