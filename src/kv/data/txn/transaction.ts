/** A transaction on the leader of its home, from its arrival to its response. It may take several attempts. */
import type { Clock, GroupId, Replica, Timer } from '../../../raft/index.js';
import { slotOfKey } from '../../../shardctrl/index.js';
import type { Span } from '../../api/telemetry/tracing.js';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.js';
import { waitBudgetMs } from '../../cluster/replica/lock-queue.js';
import { kvMachineOf } from '../../cluster/replica/state-access.js';
import { MAX_REQUEST_AGE_MS } from '../../cluster/rpc/deadline.js';
import {
  type Blocked,
  keysOf,
  LOCKED,
  type LockKey,
  type ShardPart,
  split,
  type TxnPart,
} from '../../storage/store/index.js';

export class Transaction {
  readonly home: Replica;
  readonly txn: TxnPart;
  /** In byte order. The first is the anchor. */
  readonly keys: readonly LockKey[];
  readonly span: Span | undefined;
  /** The monotonic time from which the transaction is neither begun nor decided. */
  readonly deadlineMs: number | undefined;
  /** What the transaction is waiting for. This is its result if it gives up. */
  obstacle: Blocked = LOCKED;
  readonly #clock: Clock;
  readonly #onGiveUp: (obstacle: Blocked) => void;
  /** Wall time, because the monotonic clock stops during a host suspend. */
  readonly #arrivedWallMs: number;
  readonly #giveUpAtMs: number;
  #timer: Timer | null = null;
  #hasGivenUp = false;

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
    this.#arrivedWallMs = clock.wallMs();
    this.#giveUpAtMs = clock.monotonicMs() + Math.min(MAX_REQUEST_AGE_MS, waitBudgetMs(clock, deadlineMs));
  }

  /** For how much longer the transaction may wait. */
  get remainingMs(): number {
    return Math.max(0, this.#giveUpAtMs - this.#clock.monotonicMs());
  }

  /** True once the router has been told that the transaction was not applied. */
  get hasGivenUp(): boolean {
    return this.#hasGivenUp;
  }

  /** The anchor's slot counts as the home's even if it has left since the request arrived. The home then declines it. */
  ownerOf(slot: number, maps: ShardMapCache): GroupId {
    const { home, keys } = this;
    // The home's own state is more recent than the map, which may not show a slot here yet.
    if (slot === keys[0]!.slot || kvMachineOf(home).serves(slot)) return home.group;
    return maps.ownerOf(slot) || home.group;
  }

  /** Divides the transaction by the current owners of its keys. */
  split(maps: ShardMapCache): ShardPart[] {
    return split(this.txn, this.home.group, (key) => this.ownerOf(slotOfKey(key), maps));
  }

  /** Gives up shortly before the deadline, whatever the attempt is waiting for then, unless it is being decided. */
  startWaiting(): void {
    this.#timer ??= this.#clock.after(this.remainingMs, () => {
      this.#hasGivenUp = true;
      this.#onGiveUp(this.obstacle);
    });
  }

  stopWaiting(): void {
    this.#timer?.cancel();
    this.#timer = null;
  }

  /** Call right before proposing a decision. A very old request may have outlived the idempotency record of a duplicate. */
  mayDecide(): boolean {
    this.stopWaiting();
    return !this.#hasGivenUp && this.#clock.wallMs() - this.#arrivedWallMs <= MAX_REQUEST_AGE_MS;
  }
}
