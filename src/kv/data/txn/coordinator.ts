/**
 * Runs a transaction on the leader of its anchor key: as one log entry if that shard serves all keys, and otherwise by
 * two-phase commit. The router that sent it retries a result of `blocked`. See docs/design/transactions.md.
 */
import type { Clock, Replica } from '../../../raft/index.js';
import { inSpan, type Span } from '../../api/telemetry/tracing.js';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.js';
import type { KeyWriteWaiter } from '../../cluster/replica/local-executor.js';
import { kvMachineOf } from '../../cluster/replica/state-access.js';
import type { KeyMatcher } from '../../cluster/replica/write-barriers.js';
import { MAX_REQUEST_AGE_MS } from '../../cluster/rpc/deadline.js';
import { keysOf, type TxnId, type TxnPart } from '../../storage/store/index.js';
import type { Proposed } from './participant.js';
import { split } from './split.js';
import { type CommitServices, isBlocked, type Locking, type Transaction, TwoPhaseCommit } from './two-phase-commit.js';

/** Limit on the transactions across shards that this node coordinates at once. */
const MAX_RUNNING = 4_096;

export interface CoordinatorOptions extends CommitServices {
  readonly clock: Clock;
  readonly maps: ShardMapCache;
  readonly failed: (error: unknown) => void;
}

const nameOf = ({ home, index }: TxnId): string => `${home}/${index}`;

const NO_ATTEMPTS = {
  committed: 0,
  locked: 0,
  slot_moving: 0,
  unreachable: 0,
  overloaded: 0,
  disk_full: 0,
  clock_unsynced: 0,
  rejected: 0,
  unknown: 0,
};

function outcomeOf(result: Proposed): keyof typeof NO_ATTEMPTS {
  if (result.kind === 'blocked') return result.cause;
  return result.kind === 'committed' || result.kind === 'unknown' ? result.kind : 'rejected';
}

export class Coordinator {
  /** Counts attempts by mode and outcome. */
  readonly attempts = { single: { ...NO_ATTEMPTS }, parallel: { ...NO_ATTEMPTS }, ordered: { ...NO_ATTEMPTS } };
  readonly #options: CoordinatorOptions;
  readonly #running = new Set<string>();
  /** The transactions across shards, from their arrival to their result. */
  readonly #results = new Map<TxnPart, Promise<Proposed>>();

  constructor(options: CoordinatorOptions) {
    this.#options = options;
  }

  /** True while this node coordinates the attempt. Recovery aborts a pending record for which this is false. */
  isRunning(id: TxnId): boolean {
    return this.#running.has(nameOf(id));
  }

  /** Resolves once the transactions across shards that are now running on matching keys have their results. */
  ended(matches: KeyMatcher): Promise<unknown> {
    const matching = [...this.#results].filter(([txn]) => keysOf(txn).some(({ name }) => matches(name)));
    return Promise.allSettled(matching.map(([, result]) => result));
  }

  /** Completes the waiter exactly once. `home` must be a ready leader that serves the anchor. */
  execute(home: Replica, txn: TxnPart, waiter: KeyWriteWaiter): void {
    const { failed } = this.#options;
    const respond = (result: Proposed): void => {
      if (result.kind === 'unknown') waiter.unknown();
      else if (result.kind === 'rejected') waiter.rejected(result.reason);
      else waiter.applied(result);
    };
    const onError = (error: unknown): void => {
      failed(error);
      waiter.unknown();
    };
    inSpan(waiter.span?.child('txn'), (span) => this.#run(home, txn, span, waiter.deadlineMs))
      .then(respond, onError)
      .catch(failed);
  }

  async #run(home: Replica, txn: TxnPart, span: Span | undefined, deadlineMs: number | undefined): Promise<Proposed> {
    const { clock, maps, participant } = this.#options;
    const machine = kvMachineOf(home);
    // The home's own state is more recent than the map, which may not show the anchor here yet.
    const ownerOf = (slot: number) => (machine.serves(slot) ? home.group : maps.ownerOf(slot) || home.group);
    const parts = split(txn, home.group, ownerOf);
    // Wall time, because the monotonic clock stops during a host suspend.
    const arrivedMs = clock.wallMs();
    const isTooOld = (): boolean => clock.wallMs() - arrivedMs > MAX_REQUEST_AGE_MS;
    const isLocal = parts.length === 1;
    const running = isLocal
      ? participant.acquire(home, { kind: 'txn', part: txn, shard: home.group }, true, { span, deadlineMs })
      : this.#runAcrossShards({ home, txn, parts, isTooOld, span, deadlineMs });
    if (!isLocal) this.#results.set(txn, running);
    const result = await running.finally(() => this.#results.delete(txn));
    if (isLocal) this.attempts.single[outcomeOf(result)]++;
    if (result.kind === 'blocked' && result.slot !== undefined) maps.dropHint(result.slot, result.shard ?? home.group);
    return result;
  }

  async #runAcrossShards(transaction: Transaction): Promise<Proposed> {
    if (this.#running.size >= MAX_RUNNING) return { kind: 'rejected', reason: 'overloaded' };
    // An attempt holds its other locks while it waits for an unreachable shard. Probe such a shard before locking
    // anything, or retries would keep the keys of healthy shards locked throughout the outage.
    const shard = await this.#options.remote.findUnreachable(transaction.parts.map((part) => part.shard));
    if (shard !== null) return { kind: 'blocked', cause: 'unreachable', shard };
    const result = await this.#attempt(transaction, 'parallel');
    return isBlocked(result, 'locked') ? this.#attempt(transaction, 'ordered') : result;
  }

  async #attempt(transaction: Transaction, locking: Locking): Promise<Proposed> {
    const commit = new TwoPhaseCommit(this.#options, transaction, locking);
    let result = await commit.begin();
    if (result.kind === 'begun') {
      const name = nameOf(result.id);
      this.#running.add(name);
      result = await commit.complete(result.id).finally(() => this.#running.delete(name));
    }
    this.attempts[locking][outcomeOf(result)]++;
    return result;
  }
}
