/** A node's part in snapshot reads: it confirms what was read from its replicas, and delays writes on its leaders. */
import {
  type Clock,
  type NodeId,
  type Replica,
  type ReplicaHost,
  readBarrier,
  type Timer,
} from '../../../raft/index.ts';
import type { HeldWrites, KeyMatcher } from '../../cluster/executor/held-writes.ts';
import type { LeaderCache } from '../../cluster/map/leader-cache.ts';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.ts';
import type { ShardOutages } from '../../cluster/outages/shard-outages.ts';
import { kvMachineOf } from '../../cluster/replica/state-access.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import type { Rpc } from '../../cluster/rpc/rpc.ts';
import type { RequestOf } from '../../cluster/rpc/typed-rpc.ts';
import { delay, withTimeout } from '../../cluster/rpc/waiting.ts';
import type { ClusterClock } from '../../cluster/time/cluster-clock.ts';
import { type KvStateMachine, lockKey, type Prepared } from '../../storage/store/index.ts';
import { type Conflict, matcherOf, snapshotMethods, type Verdict } from './snapshot-methods.ts';

/** A replica stops recording its changes when its last read has ended at least this long ago. */
const IDLE_MS = 5_000;
const DRAIN_POLL_MS = 1;
/** A replica that lags by more than this passes a read barrier first, or its read would probably not be confirmed. */
const FRESH_MS = 1_000;
/** A transaction that waits its turn on other shards can keep its locks for about this long. */
const CONTENDED_MS = 3_000;

export interface SnapshotOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly clusterClock: ClusterClock;
  readonly host: ReplicaHost;
  readonly rpc: Rpc;
  readonly maps: ShardMapCache;
  readonly leaders: LeaderCache;
  readonly outages: ShardOutages;
  readonly heldWrites: HeldWrites;
}

type Request<Name extends keyof typeof snapshotMethods> = RequestOf<(typeof snapshotMethods)[Name]>;

/** True if a read that will be confirmed needs no barrier of its own. The confirmation finds whatever it has missed. */
export function isFresh(replica: Replica): boolean {
  void replica.keepCurrent();
  return replica.stalenessMs() <= FRESH_MS;
}

function hasLocks({ txns }: KvStateMachine, matches: KeyMatcher): boolean {
  for (const name of txns.locks.keys()) if (matches(name)) return true;
  return false;
}

const noReads = () => ({ direct: 0, repeated: 0, held: 0 });

export class SnapshotService {
  /** Counts this node's completed reads: those that took one round, several rounds, or had to delay writes. */
  readonly reads = { list: noReads(), txn: noReads(), snapshot: noReads() };
  readonly conflicts: Record<Conflict, number> = { written: 0, locked: 0, expired: 0, moved: 0, forgotten: 0 };
  readonly options: SnapshotOptions;
  readonly #transactionsEnded: (matches: KeyMatcher) => Promise<unknown>;
  /** The machines that record their changes, and the monotonic time until which they must. */
  readonly #recording = new Map<KvStateMachine, number>();
  #sweeper: Timer | null = null;
  #readers = 0;

  /** @param transactionsEnded waits for the transactions on matching keys that this node is coordinating now */
  constructor(options: SnapshotOptions, transactionsEnded: (matches: KeyMatcher) => Promise<unknown>) {
    const { rpc, heldWrites } = options;
    this.options = options;
    this.#transactionsEnded = transactionsEnded;
    rpc.serve(snapshotMethods.confirm, (request) => this.#confirm(request));
    rpc.serve(snapshotMethods.setBarrier, (request) => this.#setBarrier(request));
    rpc.serve(snapshotMethods.reserve, (request) => this.#reserve(request));
    rpc.serve(snapshotMethods.release, ({ reader }) => {
      heldWrites.release(reader);
      return null;
    });
  }

  nextReader(): string {
    return `${this.options.self}/${++this.#readers}`;
  }

  /**
   * Call before reading the replica. Returns the log index from which a confirmation must look for changes.
   * @param readMs how long the read may take
   */
  mark(replica: Replica, readMs: number): number {
    const machine = kvMachineOf(replica);
    const untilMs = this.options.clock.monotonicMs() + readMs + IDLE_MS;
    this.#recording.set(machine, Math.max(untilMs, this.#recording.get(machine) ?? 0));
    this.#sweeper ??= this.options.clock.after(IDLE_MS, () => this.#sweep());
    return machine.recent.start(replica.applied);
  }

  /** True if the locks are too old for contention, so that delaying other transactions would not free them. */
  isStuck(holder: Prepared): boolean {
    return this.options.clusterClock.nowMs() - holder.clockMs > CONTENDED_MS;
  }

  close(): void {
    this.#sweeper?.cancel();
    this.options.heldWrites.close();
  }

  #sweep(): void {
    for (const [machine, untilMs] of this.#recording) {
      if (untilMs > this.options.clock.monotonicMs()) continue;
      this.#recording.delete(machine);
      machine.recent.stop();
    }
    this.#sweeper = this.#recording.size === 0 ? null : this.options.clock.after(IDLE_MS, () => this.#sweep());
  }

  /** The consistency of a read rests on this check alone. Write barriers only make it likely to succeed. */
  async #confirm({ shard, index, selection, slots, timeoutMs }: Request<'confirm'>): Promise<Verdict | null> {
    const replica = this.options.leaders.localReplica(shard);
    if (replica === undefined || !(await readBarrier(replica, this.options.clock, timeoutMs))) return null;
    if (replica.stopped || replica.failure !== null) return null;
    const machine = kvMachineOf(replica);
    const matches = matcherOf(selection);
    const changed = machine.recent.find('written', index, matches, slots);
    // A lock may belong to a transaction that has committed and that other shards already show.
    return { conflict: changed ?? (hasLocks(machine, matches) ? 'locked' : null), clockMs: machine.clockMs };
  }

  async #setBarrier(request: Request<'setBarrier'>): Promise<null> {
    const { reader, scope, selection, shards, drainMs, durationMs, roundMs } = request;
    const { clock, heldWrites } = this.options;
    const matches = matcherOf(selection);
    heldWrites.setBarrier(reader, scope, matches, durationMs, roundMs);
    if (scope === 'transactions') await withTimeout(clock, this.#transactionsEnded(matches), drainMs, null);
    else await this.#drainLogs(shards, drainMs);
    return null;
  }

  async #reserve({ reader, names, shards, durationMs }: Request<'reserve'>): Promise<boolean> {
    const { clock, heldWrites } = this.options;
    const matches = matcherOf({ names });
    const hasWaited = await heldWrites.reserve(
      reader,
      names.map((name) => lockKey(Buffer.from(name, 'latin1'))),
      durationMs,
    );
    const drained = Promise.all([this.#transactionsEnded(matches), this.#drainLogs(shards, durationMs / 2)]);
    await withTimeout(clock, drained, durationMs / 2, null);
    return hasWaited;
  }

  /** Waits until this node's leaders of the shards have applied what has been proposed so far. */
  async #drainLogs(shards: readonly number[], timeoutMs: number): Promise<void> {
    const { clock, host } = this.options;
    const deadline = new Deadline(clock, timeoutMs);
    // Proposals reach the log in the replica's next turn, which is already scheduled.
    await new Promise<void>((resolve) => clock.soon(resolve));
    const leaders = shards.flatMap((shard) => host.get(shard) ?? []).filter(({ isLeader }) => isLeader);
    for (const [replica, index] of leaders.map((leader) => [leader, leader.lastIndex] as const)) {
      while (replica.applied < index && !deadline.isExpired()) await delay(clock, DRAIN_POLL_MS);
    }
  }
}
