/**
 * The state of one transaction on the node that coordinates it, from its arrival to its response. It outlives the
 * attempts to commit, and ensures that no attempt commits after the transaction was reported as not applied.
 */
import type { Clock, GroupId, Replica, Timer } from '../../../raft/index.ts';
import { shardName } from '../../../shardctrl/index.ts';
import { slotOfRange } from '../../api/data/key-range.ts';
import type { KeyRange } from '../../api/index.ts';
import type { Span } from '../../api/telemetry/tracing.ts';
import type { Components } from '../../cluster/components.ts';
import { waitBudgetMs } from '../../cluster/executor/lock-queue.ts';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.ts';
import { kvMachineOf } from '../../cluster/replica/state-access.ts';
import { MAX_REQUEST_AGE_MS, trackAge } from '../../cluster/rpc/deadline.ts';
import {
  type Blocked,
  keysOf,
  LOCKED,
  type LockKey,
  type ShardPart,
  split,
  type TxnPart,
} from '../../storage/store/index.ts';
import type { Finisher } from './finisher.ts';
import type { BusyKeys, SlowShards } from './obstacles.ts';
import type { Participant } from './participant.ts';
import type { RemoteShards } from './txn-rpc.ts';

/** What a commit needs from its node. */
export interface CommitServices
  extends Components<'clock' | 'clusterClock' | 'host' | 'maps' | 'outages' | 'busyMs' | 'failed'> {
  readonly participant: Participant;
  readonly remote: RemoteShards;
  readonly finisher: Finisher;
  readonly busyKeys: BusyKeys;
  readonly slowShards: SlowShards;
}

type Phase<T> = (span?: Span) => Promise<T>;

/**
 * Runs one phase of a commit, with a span in the trace of each traced transaction. A span has only one parent, so the
 * spans of the work itself appear in the first of those traces.
 */
export function inPhase<T>(name: string, shard: GroupId, all: readonly Transaction[], work: Phase<T>): Promise<T> {
  const traced = all.filter(({ span }) => span);
  const spans = traced.map(({ span }) => span!.child(`txn ${name}`, { 'quorate.shard': shardName(shard) }));
  const result = work(spans[0]);
  for (const span of spans) span.endWith(result);
  return result;
}

export class Transaction {
  /** The local leader of the shard that serves the anchor. That shard's log decides the transaction. */
  readonly home: Replica;
  /** The comparisons and operations on all shards. */
  readonly txn: TxnPart;
  /** The distinct keys. The first key is the *anchor*. */
  readonly keys: readonly LockKey[];
  readonly span: Span | undefined;
  /** The request's deadline, in monotonic time. From then on, the home proposes neither a begin nor a decision. */
  readonly deadlineMs: number | undefined;
  /** What the transaction is waiting for. If it gives up, this is its result, from which the client's error is made. */
  obstacle: Blocked = LOCKED;
  /** True once the router that sent the transaction has been told that it was not applied. It must not commit then. */
  hasGivenUp = false;
  readonly #clock: Clock;
  readonly #onGiveUp: (obstacle: Blocked) => void;
  readonly #isFresh: () => boolean;
  /** Monotonic time. It is earlier than the deadline, so that the response still reaches the router in time. */
  readonly #giveUpAtMs: number;
  #timer: Timer | null = null;

  /** @param onGiveUp sends the response if the transaction runs out of time while an attempt is still waiting */
  constructor(
    clock: Clock,
    { home, txn, span, deadlineMs }: Pick<Transaction, 'home' | 'txn' | 'span' | 'deadlineMs'>,
    onGiveUp: (obstacle: Blocked) => void,
  ) {
    this.home = home;
    this.txn = txn;
    this.keys = keysOf(txn);
    this.span = span;
    this.deadlineMs = deadlineMs;
    this.#clock = clock;
    this.#onGiveUp = onGiveUp;
    this.#isFresh = trackAge(clock);
    this.#giveUpAtMs = clock.monotonicMs() + Math.min(MAX_REQUEST_AGE_MS, waitBudgetMs(clock, deadlineMs));
  }

  /** For how much longer the transaction may wait. */
  get remainingMs(): number {
    return Math.max(0, this.#giveUpAtMs - this.#clock.monotonicMs());
  }

  /**
   * Returns the shard to which an attempt sends the keys of a slot. That shard checks the ownership again.
   *
   * The anchor's slot counts as the home's even if it has migrated since the request arrived, because the commit code
   * relies on the home having a part. The home then declines the transaction, and the router finds the new owner.
   */
  ownerOf(slot: number, maps: ShardMapCache): GroupId {
    const { home, keys } = this;
    // The home's own state is more recent than the map, which may not show a slot here yet.
    if (slot === keys[0]!.slot || kvMachineOf(home).serves(slot)) return home.group;
    return maps.ownerOf(slot) || home.group;
  }

  /** Returns the shards to which an attempt sends a range. The votes show whether they serve all of its slots. */
  ownersOf(range: KeyRange, maps: ShardMapCache): Set<GroupId> {
    const slot = slotOfRange(range);
    return new Set(slot === null ? [this.home.group, ...maps.ownersOfRange(range)] : [this.ownerOf(slot, maps)]);
  }

  /** True if the home seems to serve all keys and ranges. */
  isLocal(maps: ShardMapCache): boolean {
    const { home, keys, txn } = this;
    const isHome = (shard: GroupId): boolean => shard === home.group;
    return (
      keys.every(({ slot }) => isHome(this.ownerOf(slot, maps))) &&
      (txn.ranges?.every((range) => [...this.ownersOf(range, maps)].every(isHome)) ?? true)
    );
  }

  /** Divides the transaction into one part for each shard that now owns some keys, in ascending order of shard. */
  split(maps: ShardMapCache): ShardPart[] {
    const ownersOf = (range: KeyRange): Set<GroupId> => this.ownersOf(range, maps);
    return split(this.txn, this.home.group, ({ slot }) => this.ownerOf(slot, maps), ownersOf);
  }

  /**
   * Starts a timer that gives up shortly before the deadline, whatever the attempt is waiting for at that time. Without
   * a response by the deadline, the router would have to report an unknown outcome instead of "not applied".
   */
  startWaiting(): void {
    this.#timer ??= this.#clock.after(this.remainingMs, () => {
      this.hasGivenUp = true;
      this.#onGiveUp(this.obstacle);
    });
  }

  stopWaiting(): void {
    this.#timer?.cancel();
    this.#timer = null;
  }

  /**
   * Returns true if a commit may still be proposed. Call it right before the proposal: it stops the timer, because the
   * transaction must not be reported as not applied once it may commit.
   */
  mayDecide(): boolean {
    this.stopWaiting();
    return !this.hasGivenUp && this.#isFresh();
  }
}
