/**
 * Runs transactions that write nothing as snapshot reads, on any replicas and without a log entry or a lock. Their
 * idempotency key is ignored: a repeat reads again. See docs/design/snapshot-reads.md.
 */

import * as z from 'zod';
import { type GroupId, type Replica, readBarrier } from '../../../raft/index.js';
import { SlotState, shardName, slotOfKey, slotsOf } from '../../../shardctrl/index.js';
import type { ApiError, KvOutcome, ReadKeysRequest, RequestContext, TxnOutcome, TxnRequest } from '../../api/index.js';
import { MAX_NARROW_TXN_KEYS, MAX_TXN_KEYS, MAX_TXN_RESULT_BYTES } from '../../api/limits/cluster-limits.js';
import { awaitUnlock } from '../../cluster/replica/locked-reads.js';
import { positionOf } from '../../cluster/replica/session-position.js';
import { readState } from '../../cluster/replica/state-access.js';
import { Deadline } from '../../cluster/rpc/deadline.js';
import { Retry, type RetryPolicy } from '../../cluster/rpc/retry.js';
import { defineMethod, Method, type RequestOf } from '../../cluster/rpc/typed-rpc.js';
import {
  conclude,
  decodePart,
  encodePart,
  type KvStateMachine,
  keysOf,
  type LockKey,
  lockKey,
  type ReadPart,
  type ShardPart,
  type StepResult,
  split,
  type TxnPart,
} from '../../storage/store/index.js';
import { lockedError, overdueError } from '../routing/operation.js';
import { bytes } from '../routing/page-reader.js';
import { conflictError, readShard, unavailableError } from '../snapshot/replica-reads.js';
import type { Conflict } from '../snapshot/snapshot-methods.js';
import { SnapshotRead } from '../snapshot/snapshot-read.js';
import { isFresh, type SnapshotService } from '../snapshot/snapshot-service.js';

/** The timeout doubles after every second timeout, by which time more than one replica has been tried. */
const RETRY: RetryPolicy = {
  delayMs: 20,
  maxDelayMs: 100,
  attemptMs: (timeouts) => 1_000 * 2 ** Math.floor(timeouts / 2),
};

/** The size at which a divided slice aims. On a slow link, responses of the maximum size would run into that timeout. */
const DIVIDED_SLICE_BYTES = MAX_TXN_RESULT_BYTES / 4;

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
  z.object({
    shard: z.number(),
    part: bytes,
    /** Set if the part is one get per key. */
    knownRevisions: z.array(z.number()).optional(),
    isAlone: z.boolean(),
    mayLag: z.boolean(),
    timeoutMs: z.number(),
  }),
  responseSchema.nullable(),
);

/** The keys of one call to a shard. */
interface Slice {
  readonly shard: GroupId;
  readonly names: string[];
  readonly slots: readonly number[];
  encode(): Pick<RequestOf<typeof readMethod>, 'part' | 'knownRevisions'>;
  /**
   * Takes the results, which replace any earlier ones. If they are too large, returns smaller slices to read instead,
   * or the error's detail.
   */
  accept(read: ReadPart): Slice[] | string | undefined;
}

/** The latest evaluation of a transaction on each shard, by the shard's name. */
type Parts = Map<string, ShardPart & ReadPart>;

const allHold = (parts: Parts): boolean => [...parts.values()].every(({ vote }) => vote.holds);

/** Where and when a slice was read. */
type Read = Omit<Extract<PartResponse, { kind: 'read' }>, 'vote'> & { readonly slice: Slice; readonly node: string };
type SliceResponse = Read | Exclude<PartResponse, { kind: 'read' }> | null;

/** Why a round has no result: it is repeated at once after conflicts, and otherwise after a delay. */
interface Setback {
  /** What to report if there is no time for another round. */
  readonly error: ApiError;
  readonly isFinal?: boolean;
  readonly retry?: { readonly conflicts: Conflict[]; readonly shards: GroupId[] };
}

