/**
 * Runs transactions that write nothing as snapshot reads, on any replicas and without a log entry or a lock. Their
 * idempotency key is ignored: a repeat reads again. See docs/design/snapshot-reads.md.
 */
import * as z from 'zod';
import type { GroupId, Replica } from '../../../raft/index.js';
import { SlotState, shardName, slotsOf } from '../../../shardctrl/index.js';
import type { ApiError, RequestContext, TxnOutcome, TxnRequest } from '../../api/index.js';
import { awaitUnlock } from '../../cluster/replica/locked-reads.js';
import { positionOf } from '../../cluster/replica/session-position.js';
import { readState } from '../../cluster/replica/state-access.js';
import { Deadline } from '../../cluster/rpc/deadline.js';
import { Retry, type RetryPolicy } from '../../cluster/rpc/retry.js';
import { defineMethod, Method, type RequestOf } from '../../cluster/rpc/typed-rpc.js';
import { readBarrier } from '../../cluster/rpc/waiting.js';
import {
  conclude,
  decodePart,
  encodePart,
  type KvStateMachine,
  keysOf,
  type LockKey,
  type ReadPart,
  type TxnPart,
} from '../../storage/store/index.js';
import { lockedError, overdueError } from '../routing/operation.js';
import { txnOutcome } from '../routing/outcomes.js';
import { bytes } from '../routing/page-reader.js';
import { conflictError, readShard, unavailableError } from '../snapshot/replica-reads.js';
import type { Conflict } from '../snapshot/snapshot-methods.js';
import { SnapshotRead } from '../snapshot/snapshot-read.js';
import { isFresh, type SnapshotService } from '../snapshot/snapshot-service.js';
import { type ShardPart, split } from './split.js';

/** The timeout doubles after every second timeout, by which time more than one replica has been tried. */
const RETRY: RetryPolicy = {
  delayMs: 20,
  maxDelayMs: 100,
  attemptMs: (timeouts) => 1_000 * 2 ** Math.floor(timeouts / 2),
};

const responseSchema = z.discriminatedUnion('kind', [
  z.object({
    kind: z.literal('read'),
    vote: z.custom<ReadPart['vote']>((vote) => typeof vote === 'object' && vote !== null),
    clockMs: z.number(),
    expiresMs: z.number(),
    index: z.number(),
    position: z.string(),
  }),
  z.object({ kind: z.literal('not_serving'), slot: z.number(), isImporting: z.boolean() }),
  z.object({ kind: z.literal('too_large'), detail: z.string() }),
  /** Both mean that a key is locked. See `SnapshotService.isStuck`. */
  z.object({ kind: z.enum(['stuck', 'locked']) }),
]);
type PartResponse = z.infer<typeof responseSchema>;

const readMethod = defineMethod(
  Method.ReadPart,
  z.object({ shard: z.number(), part: bytes, isAlone: z.boolean(), mayLag: z.boolean(), timeoutMs: z.number() }),
  responseSchema.nullable(),
);

type Read = ShardPart & Extract<PartResponse, { kind: 'read' }> & { readonly node: string };

/** Why a round has no result: it is repeated at once after conflicts, and otherwise after a delay. */
interface Setback {
  /** What to report if there is no time for another round. */
  readonly error: ApiError;
  readonly retry?: { readonly conflicts: Conflict[]; readonly shards: GroupId[] };
}

interface Reading {
  readonly txn: TxnPart;
  readonly context: RequestContext;
  readonly deadline: Deadline;
  readonly retry: Retry;
  readonly snapshot: SnapshotRead;
  /** The cluster time at arrival, or 0 if it is not synced. The result must have no key that had expired by then. */
  readonly expiredByMs: number;
  /** The reads of an earlier round whose confirmation found nothing but expired keys. */
  unchanged: readonly Read[] | null;
}

const namesOf = (keys: readonly LockKey[]) => ({ names: keys.map(({ name }) => name) });
const expiresBy = ({ expiresMs }: Read, timeMs: number): boolean => expiresMs !== 0 && expiresMs <= timeMs;

export class ReadOnlyTransactions {
  readonly #snapshots: SnapshotService;
  readonly #recordReads: (keys: readonly LockKey[]) => void;

