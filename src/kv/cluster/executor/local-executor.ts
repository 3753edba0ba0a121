/**
 * Executes key reads and writes on a local shard replica, for this node's clients and for forwarded requests alike.
 * Writes are passed in encoded form, so the executor does not depend on the kind of command. A write's waiter goes
 * to Raft unwrapped, which saves an allocation per request; the waiter calls back `recordWrite` or `lookup`.
 */

import type { ReadWaiter, Replica } from '../../../raft/index.ts';
import type { WriteCommand } from '../../api/index.ts';
import {
  awaitedKeysOf,
  type BatchCommand,
  decodeCommand,
  decodeKeyWrite,
  isBatch,
  isTxn,
  isWrite,
  type KvResult,
  LOCKED,
  type LockKey,
  type LookupResult,
  lockKey,
  logTailsOf,
  placesOf,
  type TxnPart,
} from '../../storage/store/index.ts';
import type { DiskSpaceGuard } from '../capacity/disk-space-guard.ts';
import type { Components } from '../components.ts';
import { hasReached } from '../replica/session-position.ts';
import { kvMachineOf, readStateSync } from '../replica/state-access.ts';
import type { HeldWrite } from './held-writes.ts';
import { waitBudgetMs } from './lock-queue.ts';
import { awaitUnlock } from './locked-reads.ts';
import type { KeyWriteWaiter, Proposer, Rejection } from './proposer.ts';
import type { RequestCounter } from './request-counter.ts';

/** Limit on the reads that wait for the disk. Without it, retries would pile up while the disk is stalled. */
const MAX_LOADING_READS = 65_536;

export interface KeyReadWaiter extends ReadWaiter {
  /** `reason` is absent if Raft rejected the read. */
  rejected(reason?: Rejection): void;
  /** False once `ready` will not look up the key, whose record then need not be loaded. */
  isWanted?(): boolean;
}

/** Implemented by `Coordinator` in src/kv/data/txn, which this layer may not import. */
export interface TxnCoordinator {
  /** Runs a transaction, and completes the waiter exactly once. `home` must be a ready leader that serves its anchor. */
  execute(home: Replica, txn: TxnPart, waiter: KeyWriteWaiter): void;
}

export interface LocalExecutorOptions extends Components<'clock' | 'lockQueues' | 'heldWrites'> {
  readonly diskGuard: Pick<DiskSpaceGuard, 'mayDelete'>;
  readonly load: RequestCounter;
  readonly proposer: Proposer;
  readonly coordinator: TxnCoordinator;
}

/** Continues a read after a wait, unless the replica has halted. */
function resume(replica: Replica, waiter: KeyReadWaiter, ready: () => void): void {
  if (replica.halted || !readStateSync(replica, { ready })) waiter.rejected('no_replica');
}

/** Returns a waiter that also calls `action`, with the result if there is one. */
function afterResult(waiter: KeyWriteWaiter, action: (result?: KvResult) => void): KeyWriteWaiter {
  return {
    span: waiter.span,
    deadlineMs: waiter.deadlineMs,
    applied(result) {
      waiter.applied(result);
      action(result);
    },
    rejected(reason) {
      waiter.rejected(reason);
      action();
    },
    unknown() {
      waiter.unknown();
      action();
    },
  };
}

const wasExecuted = ({ kind }: KvResult): boolean => kind !== 'not_serving' && kind !== 'blocked';

const keysOfWrite = (write: WriteCommand): LockKey[] => [lockKey(write.key), ...logTailsOf([write])];

/** Returns null if the command cannot be decoded, which the replica then reports. */
function heldWriteOf({ group: shard }: Replica, bytes: Buffer): HeldWrite | null {
  const decoded = decodeCommand(bytes);
  if (!('command' in decoded)) return null;
  const { command } = decoded;
  if (isWrite(command))
    return { kind: 'write', shard, keys: keysOfWrite(command), idempotencyKey: command.idempotency?.key };
  if ('writes' in command) {
    const writes: readonly WriteCommand[] = command.writes;
    const idempotencyKey = writes[0]?.idempotency?.key;
    const isShared = writes.every(({ idempotency }) => idempotency?.key === idempotencyKey);
    return { kind: 'write', shard, keys: writes.flatMap(keysOfWrite), ...(isShared && { idempotencyKey }) };
  }
  if (command.kind !== 'txn') return null;
  return {
    kind: 'transaction',
    shard,
    keys: awaitedKeysOf(command.part),
    idempotencyKey: command.part.idempotency?.key,
  };
}

export class LocalExecutor {
  /** Counts key reads by whether they were served from memory. */
  readonly cacheReads = { hit: 0, miss: 0 };
  readonly #options: LocalExecutorOptions;
  #loading = 0;
  readonly #proposer: Proposer;