interface Reading {
  /** Divides the keys by their current shards. */
  readonly plan: () => Slice[];
  slices: Slice[];
  /** The reads that the next round only has to confirm. */
  readonly kept: Map<Slice, Read>;
  readonly context: RequestContext;
  readonly deadline: Deadline;
  readonly retry: Retry;
  readonly snapshot: SnapshotRead;
  /** The cluster time at arrival, or 0 if it is not synced. The result must have no key that had expired by then. */
  readonly expiredByMs: number;
  /** The reads of an earlier round whose confirmation found nothing but expired keys. */
  unchanged: readonly Read[] | null;
}

const expiresBy = ({ expiresMs }: Read, timeMs: number): boolean => expiresMs !== 0 && expiresMs <= timeMs;

export class ReadOnlyTransactions {
  readonly #snapshots: SnapshotService;
  readonly #maxBytes: number;
  readonly #recordReads: (keys: readonly LockKey[]) => void;

  /**
   * @param maxBytes the limit on the values that a transaction returns
   * @param recordReads counts keys as load
   */
  constructor(snapshots: SnapshotService, maxBytes: number, recordReads: (keys: readonly LockKey[]) => void) {
    this.#snapshots = snapshots;
    this.#maxBytes = maxBytes;
    this.#recordReads = recordReads;
    snapshots.options.rpc.serve(readMethod, (request) => this.#readLocalPart(request));
  }

  async run(request: TxnRequest, context: RequestContext): Promise<TxnOutcome> {
    const deadline = new Deadline(this.#snapshots.options.clock, context.timeoutMs, context.isCancelled);
    const txn = { ...request, idempotency: null, startedMs: 0 };
    const parts: Parts = new Map();
    const error = await this.#read(context, () => this.#planParts(txn, parts), deadline);
    if (error !== null) return { kind: 'failed', error };
    const result = conclude(txn, [...parts.values()], []);
    // Without writes, the only possible failure is that the values exceed `MAX_TXN_RESULT_BYTES`.
    if (result.kind !== 'committed') return this.#runLarge(txn, allHold(parts), context, deadline);
    const results = result.results.map((step) => this.#outcomeOf(step, step.shard, parts.get(step.shard)!.clockMs));
    return { kind: 'transacted', succeeded: result.succeeded, results };
  }

  /**
   * Reads the keys of one branch in slices, and evaluates the comparisons at the same instant. Starts over with the
   * other branch if their result is no longer `succeeded`.
   */
  async #runLarge(txn: TxnPart, succeeded: boolean, context: RequestContext, deadline: Deadline): Promise<TxnOutcome> {
    const branch = succeeded ? 'success' : 'failure';
    const names = txn[branch].map(({ key }) => lockKey(key).name);
    const outcomes = new Map<string, KvOutcome>();
    const sizeOf = (outcome?: KvOutcome): number => (outcome?.kind === 'found' ? outcome.value.length : 0);
    // A branch can get one key many times, and the response then has as many copies of the value.
    const gets = new Map<string, number>();
    for (const name of names) gets.set(name, (gets.get(name) ?? 0) + 1);
    let totalBytes = 0;
    const keys: ReadKeysRequest = {
      names: [...gets.keys()],
      knownRevision: () => 0,
      onRead(name, outcome) {
        totalBytes += gets.get(name)! * (sizeOf(outcome) - sizeOf(outcomes.get(name)));
        outcomes.set(name, outcome);
        return totalBytes <= keys.maxBytes;
      },
      maxBytes: this.#maxBytes,
      tooLarge: `${branch}: the values read exceed ${this.#maxBytes} bytes (limits.read_bytes)`,
    };
    const parts: Parts = new Map();
    const plan = () => [...this.#planParts({ ...txn, success: [], failure: [] }, parts), ...this.#planKeys(keys)];
    const error = (await txn.beforeLargeRead?.()) ?? (await this.#read(context, plan, deadline));
    if (error !== null) return { kind: 'failed', error };
    if (allHold(parts) === succeeded)
      return { kind: 'transacted', succeeded, results: names.map((name) => outcomes.get(name)!) };
    if (deadline.isExpired()) return { kind: 'failed', error: conflictError(context.timeoutMs) };
    return this.#runLarge(txn, !succeeded, context, deadline);
  }

  /** See `KvService.readKeys`. */
  readKeys(request: ReadKeysRequest, context: RequestContext): Promise<ApiError | null> {
    const deadline = new Deadline(this.#snapshots.options.clock, context.timeoutMs, context.isCancelled);
    return this.#read(context, () => this.#planKeys(request), deadline);
  }

  /** Returns one slice for each shard of the transaction. The slices store their results in `parts`. */
  #planParts(txn: TxnPart, parts: Parts): Slice[] {
    parts.clear();
    return split(txn, 0, (key) => this.#snapshots.options.maps.ownerOf(slotOfKey(key))).map(({ shard, part }) => {
      const keys = keysOf(part);
      return {
        shard,
        names: keys.map(({ name }) => name),
        slots: keys.map(({ slot }) => slot),
        encode: () => ({ part: encodePart(part) }),
        accept: (read) => void parts.set(shardName(shard), { ...read, shard, part }),
      };
    });
  }

  /** Divides the keys into slices of one shard and at most `maxKeys` keys. */
  #planKeys(
    request: ReadKeysRequest,
    maxKeys = MAX_TXN_KEYS,
    ownerOf = (slot: number) => this.#snapshots.options.maps.ownerOf(slot),
  ): Slice[] {
    const slices: Slice[] = [];
    const open = new Map<GroupId, { names: string[]; slots: number[] }>();
    for (const name of request.names) {
      const slot = slotOfKey(Buffer.from(name, 'latin1'));
      const shard = ownerOf(slot);
      const keys = open.get(shard) ?? { names: [], slots: [] };
      if (keys.slots.push(slot) === 1) slices.push(this.#sliceOf(request, { shard, ...keys }));
      if (keys.names.push(name) < maxKeys) open.set(shard, keys);
      else open.delete(shard);
    }
    return slices;
  }

  #sliceOf(request: ReadKeysRequest, keys: Omit<Slice, 'encode' | 'accept'>): Slice {
    const { knownRevision, onRead, maxBytes, tooLarge } = request;
    const { names } = keys;
    const shard = shardName(keys.shard);
    return {
      ...keys,
      encode() {
        const success = names.map((name) => ({ kind: 'get', key: Buffer.from(name, 'latin1') }) as const);
        const limitsStoredBytes = names.length > MAX_NARROW_TXN_KEYS;
        const part = { compare: [], success, failure: [], idempotency: null, startedMs: 0, limitsStoredBytes };
        return { part: encodePart(part), knownRevisions: names.map(knownRevision) };
      },
      accept: ({ vote: { success }, clockMs }) => {
        if (success?.every((step, i) => onRead(names[i]!, this.#outcomeOf(step, shard, clockMs)))) return undefined;
        if (success !== null || names.length === 1 || maxBytes <= MAX_TXN_RESULT_BYTES) return tooLarge;
        // The values exceed one response. If they have similar sizes and are within the limit, one division is enough.
        const maxKeys = Math.ceil((names.length * DIVIDED_SLICE_BYTES) / maxBytes);
        return this.#planKeys({ ...request, names }, maxKeys, () => keys.shard);
      },
    };
  }

  /** @param clockMs the shard's clock when it was read */
  #outcomeOf(step: StepResult, shard: string, clockMs: number): KvOutcome {
    if (step.kind !== 'found') return { kind: 'missing', shard };
    const { kind, contentType, revision, version, lease, omittedBytes } = step;
    const value = Buffer.from(step.base64, 'base64');
    const found = { kind, shard, value, contentType, revision, version, lease, omittedBytes, expiresInMs: null };
    if (step.expiresInMs === null) return found;
    const { clusterClock } = this.#snapshots.options;
    const expiresMs = clockMs + step.expiresInMs;
    // A shard's clock advances only with its log, so an idle shard would overstate the time left.
    const expiresInMs = Math.max(1, Math.min(step.expiresInMs, expiresMs - clusterClock.nowMs()));
    return { ...found, expiresInMs, expiresAtMs: expiresMs + clusterClock.unixOffsetMs };
  }

  /** Resolves to null once the results that the slices have accepted were true at one instant. */
  async #read(context: RequestContext, plan: Reading['plan'], deadline: Deadline): Promise<ApiError | null> {
    const { options } = this.#snapshots;
    const { clusterClock, maps } = options;
    const retry = new Retry(options, deadline, RETRY, context.span);
    const snapshot = new SnapshotRead(this.#snapshots, deadline, retry);
    const expiredByMs = clusterClock.isSynced ? clusterClock.nowMs() : 0;
    const progress = { slices: [], kept: new Map(), unchanged: null };
    const reading: Reading = { plan, context, deadline, retry, snapshot, expiredByMs, ...progress };
    let error: ApiError | undefined;
    try {
      for (let hasTime = true; hasTime; ) {
        const result = await this.#runRound(reading);
        if (Array.isArray(result)) {
          snapshot.count('txn');
          for (const { position } of result) context.session?.observe(position);
          return null;
        }
        if (result.isFinal || result.error.code === 'value_too_large') return result.error;
        if (maps.restoreError !== null) return maps.restoreError;
        // Keep the earlier error if the deadline cut this round short, because its shards then only seem unavailable.
        if (error === undefined || !deadline.isExpired()) error = result.error;
        const names = reading.slices.flatMap((slice) => slice.names);
        hasTime = await (result.retry === undefined
          ? snapshot.awaitShards()
          : snapshot.prepareRetry(result.retry.conflicts, { names }, result.retry.shards));
      }
    } finally {
      snapshot.release();
    }
    return { epoch: maps.epoch, ...error! };
  }

  /** Reads all shards, and returns their parts if those were true at one instant. */
  async #runRound(reading: Reading): Promise<Read[] | Setback> {
    const { options } = this.#snapshots;
    const { context, snapshot, kept } = reading;
    if (options.maps.map === null) return { error: unavailableError(options, [], context.timeoutMs)! };
    if (kept.size === 0) reading.slices = reading.plan();
    if (!options.outages.isEmpty) {
      const owners = reading.slices.map(({ shard }) => shard);
      const locks = reading.slices.flatMap(({ names }) => options.outages.locks.on(names));
      const error = await options.outages.check(owners, locks, context.timeoutMs);
      if (error !== null) return { error, isFinal: true };
    }
    const shards = [...new Set(reading.slices.map(({ shard }) => shard))];
    const responses = await Promise.all(shards.map((shard) => this.#readSlices(reading, shard)));
    const isAlone = reading.slices.length === 1;
    const reads = reading.slices.flatMap((slice) => kept.get(slice) ?? []);
    // Old reads are less likely to be confirmed, so they are kept only if reading all slices again would take long.
    if (reading.slices.length === shards.length) kept.clear();
    const hasMoved = ({ shard, slots }: Slice): boolean => slots.some((slot) => options.maps.ownerOf(slot) !== shard);
    // If slots have moved, the next round divides the keys again. A shard that has retired does not respond.
    if (responses.includes(null) && reading.slices.some(hasMoved)) kept.clear();
    for (const [i, response] of responses.entries()) {
      if (response?.kind === 'not_serving') kept.clear();
      if (response?.kind === 'not_serving' && !response.isImporting) options.maps.dropHint(response.slot, shards[i]!);
    }
    const error = this.#obstacle(shards, responses, context);
    if (error !== null) return { error };
    const locked = shards.find((_, i) => responses[i]?.kind === 'locked');
    if (locked !== undefined)
      return { error: lockedError(locked, context.timeoutMs), retry: { conflicts: ['locked'], shards } };
    // The shard is about to delete the key. Reporting it as missing could contradict a node with a slower clock.
    const overdue = reads.filter((read) => expiresBy(read, reading.expiredByMs));
    for (const { slice } of overdue) kept.delete(slice);
    if (overdue.length > 0) return { error: overdueError(overdue[0]!.slice.shard, '') };
    if (isAlone) return reads;

    // If the last confirmation found only expired keys, confirm from that round's indexes and ignore expiry. With no
    // write since then, no expiry can appear out of order with a write.
    const { unchanged } = reading;
    reading.unchanged = null;
    const verdicts = await snapshot.confirm(
      (unchanged ?? reads).map(({ slice: { shard, names, slots }, node, index }) => {
        return { shard, node, index, selection: { names }, slots: slotsOf(slots) };
      }),
    );
    const silent = new Set<GroupId>();
    const conflicts: Conflict[] = [];
    for (const [i, read] of (unchanged ?? reads).entries()) {
      const verdict = verdicts[i];
      if (!verdict) silent.add(read.slice.shard);
      else if (verdict.conflict !== null) conflicts.push(verdict.conflict);
      else if (unchanged === null && expiresBy(read, verdict.clockMs)) conflicts.push('expired');
      else continue;
      kept.delete(read.slice);
    }
    if (silent.size > 0) return { error: unavailableError(options, [...silent], context.timeoutMs)! };
    if (conflicts.every((conflict) => conflict === 'expired')) reading.unchanged = reads;
    return conflicts.length === 0 ? reads : { error: conflictError(context.timeoutMs), retry: { conflicts, shards } };
  }

  /** Reads a shard's slices in turn into `reading.kept`. Stops at a response that is not a read, and returns the last. */
  async #readSlices(reading: Reading, shard: GroupId): Promise<SliceResponse> {
    const { options } = this.#snapshots;
    const { slices, kept, snapshot, deadline } = reading;
    const isAlone = slices.length === 1;
    const mayLag = !isAlone && snapshot.isFirstRound;
    const own = slices.filter((slice) => slice.shard === shard);
    for (const [i, slice] of own.filter((each) => !kept.has(each)).entries()) {
      // A local read of cached rows does not return to the event loop.
      if (i > 0) await new Promise<void>((next) => options.clock.soon(next));
      if (i > 0 && deadline.isExpired()) return null;
      const response = await readShard(options, reading, readMethod, { shard, ...slice.encode(), isAlone, mayLag });
      if (response?.kind !== 'read') return response;
      const rejection = slice.accept(response);
      if (typeof rejection === 'string') return { kind: 'too_large', detail: rejection };
      if (rejection !== undefined) {
        slices.splice(slices.indexOf(slice), 1, ...rejection);
        await new Promise<void>((next) => options.clock.soon(next));
        return deadline.isExpired() ? null : this.#readSlices(reading, shard);
      }
      const { vote: _, ...read } = response;
      kept.set(slice, { ...read, slice });
    }
    return kept.get(own.at(-1)!)!;
  }

  /** Returns what keeps a shard from being read, as the error to report if that lasts. */
  #obstacle(shards: GroupId[], responses: SliceResponse[], { timeoutMs }: RequestContext): ApiError | null {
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

  async #readLocalPart(request: RequestOf<typeof readMethod>): Promise<PartResponse | null> {
    const { clock, host, leaders } = this.#snapshots.options;
    const replica = leaders.localReplica(request.shard);
    if (replica === undefined) return null;
    if (!(request.mayLag && isFresh(replica)) && !(await readBarrier(replica, clock, request.timeoutMs))) return null;
    const part = decodePart(request.part);
    const keys = request.knownRevisions ? part.success.map(({ key }) => lockKey(key)) : keysOf(part);
    return readState(host, replica, async (machine) => {
      const { txns } = machine;
      const holders = new Set(keys.flatMap(({ name }) => txns.locks.get(name) ?? []));
      if (holders.size > 0) {
        const unlocked = await Promise.all([...holders].map((holder) => awaitUnlock(clock, replica, holder)));
        if (replica.halted) return null;
        const remaining = [...holders].filter((_, i) => !unlocked[i]);
        if (remaining.length > 0)
          return { kind: remaining.some((holder) => this.#snapshots.isStuck(holder)) ? 'stuck' : 'locked' };
      }
      return machine.withRecords(part, () => this.#evaluate(replica, machine, part, keys, request));
    });
  }

  #evaluate(
    replica: Replica,
    machine: KvStateMachine,
    part: TxnPart,
    keys: readonly LockKey[],
    { isAlone, knownRevisions }: RequestOf<typeof readMethod>,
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
    const read = machine.readPart(part, keys, knownRevisions);
    return read.kind === 'read' ? { ...read, index, position } : { kind: 'too_large', detail: read.detail };
  }
}
