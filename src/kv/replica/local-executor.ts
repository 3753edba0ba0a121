/**
 * Executes key reads and writes on a local shard replica, for this node's clients and for forwarded requests alike.
 * Writes are passed in encoded form, so the executor does not depend on the kind of command. The caller's waiter goes
 * to Raft unwrapped, which saves an allocation per request; the waiter calls back `recordWrite` or `lookup`.
 */
import type { GroupId, ProposalRejection, ProposalWaiter, ReadWaiter, Replica } from '../../raft/index.js';
import type { DiskSpaceGuard } from '../cluster/disk-space-guard.js';
import type { ProposalClock } from '../cluster/proposal-clock.js';
import { addsData, type KvResult, type LookupResult, levelOf, stampCommand, writeTarget } from '../store/index.js';
import { hasReached } from './session-position.js';
import { kvMachineOf, readStateSync } from './state-access.js';

/** Why a request was not executed. A rejected write was certainly not applied. */
export type Rejection = ProposalRejection | 'no_replica' | 'too_stale' | 'clock_unsynced';

export interface KeyWriteWaiter extends ProposalWaiter {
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

export interface LocalExecutorOptions {
  readonly diskGuard: Pick<DiskSpaceGuard, 'acceptsWrites'>;
  readonly proposalClockOf: (shard: GroupId) => ProposalClock;
  readonly load: RequestCounter;
}

export class LocalExecutor {
  readonly #options: LocalExecutorOptions;

  constructor(options: LocalExecutorOptions) {
    this.#options = options;
  }

  /**
   * Checks, timestamps and proposes a write. Completes the waiter exactly once, possibly synchronously.
   * @param buffer whether `command` may be modified and kept in the log ('owned') or must be copied first ('shared')
   */
  write(replica: Replica, slot: number, command: Buffer, buffer: 'owned' | 'shared', waiter: KeyWriteWaiter): void {
    const { diskGuard, proposalClockOf } = this.#options;
    if (!replica.isLeader) return waiter.rejected('not_leader');
    const machine = kvMachineOf(replica);
    // This only saves a log entry: the state machine checks ownership again when it applies the write.
    if (replica.isReadyLeader && !machine.serves(slot)) {
      return waiter.applied({ kind: 'not_serving', slot, state: machine.stateOf(slot), move: machine.moveOf(slot) });
    }
    // The router has checked the cluster's level, so this leader has yet to apply `set_level`.
    if (levelOf(command) > machine.level) return waiter.rejected('not_leader');
    if (addsData(command) && !diskGuard.acceptsWrites(replica.group)) return waiter.rejected('disk_full');
    const clock = proposalClockOf(replica.group);
    if (clock.mustDefer(command, machine.clockMs)) return waiter.rejected('clock_unsynced');
    const entry = buffer === 'owned' ? command : Buffer.from(command);
    stampCommand(entry, clock.next(machine.clockMs));
    replica.propose(entry, waiter);
  }

  /** Counts a write as load. Call from `applied`, so that rejected attempts and their retries are not counted. */
  recordWrite(slot: number, command: Buffer, result: KvResult): void {
    const { load } = this.#options;
    if (result.kind === 'not_serving' || !load.countWrite(slot)) return;
    const target = writeTarget(command);
    if (target !== null) load.sampleKey(target.key);
  }

  /**
   * Calls `waiter.ready`, possibly synchronously, once the replica's state is fresh enough for `lookup`. If the lookup
   * finds the state unreadable, the replica stops and `waiter.rejected` follows.
   * @param maxStalenessMs null for a linearizable or session read
   * @param sessionIndex for a session read, the applied index from which it needs no confirmation by the leader
   */
  read(replica: Replica, maxStalenessMs: number | null, sessionIndex: number | null, waiter: KeyReadWaiter): void {
    if (maxStalenessMs === null ? hasReached(replica, sessionIndex) : replica.stalenessMs() <= maxStalenessMs) {
      if (!readStateSync(replica, waiter)) waiter.rejected('no_replica');
      return;
    }
    // On a leader, a stale read falls back to a linearizable one, since no other replica can be fresher.
    if (maxStalenessMs !== null && !replica.isLeader) return waiter.rejected('too_stale');
    if (replica.leaderNode === null) return waiter.rejected('not_leader');
    replica.read(waiter);
  }

  /** Reads a key from the applied state and counts it as load. */
  lookup(replica: Replica, slot: number, key: Buffer): LookupResult {
    const { load } = this.#options;
    const result = kvMachineOf(replica).lookup(key);
    if (result.kind !== 'not_serving' && load.countRead(slot)) load.sampleKey(key);
    return result;
  }
}
