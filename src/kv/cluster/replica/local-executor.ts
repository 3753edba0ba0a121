/**
 * Executes key reads and writes on a local shard replica, for this node's clients and for forwarded requests alike.
 * Writes are passed in encoded form, so the executor does not depend on the kind of command. A write's waiter goes
 * to Raft unwrapped, which saves an allocation per request; the waiter calls back `recordWrite` or `lookup`.
 */

import type { GroupId, ProposalWaiter, ReadWaiter, Replica } from '../../../raft/index.js';
import type { Span } from '../../api/telemetry/tracing.js';
import {
  addsData,
  decodeCommand,
  hasExpiryTime,
  hasTtl,
  isKeyWrite,
  isTxn,
  type KvResult,
  LOCKED,
  type LockKey,
  type LookupResult,
  levelOf,
  lockKey,
  setTimestamp,
  type TxnPart,
  toClusterTime,
  writeTarget,
} from '../../storage/store/index.js';
import type { DiskSpaceGuard } from '../map/disk-space-guard.js';
import type { ProposalClock } from '../map/proposal-clock.js';
import { withCommitSpan } from './commit-span.js';
import type { Components } from './components.js';
import { type AdmittedWrite, proposeJoined, type StepProposer, type WriteRejection } from './joined-writes.js';
import { waitBudgetMs } from './lock-queue.js';
import { awaitUnlock } from './locked-reads.js';
import { hasReached } from './session-position.js';
import { kvMachineOf, readStateSync } from './state-access.js';

/** Limit on the reads that wait for the disk. Without it, retries would pile up while the disk is stalled. */
const MAX_LOADING_READS = 65_536;

/** Why a request was not executed. A rejected write was certainly not applied. */
export type Rejection = WriteRejection | 'no_replica' | 'too_stale' | 'locked';

export interface KeyWriteWaiter extends ProposalWaiter {
  /** Set if the write is traced. */
  readonly span?: Span | undefined;
  /** The monotonic time from which the write is rejected as `late` instead of proposed. */
  readonly deadlineMs?: number | undefined;
  applied(result: KvResult): void;
  rejected(reason: Rejection): void;
}

export interface KeyReadWaiter extends ReadWaiter {
  /** `reason` is absent if Raft rejected the read. */
  rejected(reason?: Rejection): void;
}

/** Receives load statistics. The count methods return true if the request's key should be sampled. */
export interface RequestCounter {
  countRead(slot: number): boolean;
  countWrite(slot: number): boolean;
  sampleKey(key: Uint8Array): void;
}

export interface LocalExecutorOptions extends Components<'clock' | 'lockQueues' | 'writeBarriers'> {
  readonly diskGuard: Pick<DiskSpaceGuard, 'mayAppend' | 'mayDelete'>;
  readonly proposalClockOf: (shard: GroupId) => ProposalClock;
  readonly load: RequestCounter;
  /** Runs a transaction on a ready leader that serves its anchor key. */
  readonly coordinate: (home: Replica, txn: TxnPart, waiter: KeyWriteWaiter) => void;
}

/** Continues a read after a wait, unless the replica has halted. */
function resume(replica: Replica, waiter: KeyReadWaiter, ready: () => void): void {
  if (replica.halted || !readStateSync(replica, { ready })) waiter.rejected('no_replica');
}

/** Returns a waiter that also calls `action`, whatever the result. */
function afterResult(waiter: KeyWriteWaiter, action: () => void): KeyWriteWaiter {
  const then =
    <A extends unknown[]>(complete: (...args: A) => void) =>
    (...args: A): void => {
      complete.apply(waiter, args);
      action();
    };
  return {
    span: waiter.span,
    deadlineMs: waiter.deadlineMs,
    applied: then(waiter.applied),
    rejected: then(waiter.rejected),
    unknown: then(waiter.unknown),
  };
}

export class LocalExecutor {
  /** Counts key reads by whether they were served from memory. */
  readonly cacheReads = { hit: 0, miss: 0 };
  readonly #options: LocalExecutorOptions;
  #loading = 0;
  /** The writes that `together` has collected so far. Null outside of it. */
  #collected: Map<Replica, AdmittedWrite[]> | null = null;
  readonly #proposer: StepProposer;