  /** @param recordReads counts keys as load */
  constructor(snapshots: SnapshotService, recordReads: (keys: readonly LockKey[]) => void) {
    this.#snapshots = snapshots;
    this.#recordReads = recordReads;
    snapshots.options.rpc.serve(readMethod, (request) => this.#readLocalPart(request));
  }

  async run(request: TxnRequest, context: RequestContext): Promise<TxnOutcome> {
    const { options } = this.#snapshots;
    const { clock, clusterClock, maps } = options;
    const txn = { ...request, idempotency: null, startedMs: 0 };
    const deadline = new Deadline(clock, context.timeoutMs, context.isCancelled);
    const retry = new Retry(options, deadline, RETRY, context.span);
    const snapshot = new SnapshotRead(this.#snapshots, deadline, retry);
    const expiredByMs = clusterClock.isSynced ? clusterClock.nowMs() : 0;
    const reading = { txn, context, deadline, retry, snapshot, expiredByMs, unchanged: null };
    let error: ApiError | undefined;
    try {
      for (let hasTime = true; hasTime; ) {
        const result = await this.#runRound(reading);
        if (Array.isArray(result)) return this.#conclude(reading, result);
        if (result.error.code === 'value_too_large') return { kind: 'failed', error: result.error };
        if (maps.restoreError !== null) return { kind: 'failed', error: maps.restoreError };
        // Keep the earlier error if the deadline cut this round short, because its shards then only seem unavailable.
        if (error === undefined || !deadline.isExpired()) error = result.error;
        hasTime = await (result.retry === undefined
          ? snapshot.awaitShards()
          : snapshot.prepareRetry(result.retry.conflicts, namesOf(keysOf(txn)), result.retry.shards));
      }
    } finally {
      snapshot.release();
    }
    return { kind: 'failed', error: { epoch: maps.epoch, ...error! } };
  }

  /** Reads all shards, and returns their parts if those were true at one instant. */
  async #runRound(reading: Reading): Promise<Read[] | Setback> {
    const { options } = this.#snapshots;
    const { txn, context, snapshot } = reading;
    if (options.maps.map === null) return { error: unavailableError(options, [], context.timeoutMs)! };
    const parts = split(txn, 0, (slot) => options.maps.ownerOf(slot));
    const shards = parts.map(({ shard }) => shard);
    const isAlone = parts.length === 1;
    const mayLag = !isAlone && snapshot.isFirstRound;
    const responses = await Promise.all(
      parts.map(({ shard, part }) =>
        readShard(options, reading, readMethod, { shard, part: encodePart(part), isAlone, mayLag }),
      ),
    );
    const reads: Read[] = [];
    for (const [i, response] of responses.entries()) {
      if (response?.kind === 'read') reads.push({ ...parts[i]!, ...response });
      else if (response?.kind === 'not_serving' && !response.isImporting)
        options.maps.dropHint(response.slot, shards[i]!);
    }
    const error = this.#obstacle(shards, responses, context);
    if (error !== null) return { error };
    const locked = shards.find((_, i) => responses[i]?.kind === 'locked');
    if (locked !== undefined)
      return { error: lockedError(locked, context.timeoutMs), retry: { conflicts: ['locked'], shards } };
    // The shard is about to delete the key. Reporting it as missing could contradict a node with a slower clock.
    const overdue = reads.find((read) => expiresBy(read, reading.expiredByMs));
    if (overdue !== undefined) return { error: overdueError(overdue.shard, '') };
    if (isAlone) return reads;

    // If the last confirmation found only expired keys, confirm from that round's indexes and ignore expiry. With no
    // write since then, no expiry can appear out of order with a write.
    const { unchanged } = reading;
    reading.unchanged = null;
    const verdicts = await snapshot.confirm(
      (unchanged ?? reads).map(({ shard, node, index, part }) => {
        const keys = keysOf(part);
        return { shard, node, index, selection: namesOf(keys), slots: slotsOf(keys.map(({ slot }) => slot)) };
      }),
    );
    const silent = (unchanged ?? reads).flatMap(({ shard }, i) => (verdicts[i] === null ? shard : []));
    if (silent.length > 0) return { error: unavailableError(options, silent, context.timeoutMs)! };
    const conflicts = verdicts.flatMap(
      (verdict, i) =>
        verdict!.conflict ?? (unchanged === null && expiresBy(reads[i]!, verdict!.clockMs) ? 'expired' : []),
    );
    if (conflicts.every((conflict) => conflict === 'expired')) reading.unchanged = reads;
    return conflicts.length === 0 ? reads : { error: conflictError(context.timeoutMs), retry: { conflicts, shards } };
  }

  /** Returns what keeps a shard from being read, as the error to report if that lasts. */
  #obstacle(shards: GroupId[], responses: (PartResponse | null)[], { timeoutMs }: RequestContext): ApiError | null {
    for (const [i, response] of responses.entries()) {
      if (response?.kind === 'too_large') return { code: 'value_too_large', detail: response.detail };
      if (response?.kind === 'stuck') return lockedError(shards[i]!, timeoutMs);
      if (response?.kind !== 'not_serving') continue;
      const { slot } = response;
      const detail = `slot ${slot} was still migrating after ${timeoutMs} ms`;
      return { code: 'slot_moving', detail, shard: shardName(shards[i]!), slot };
    }
    const silent = shards.filter((_, i) => responses[i] === null);
    return unavailableError(this.#snapshots.options, silent, timeoutMs);
  }

  #conclude({ txn, context, snapshot }: Reading, reads: readonly Read[]): TxnOutcome {
    snapshot.count('txn');
    for (const { position } of reads) context.session?.observe(position);
    const result = conclude(txn, reads, []);
    if (result.kind !== 'committed') return { kind: 'failed', error: { code: result.code, detail: result.detail } };
    const { clusterClock } = this.#snapshots.options;
    const clocksMs = new Map(reads.map(({ shard, clockMs }) => [shardName(shard), clockMs]));
    const results = result.results.map((step) => {
      if (step.kind !== 'found' || step.expiresInMs === null) return step;
      const expiresMs = clocksMs.get(step.shard)! + step.expiresInMs;
      // A shard's clock advances only with its log, so an idle shard would overstate the time left.
      const expiresInMs = Math.max(1, Math.min(step.expiresInMs, expiresMs - clusterClock.nowMs()));
      return { ...step, expiresInMs, expiresAtMs: expiresMs + clusterClock.unixOffsetMs };
    });
    return txnOutcome({ ...result, results });
  }