  constructor(options: LocalExecutorOptions) {
    this.#options = options;
    this.#proposer = options.proposer;
  }

  /**
   * Executes a batch, or a write or a transaction once its keys are unlocked. Completes the waiter once, possibly synchronously.
   * @param buffer whether `command` may be modified and kept in the log ('owned') or must be copied first ('shared')
   */
  write(replica: Replica, slot: number, command: Buffer, buffer: 'owned' | 'shared', waiter: KeyWriteWaiter): void {
    const { heldWrites } = this.#options;
    const held = heldWrites.isIdle || !replica.isLeader ? null : heldWriteOf(replica, command);
    if (held === null) return this.#write(replica, slot, command, buffer, waiter);
    const release = (): void => heldWrites.release(held.idempotencyKey!);
    const target = heldWrites.isReserved(held) ? afterResult(waiter, release) : waiter;
    heldWrites.pass(held, (isFresh) => {
      if (isFresh && !replica.stopped) this.#write(replica, slot, command, buffer, target);
      else target.rejected('not_leader');
    });
  }

  #write(replica: Replica, slot: number, command: Buffer, buffer: 'owned' | 'shared', waiter: KeyWriteWaiter): void {
    if (!replica.isLeader) return waiter.rejected('not_leader');
    if (isBatch(command)) return this.#writeBatch(replica, command, buffer, waiter);
    const machine = kvMachineOf(replica);
    // This only saves a log entry: the state machine checks ownership again when it applies the write.
    if (replica.isReadyLeader && !machine.serves(slot)) {
      return waiter.applied({ kind: 'not_serving', slot, state: machine.stateOf(slot), move: machine.moveOf(slot) });
    }
    if (!this.#options.diskGuard.mayDelete()) return waiter.rejected('disk_full');
    if (isTxn(command)) return this.#transact(replica, command, waiter);
    const queue = this.#options.lockQueues.of(replica);
    const write = queue.isIdle || !replica.isReadyLeader ? null : decodeKeyWrite(command);
    const keys = write && keysOfWrite(write);
    if (!keys?.some(({ name }) => queue.isLocked(name)))
      return this.#proposer.propose(replica, command, buffer, waiter);
    // A single write takes no lock and so delays nobody. It goes ahead of all transactions.
    const proceed = (): void => this.#proposer.propose(replica, command, buffer, waiter);
    const giveUp = (): void => waiter.applied(LOCKED);
    const maxWaitMs = waitBudgetMs(this.#options.clock, waiter.deadlineMs);
    queue.enter({ keys, startedMs: 0, takesLocks: false, maxWaitMs, proceed, giveUp }, true);
  }

  #transact(replica: Replica, bytes: Buffer, waiter: KeyWriteWaiter): void {
    if (!replica.isReadyLeader) return waiter.rejected('not_leader');
    const decoded = decodeCommand(bytes);
    if (!('command' in decoded)) return waiter.applied(decoded);
    if (decoded.command.kind !== 'txn') throw new Error('invariant: not a transaction');
    this.#options.coordinator.execute(replica, decoded.command.part, waiter);
  }

  /** Waits for no slot or lock. The result tells which writes have met one, and the router sends those again singly. */
  #writeBatch(replica: Replica, bytes: Buffer, buffer: 'owned' | 'shared', waiter: KeyWriteWaiter): void {
    if (!this.#options.diskGuard.mayDelete()) return waiter.rejected('disk_full');
    const decoded = decodeCommand(bytes);
    if (!('command' in decoded)) return waiter.applied(decoded);
    const command = decoded.command as BatchCommand;
    const counting = afterResult(
      waiter,
      (result) => result?.kind === 'batched' && this.#countLoad(command, result.results),
    );
    this.#proposer.propose(replica, bytes, buffer, { ...counting, decoded: command });
  }

  #countLoad(command: BatchCommand, results: readonly KvResult[]): void {
    const { load } = this.#options;
    const { slots } = placesOf(command);
    results.forEach((result, i) => {
      if (wasExecuted(result) && load.countWrite(slots[i]!)) load.sampleKey(command.writes[i]!.key);
    });
  }

  /** Counts a write as load. Call from `applied`, so that rejected attempts and their retries are not counted. */
  recordWrite(slot: number, command: Buffer, result: KvResult): void {
    const { load } = this.#options;
    if (!wasExecuted(result) || isTxn(command) || isBatch(command) || !load.countWrite(slot)) return;
    const write = decodeKeyWrite(command);
    if (write !== null) load.sampleKey(write.key);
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
    if (machine.load(key, loaded, () => waiter.isWanted?.() ?? true)) {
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
