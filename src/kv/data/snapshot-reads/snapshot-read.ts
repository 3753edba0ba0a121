/**
 * Turns separate reads of several shards into the state at one instant, for one list page or read-only transaction. The
 * caller reads each shard, calls `confirm` once all have responded, and after a conflict calls `prepareRetry` and reads
 * again. See docs/design/snapshot-reads.md.
 */
import type { GroupId, NodeId } from '../../../raft/index.ts';
import type { SlotRanges } from '../../../shardctrl/index.ts';
import type { BarrierScope } from '../../cluster/executor/held-writes.ts';
import type { Deadline } from '../../cluster/rpc/deadline.ts';
import type { Retry } from '../../cluster/rpc/retry.ts';
import { type Conflict, type Selection, snapshotMethods, type Verdict } from './snapshot-methods.ts';
import type { SnapshotService } from './snapshot-service.ts';

/** A read sets a write barrier after this many failed rounds. The first may only have found a follower behind. */
const ROUNDS_BEFORE_BARRIER = 3;
/** A read also delays writes after this long. Slow rounds seldom succeed by chance, and would use up its timeout. */
const MS_BEFORE_BARRIER = 150;
/** A barrier ends with its read, or after `rounds` times the duration of the last round, within these bounds. */
const BARRIER = { rounds: 3, minMs: 100, maxMs: 2_000 } as const;
/** Contended transactions can wait for their locks for about this long. */
const TXN_DRAIN_MS = 2_000;
const RESPONSE_MS = 250;
/** A barrier on the keys of the read cannot prevent these: other writes fill the record of changes, and slots move. */
const SHARD_CONFLICTS: readonly Conflict[] = ['forgotten', 'moved'];

/** Where and when a shard was read. */
export interface Sample {
  readonly shard: GroupId;
  readonly node: NodeId;
  /** From `SnapshotService.mark`. */
  readonly index: number;
  readonly selection: Selection;
  readonly slots: SlotRanges;
}

export class SnapshotRead {
  readonly #service: SnapshotService;
  readonly #deadline: Deadline;
  readonly #retry: Retry;
  #failedRounds = 0;
  #barrierRounds = 0;
  #shardConflicts = 0;
  readonly #startMs: number;
  #roundStartMs: number;
  #barrier: { readonly reader: string; readonly nodes: readonly NodeId[] } | null = null;

  constructor(service: SnapshotService, deadline: Deadline, retry: Retry) {
    this.#service = service;
    this.#deadline = deadline;
    this.#retry = retry;
    this.#startMs = service.options.clock.monotonicMs();
    this.#roundStartMs = this.#startMs;
  }

  /** True until something has gone wrong. Until then, shards may be read without a barrier. */
  get isFirstRound(): boolean {
    return this.#failedRounds === 0 && this.#retry.attempt === 1;
  }

  /** True if a further conflict leads to a barrier. */
  get willSetBarrier(): boolean {
    const elapsedMs = this.#service.options.clock.monotonicMs() - this.#startMs;
    return this.#failedRounds + 1 >= ROUNDS_BEFORE_BARRIER || elapsedMs >= MS_BEFORE_BARRIER;
  }

  /** Returns each replica's verdict, or null if it gave none. Without conflicts, all samples were true at the call. */
  confirm(samples: readonly Sample[]): Promise<(Verdict | null)[]> {
    return Promise.all(
      samples.map(async ({ node, ...sample }) => {
        const build = (timeoutMs: number) => ({ kind: 'confirm', ...sample, timeoutMs }) as const;
        const result = await this.#retry.request(node, snapshotMethods.confirm, build);
        return result.kind === 'reply' ? result.value : null;
      }),
    );
  }