  async #readLocalPart(request: RequestOf<typeof readMethod>): Promise<PartResponse | null> {
    const { clock, host, leaders } = this.#snapshots.options;
    const replica = leaders.localReplica(request.shard);
    if (replica === undefined) return null;
    if (!(request.mayLag && isFresh(replica)) && !(await readBarrier(replica, clock, request.timeoutMs))) return null;
    const part = decodePart(request.part);
    const keys = keysOf(part);
    return readState(host, replica, async (machine) => {
      const { txns } = machine;
      const holders = new Set(keys.flatMap(({ name }) => txns.locks.get(name) ?? []));
      if (holders.size > 0) {
        const unlocked = await Promise.all([...holders].map((holder) => awaitUnlock(clock, txns, holder)));
        const remaining = [...holders].filter((_, i) => !unlocked[i]);
        if (remaining.length > 0)
          return { kind: remaining.some((holder) => this.#snapshots.isStuck(holder)) ? 'stuck' : 'locked' };
      }
      return machine.withRecords(part, () => this.#evaluate(replica, machine, part, keys, request.isAlone));
    });
  }

  #evaluate(
    replica: Replica,
    machine: KvStateMachine,
    part: TxnPart,
    keys: readonly LockKey[],
    isAlone: boolean,
  ): PartResponse | null {
    if (replica.stopped || replica.failure !== null || replica.machine !== machine) return null;
    const slot = keys.find((key) => !machine.serves(key.slot))?.slot;
    if (slot !== undefined)
      return { kind: 'not_serving', slot, isImporting: machine.stateOf(slot) === SlotState.Importing };
    // A lock taken since the read barrier does not block a single key: like a GET, the read is ordered before that
    // transaction. With several keys that is unsafe, because another key may already show a write that followed it.
    const isGet = isAlone && keys.length === 1;
    if (!isGet && keys.some(({ name }) => machine.txns.locks.has(name))) return { kind: 'locked' };
    this.#recordReads(keys);
    const index = isAlone ? 0 : this.#snapshots.mark(replica, 0);
    const position = positionOf(replica, this.#snapshots.options.maps);
    const read = machine.readPart(part, keys);
    return read.kind === 'read' ? { ...read, index, position } : { kind: 'too_large', detail: read.detail };
  }
}