  constructor(options: LocalExecutorOptions) {
    this.#options = options;
    this.#proposer = {
      clock: options.clock,
      recheck: (replica, command, deadlineMs) => this.check(replica, command, deadlineMs),
      append: (replica, entry, waiter) => this.#append(replica, entry, waiter),
    };
  }

  /**
   * Executes a write or a transaction once its keys are unlocked. Completes the waiter once, possibly synchronously.
   * @param buffer whether `command` may be modified and kept in the log ('owned') or must be copied first ('shared')
   */
  write(replica: Replica, slot: number, command: Buffer, buffer: 'owned' | 'shared', waiter: KeyWriteWaiter): void {
    const { writeBarriers } = this.#options;
    if (writeBarriers.isIdle || !replica.isLeader) return this.#write(replica, slot, command, buffer, waiter);
    writeBarriers.pass(command, (isFresh, release) => {
      const target = release === null ? waiter : afterResult(waiter, release);
      if (isFresh && !replica.stopped) this.#write(replica, slot, command, buffer, target);
      else target.rejected('not_leader');
    });
  }

  #write(replica: Replica, slot: number, command: Buffer, buffer: 'owned' | 'shared', waiter: KeyWriteWaiter): void {
    if (!replica.isLeader) return waiter.rejected('not_leader');
    const machine = kvMachineOf(replica);
    // This only saves a log entry: the state machine checks ownership again when it applies the write.
    if (replica.isReadyLeader && !machine.serves(slot)) {
      return waiter.applied({ kind: 'not_serving', slot, state: machine.stateOf(slot), move: machine.moveOf(slot) });
    }
    if (!this.#options.diskGuard.mayDelete()) return waiter.rejected('disk_full');
    if (isTxn(command)) return this.#transact(replica, command, waiter);
    const queue = this.#options.lockQueues.of(replica);
    const delayMs = queue.brake.delayOf(slot);
    if (delayMs > 0) {
      return queue.brake.delay(delayMs, (isFresh) =>
        isFresh && !replica.stopped
          ? this.#write(replica, slot, command, buffer, waiter)
          : waiter.rejected('not_leader'),
      );
    }
    const target = queue.isIdle || !replica.isReadyLeader ? null : writeTarget(command);
    const key = target === null ? null : lockKey(target.key);
    if (key === null || !queue.isLocked(key.name)) return this.propose(replica, command, buffer, waiter, slot);
    // A single write takes no lock and so delays nobody. It goes ahead of all transactions.
    const proceed = (): void => this.propose(replica, command, buffer, waiter);
    const giveUp = (): void => waiter.applied(LOCKED);
    const maxWaitMs = waitBudgetMs(this.#options.clock, waiter.deadlineMs);
    queue.enter({ keys: [key], startedMs: 0, takesLocks: false, maxWaitMs, proceed, giveUp }, true);
  }

  #transact(replica: Replica, bytes: Buffer, waiter: KeyWriteWaiter): void {
    if (!replica.isReadyLeader) return waiter.rejected('not_leader');
    const decoded = decodeCommand(bytes);
    if (!('command' in decoded)) return waiter.applied(decoded);
    if (decoded.command.kind !== 'txn') throw new Error('invariant: not a transaction');
    this.#options.coordinate(replica, decoded.command.part, waiter);
  }

  /**
   * Checks the deadline, disk space and the clock, then timestamps and proposes a command. See also `write`.
   * @param slot given for a write that may share its entry with others
   */
  propose(replica: Replica, command: Buffer, buffer: 'owned' | 'shared', waiter: KeyWriteWaiter, slot?: number): void {
    const { deadlineMs } = waiter;
    const rejection = this.check(replica, command, deadlineMs);
    if (rejection !== null) return waiter.rejected(rejection);
    const traced = waiter.span === undefined ? waiter : withCommitSpan(waiter.span, replica, waiter);
    // An absolute expiry is converted from Unix time to cluster time here, because the leader has just checked that its
    // clock is synced. The clock of the node that received the request may not be.
    const { unixOffsetMs, ttlMarginMs } = this.#options.proposalClockOf(replica.group);
    const needsConversion = ttlMarginMs > 0 ? hasTtl(command) : hasExpiryTime(command);
    const entry = needsConversion ? toClusterTime(command, unixOffsetMs, ttlMarginMs) : command;
    if (this.#collected !== null && slot !== undefined && isKeyWrite(entry)) {
      const writes = this.#collected.get(replica) ?? [];
      const storedBytes = kvMachineOf(replica).averageBytes(slot);
      if (writes.push({ command: entry, storedBytes, deadlineMs, waiter: traced }) === 1)
        this.#collected.set(replica, writes);
    } else {
      this.#append(replica, entry === command && buffer === 'shared' ? Buffer.from(entry) : entry, traced);
    }
  }

  /** Returns why `propose` would reject the command now, or null. */
  check(replica: Replica, command: Buffer, deadlineMs = Number.POSITIVE_INFINITY): WriteRejection | null {
    const { clock, diskGuard, proposalClockOf } = this.#options;
    if (!replica.isLeader) return 'not_leader';
    // A client that was told of its timeout may have sent further writes, which this one would undo. No check is needed
    // after this one, because proposals keep their order.
    if (clock.monotonicMs() >= deadlineMs) return 'late';
    const machine = kvMachineOf(replica);
    // The router only sends commands of the cluster's feature level, so this shard is about to reach that level.
    // `not_leader` makes the router retry.
    if (levelOf(command, machine.level) > machine.level) return 'not_leader';
    if (addsData(command) && !diskGuard.mayAppend(replica.group)) return 'disk_full';
    return proposalClockOf(replica.group).mustDefer(command, machine.clockMs) ? 'clock_unsynced' : null;
  }

  #append(replica: Replica, entry: Buffer, waiter: ProposalWaiter): void {
    setTimestamp(entry, this.#options.proposalClockOf(replica.group).next(kvMachineOf(replica).clockMs));
    replica.propose(entry, waiter);
  }

  /**
   * Calls `run`, and appends one log entry per shard for the writes that it passes to `write`. Each is still checked by
   * itself. One that has to wait, such as for a lock, gets its own entry later.
   */
  together(run: () => void): void {
    if (this.#collected !== null) return run();
    const collected = new Map<Replica, AdmittedWrite[]>();
    this.#collected = collected;
    try {
      run();
    } finally {
      this.#collected = null;
      for (const [replica, writes] of collected) proposeJoined(this.#proposer, replica, writes);
    }
  }

  /** Counts a write as load. Call from `applied`, so that rejected attempts and their retries are not counted. */
  recordWrite(slot: number, command: Buffer, result: KvResult): void {
    const { load } = this.#options;
    if (result.kind === 'not_serving' || result.kind === 'blocked' || isTxn(command) || !load.countWrite(slot)) return;
    const target = writeTarget(command);
    if (target !== null) load.sampleKey(target.key);
  }

  /** Counts each of a transaction's keys on this shard as a write. */
  recordKeys(keys: readonly LockKey[]): void {
    const { load } = this.#options;
    for (const { slot, key } of keys) if (load.countWrite(slot)) load.sampleKey(key);
  }

  /** Counts each of a read-only transaction's keys on this shard as a read. */
  recordReads(keys: readonly LockKey[]): void {
    const { load } = this.#options;
    for (const { slot, key } of keys) if (load.countRead(slot)) load.sampleKey(key);
  }

  /**
   * Calls `waiter.ready`, possibly synchronously, once the replica's state is fresh enough for `lookup`. If the lookup
   * finds the state unreadable, the replica stops and `waiter.rejected` follows.
   * @param maxStalenessMs null for a linearizable or session read
   * @param sessionIndex for a session read, the applied index from which it needs no confirmation by the leader
   */
  read(
    replica: Replica,
    key: Buffer,
    maxStalenessMs: number | null,
    sessionIndex: number | null,
    waiter: KeyReadWaiter,
  ): void {
    const reader = {
      ready: () =>
        maxStalenessMs === null ? this.#whenUnlocked(replica, key, waiter) : this.#whenLoaded(replica, key, waiter),
      rejected: () => waiter.rejected(),
    };
    const catchingUp = maxStalenessMs === null ? null : replica.keepCurrent();
    if (catchingUp !== null) {
      const again = (): void => this.read(replica, key, maxStalenessMs, sessionIndex, waiter);
      return void catchingUp.then(() => resume(replica, waiter, again));
    }
    if (maxStalenessMs === null ? hasReached(replica, sessionIndex) : replica.stalenessMs() <= maxStalenessMs) {
      if (!readStateSync(replica, reader)) waiter.rejected('no_replica');
      return;
    }
    // On a leader, a stale read falls back to a linearizable one, since no other replica can be fresher.
    if (maxStalenessMs !== null && !replica.isLeader) return waiter.rejected('too_stale');
    if (replica.leaderNode === null) return waiter.rejected('not_leader');
    replica.read(reader);
  }

  /** Continues once the transaction that holds the key now, if any, has finished. */
  #whenUnlocked(replica: Replica, key: Buffer, waiter: KeyReadWaiter): void {
    const holder = kvMachineOf(replica).txns.holderOf(key);
    if (holder === undefined) return this.#whenLoaded(replica, key, waiter);
    void awaitUnlock(this.#options.clock, replica, holder).then((unlocked) =>
      resume(replica, waiter, () => (unlocked ? this.#whenLoaded(replica, key, waiter) : waiter.rejected('locked'))),
    );
  }

  /**
   * Calls `waiter.ready` once the key's record is in memory. The state may advance meanwhile: `lookup` then sees the
   * newer record and checks ownership itself, and a lock taken since does not concern this read (locked-reads.ts).
   */
  #whenLoaded(replica: Replica, key: Buffer, waiter: KeyReadWaiter): void {
    if (this.#loading >= MAX_LOADING_READS) return waiter.rejected('overloaded');
    const machine = kvMachineOf(replica);
    const loaded = (error?: Error): void => {
      this.#loading--;
      resume(replica, waiter, () => {
        if (replica.machine !== machine) return this.#whenLoaded(replica, key, waiter);
        if (error !== undefined) throw error;
        waiter.ready();
      });
    };
    if (machine.load(key, loaded)) {
      this.cacheReads.miss++;
      this.#loading++;
    } else {
      this.cacheReads.hit++;
      waiter.ready();
    }
  }

  /** Reads a key from the applied state and counts it as load. */
  lookup(replica: Replica, slot: number, key: Buffer, knownRevision?: number): LookupResult {
    const { load } = this.#options;
    const result = kvMachineOf(replica).lookup(key, knownRevision);
    if (result.kind !== 'not_serving' && load.countRead(slot)) load.sampleKey(key);
    return result;
  }
}