  /** Delays the writes to `selection` if too many rounds have failed. Resolves to false if there is no time left. */
  async prepareRetry(conflicts: readonly Conflict[], selection: Selection, shards: GroupId[]): Promise<boolean> {
    const { clock, maps } = this.#service.options;
    for (const conflict of new Set(conflicts)) this.#service.conflicts[conflict]++;
    if (conflicts.some((conflict) => SHARD_CONFLICTS.includes(conflict))) this.#shardConflicts++;
    const { willSetBarrier } = this;
    this.#failedRounds++;
    // Expired keys need only one more confirmation, so they are no reason to delay writes.
    const hasOnlyExpired = conflicts.length > 0 && conflicts.every((conflict) => conflict === 'expired');
    if (willSetBarrier && !hasOnlyExpired && !this.#deadline.isExpired()) {
      const neededMs = Math.max(BARRIER.minMs, BARRIER.rounds * (clock.monotonicMs() - this.#roundStartMs));
      const durationMs = Math.min(BARRIER.maxMs, neededMs * (1 + this.#barrierRounds++ / 2));
      const roundMs = durationMs / 2;
      // Any shard can be the home of a transaction on these keys. Single writes go on while the transactions drain.
      const homes = maps.map?.shards.map(({ id }) => id) ?? [];
      await this.#setBarrier('transactions', selection, homes, {
        drainMs: TXN_DRAIN_MS,
        durationMs: TXN_DRAIN_MS + durationMs,
        roundMs,
      });
      // If the only conflicts are locks, let single writes continue: they would be delayed as long as the locks last.
      if (conflicts.some((conflict) => conflict !== 'locked'))
        await this.#setBarrier(this.#needsShardBarrier ? 'shards' : 'writes', selection, shards, {
          drainMs: roundMs,
          durationMs,
          roundMs,
        });
    }
    this.#roundStartMs = clock.monotonicMs();
    return !this.#deadline.isExpired();
  }

  get #needsShardBarrier(): boolean {
    return this.#shardConflicts >= ROUNDS_BEFORE_BARRIER;
  }

  /** Waits for a shard that was unavailable. Resolves to false if there is no time left. */
  async awaitShards(): Promise<boolean> {
    // Writers should not have to wait for the unavailable shard too. A barrier on whole shards stays: the cutover in
    // progress will end soon, and the barrier keeps the next one from starting.
    if (!this.#needsShardBarrier) this.release();
    const hasTime = await this.#retry.again();
    this.#roundStartMs = this.#service.options.clock.monotonicMs();
    return hasTime;
  }

  /** Counts a successful read. */
  count(kind: keyof SnapshotService['reads']): void {
    this.#service.reads[kind][this.#failedRounds === 0 ? 'direct' : this.#barrierRounds === 0 ? 'repeated' : 'held']++;
  }

  /** Must be called when the read ends. */
  release(): void {
    if (this.#barrier === null) return;
    const { reader, nodes } = this.#barrier;
    this.#barrier = null;
    const { rpc } = this.#service.options;
    for (const node of nodes)
      void rpc.request(node, snapshotMethods.release, { kind: 'release', reader }, BARRIER.maxMs);
  }

  /** Sends a barrier to every node that may lead a shard, but waits only for the known leaders of `shards`. */
  async #setBarrier(
    scope: BarrierScope,
    selection: Selection,
    shards: GroupId[],
    times: Record<'drainMs' | 'durationMs' | 'roundMs', number>,
  ) {
    const { self, rpc, maps, leaders } = this.#service.options;
    this.#barrier ??= {
      reader: this.#service.nextReader(),
      nodes: [
        ...new Set([self, ...leaders.reachable(maps.map?.shards.flatMap(({ id }) => maps.replicasOf(id)) ?? [])]),
      ],
    };
    const request = { kind: 'hold', reader: this.#barrier.reader, scope, selection, shards, ...times } as const;
    const awaited = new Set(shards.map((shard) => leaders.leaderOf(shard)));
    await Promise.all(
      this.#barrier.nodes.map((node) => {
        const response = rpc.request(
          node,
          snapshotMethods.setBarrier,
          request,
          this.#deadline.limit(times.drainMs + RESPONSE_MS),
        );
        return awaited.has(node) ? response : null;
      }),
    );
  }
}
