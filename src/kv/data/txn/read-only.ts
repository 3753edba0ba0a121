/**
 * Runs transactions that write nothing, on any replicas and without a log entry or a lock. Shards keep no old versions
 * of a key, so a read of several shards works in *rounds*:
 *
 * 1. Read the keys in *slices*, each of which is one call to one shard (see part-reader.ts).
 * 2. Once all slices have been read, *confirm* with each replica that its keys have not changed since.
 *
 * If all replicas confirm, the results were true at the instant between the two steps. Otherwise another round follows.
 * An idempotency key is ignored, because a repeat can simply read again. See docs/design/snapshot-reads.md.
 */

import type { GroupId } from '../../../raft/index.ts';
import { NO_SLOTS, type SlotRanges, shardName, slotOfKey, slotsOf, unionSlots } from '../../../shardctrl/index.ts';
import type { ApiError, KvOutcome, ReadKeysRequest, RequestContext, TxnOutcome, TxnRequest } from '../../api/index.ts';
import { MAX_NARROW_TXN_KEYS, MAX_TXN_KEYS, MAX_TXN_RESULT_BYTES } from '../../api/limits/cluster-limits.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { Retry, type RetryPolicy } from '../../cluster/rpc/retry.ts';
import {
  allHold,
  conclude,
  encodePart,
  keysOf,
  lockKeyOf,
  miscountedSlot,
  type NameRange,
  nameRange,
  type ReadPart,
  type ShardPart,
  type StepResult,
  split,
  type TxnPart,
} from '../../storage/store/index.ts';
import { lockedError, overdueError } from '../routing/operation.ts';
import { conflictError, readShard, unavailableError } from '../snapshot-reads/replica-reads.ts';
import type { Conflict, Selection } from '../snapshot-reads/snapshot-methods.ts';
import { SnapshotRead } from '../snapshot-reads/snapshot-read.ts';
import type { SnapshotService } from '../snapshot-reads/snapshot-service.ts';
import { type PartRequest, type PartResponse, readPartMethod } from './part-reader.ts';

/**
 * A call that times out may have met a slow replica, so the next call tries another replica with the same timeout. If
 * that call times out too, the read itself is probably slow, and the timeout doubles.
 */
const RETRY: RetryPolicy = {
  delayMs: 20,
  maxDelayMs: 100,
  leavesFrozenPeer: true,
  attemptMs: (timeouts) => 1_000 * 2 ** Math.floor(timeouts / 2),
};

/**
 * A slice whose values exceed one response is divided into slices of about this size. On a slow link, responses of the
 * maximum size would exceed the timeout in `RETRY`.
 */
const DIVIDED_SLICE_BYTES = MAX_TXN_RESULT_BYTES / 4;

/** The keys of one call to a shard. */
interface Slice {
  readonly shard: GroupId;
  /** The keys as Latin-1 strings. */
  readonly names: string[];
  readonly slots: readonly number[];
  readonly ranges?: NameRange[] | undefined;
  encode(): Pick<PartRequest, 'part' | 'knownRevisions'>;
  /**
   * Stores the slice's results, replacing those of an earlier round, and returns undefined. If the values are too
   * large, it returns smaller slices to read instead, or the error's detail if dividing cannot help.
   */
  accept(read: ReadPart): Slice[] | string | undefined;
}

/** By the name of each shard: the transaction's comparisons and gets on that shard, with their latest results. */
type Parts = Map<string, ShardPart & ReadPart>;

/** Where and when a slice was read, which its confirmation needs. The values have gone to `Slice.accept`. */
type Read = Omit<Extract<PartResponse, { kind: 'read' }>, 'vote'> & {
  readonly slice: Slice;
  readonly node: string;
  /** The slots whose keys in the slice's ranges were read. */
  readonly tallied: SlotRanges;
};
type SliceResponse = Read | Exclude<PartResponse, { kind: 'read' }> | null;

/** Why a round has no result. */
interface Setback {
  /** What to report if there is no time for another round. */
  readonly error: ApiError;
  /** True if another round would be futile, because a shard that the read needs is lost. */
  readonly isFinal?: boolean;
  /**
   * Set if the round has met writes or locks. The next round then starts without a backoff, but `prepareRetry` may
   * first block writes to the keys. If not set, the next round starts after a delay.
   */
  readonly retry?: { readonly conflicts: Conflict[]; readonly shards: GroupId[] };
}

/** What a read covers. */
interface Plan {
  /** Divides the keys by their current shards. */
  divide(): Slice[];
  /** See `miscountedSlot`. Call it once all slices have been read. Only a read with ranges needs it. */
  miscounted?(): number | null;
}

/** The state of one read across its rounds. */
interface Reading {
  readonly plan: Plan;
  slices: Slice[];
  /**
   * The slices that have been read and are not known to have changed. A round only confirms these, and reads the
   * others.
   */
  readonly kept: Map<Slice, Read>;
  readonly context: RequestContext;
  readonly deadline: Deadline;
  readonly retry: Retry;
  readonly snapshot: SnapshotRead;
  /**
   * The cluster time at which the request arrived, or 0 if this node's clock is not synchronized. The result must not
   * contain a key that had expired by then.
   */
  readonly expiredByMs: number;
  /** The reads of the previous round, if their confirmation found no write or lock, but only keys that have expired. */
  unchanged?: readonly Read[] | undefined;
}

function selectionOf(slices: readonly Slice[]): Selection {
  const names = slices.flatMap((slice) => slice.names);
  const ranges = slices.flatMap((slice) => slice.ranges ?? []);
  return ranges.length === 0 ? { names } : { names, ranges };
}

function confirmationOf({ slice, node, index, tallied }: Read) {
  const slots = unionSlots(slotsOf(slice.slots), tallied);
  return { shard: slice.shard, node, index, selection: selectionOf([slice]), slots };
}

const planOf = (txn: TxnPart, parts: Parts, divide: Plan['divide']): Plan => ({
  divide,
  miscounted: () => miscountedSlot(txn, [...parts.values()]),
});

const expiresBy = ({ expiresMs }: Read, timeMs: number): boolean => expiresMs !== 0 && expiresMs <= timeMs;

const movingError = (shard: GroupId, slot: number, timeoutMs: number): ApiError => ({
  code: 'slot_moving',
  detail: `slot ${slot} was still migrating after ${timeoutMs} ms`,
  shard: shardName(shard),
  slot,
});

export class ReadOnlyTransactions {
  readonly #snapshots: SnapshotService;
  readonly #maxBytes: number;

  /** @param maxBytes the limit on the values that a transaction returns */
  constructor(snapshots: SnapshotService, maxBytes: number) {
    this.#snapshots = snapshots;
    this.#maxBytes = maxBytes;
  }

  /**
   * Runs a read-only transaction. It reads the comparisons and both branches together, with one call to each shard. If
   * the values are too large for that, it falls back to `#runLarge`.
   */
  async run(request: TxnRequest, context: RequestContext): Promise<TxnOutcome> {
    const deadline = new Deadline(this.#snapshots.options.clock, context.timeoutMs, context.isCancelled);
    const txn = { ...request, idempotency: null, startedMs: 0 };
    const parts: Parts = new Map();
    const plan = planOf(txn, parts, () => this.#planParts(txn, parts));
    const error = await this.#read(context, deadline, plan);
    if (error !== null) return { kind: 'failed', error };
    const result = conclude(txn, [...parts.values()], []);
    // Without writes, the only possible failure is that the values exceed `MAX_TXN_RESULT_BYTES`.
    if (result.kind !== 'committed') return this.#runLarge(txn, allHold(txn, [...parts.values()]), context, deadline);
    const results = result.results.map((step) => this.#outcomeOf(step, step.shard, parts.get(step.shard)!.clockMs));
    return { kind: 'transacted', succeeded: result.succeeded, results };
  }

  /**
   * Runs a transaction whose values exceed one response. It reads only the branch that the first attempt has selected,
   * in as many slices as necessary, and evaluates the comparisons again at the same instant. If the comparisons now
   * select the other branch, it starts over with that branch.
   * @param succeeded whether the comparisons held in the previous attempt
   */
  async #runLarge(txn: TxnPart, succeeded: boolean, context: RequestContext, deadline: Deadline): Promise<TxnOutcome> {
    const branch = succeeded ? 'success' : 'failure';
    const names = txn[branch].map((op) => lockKeyOf(op).name);
    const outcomes = new Map<string, KvOutcome>();
    const sizeOf = (outcome?: KvOutcome): number => (outcome?.kind === 'found' ? outcome.value.length : 0);
    // A branch can get one key many times, and the response then has as many copies of the value.
    const gets = Map.groupBy(names, (name) => name);
    let totalBytes = 0;
    const keys: ReadKeysRequest = {
      names: [...gets.keys()],
      knownRevision: () => 0,
      onRead(name, outcome) {
        totalBytes += gets.get(name)!.length * (sizeOf(outcome) - sizeOf(outcomes.get(name)));
        outcomes.set(name, outcome);
        return totalBytes <= keys.maxBytes;
      },
      maxBytes: this.#maxBytes,
      tooLarge: `${branch}: the values read exceed ${this.#maxBytes} bytes (limits.read_bytes)`,
    };
    const parts: Parts = new Map();
    const divide = () => [...this.#planParts({ ...txn, success: [], failure: [] }, parts), ...this.#planKeys(keys)];
    const error = (await txn.beforeLargeRead?.()) ?? (await this.#read(context, deadline, planOf(txn, parts, divide)));
    if (error !== null) return { kind: 'failed', error };
    if (allHold(txn, [...parts.values()]) === succeeded)
      return { kind: 'transacted', succeeded, results: names.map((name) => outcomes.get(name)!) };
    if (deadline.isExpired()) return { kind: 'failed', error: conflictError(context.timeoutMs) };
    return this.#runLarge(txn, !succeeded, context, deadline);
  }

  /** See `KvService.readKeys`. */
  readKeys(request: ReadKeysRequest, context: RequestContext): Promise<ApiError | null> {
    const deadline = new Deadline(this.#snapshots.options.clock, context.timeoutMs, context.isCancelled);
    return this.#read(context, deadline, { divide: () => this.#planKeys(request) });
  }

  /** Returns one slice for each shard of the transaction. The slices store their results in `parts`. */
  #planParts(txn: TxnPart, parts: Parts): Slice[] {
    parts.clear();
    const { maps } = this.#snapshots.options;
    const ownersOf = maps.ownersOfRange.bind(maps);
    return split(txn, 0, ({ slot }) => maps.ownerOf(slot), ownersOf).map(({ shard, part }) => {
      const keys = keysOf(part);
      return {
        shard,
        names: keys.map(({ name }) => name),
        slots: keys.map(({ slot }) => slot),
        ranges: part.ranges?.map(nameRange),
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
        // `success` is null, so the values exceed one response. If they have similar sizes and their total is within
        // `maxBytes`, slices of this many keys fit. A slice that is still too large is divided again.
        const maxKeys = Math.ceil((names.length * DIVIDED_SLICE_BYTES) / maxBytes);
        return this.#planKeys({ ...request, names }, maxKeys, () => keys.shard);
      },
    };
  }

  /**
   * Converts the result of one get to the form that the API returns.
   * @param clockMs the shard's clock when it was read
   */
  #outcomeOf(step: StepResult, shard: string, clockMs: number): KvOutcome {
    if (step.kind !== 'found') return { kind: 'missing', shard };
    const { kind, contentType, revision, version, lease, omittedBytes } = step;
    const value = Buffer.from(step.base64, 'base64');
    const found = { kind, shard, value, contentType, revision, version, lease, omittedBytes, expiresInMs: null };
    if (step.expiresInMs === null) return found;
    const { clusterClock } = this.#snapshots.options;
    const expiresMs = clockMs + step.expiresInMs;
    // A shard's clock advances only with its log, so an idle shard overstates the time left. Use this node's clock too.
    const expiresInMs = Math.max(1, Math.min(step.expiresInMs, expiresMs - clusterClock.nowMs()));
    return { ...found, expiresInMs, expiresAtMs: expiresMs + clusterClock.unixOffsetMs };
  }

  /**
   * Runs rounds until the results that the slices have accepted were true at one instant, and then resolves to null.
   * Resolves to an error if that is impossible, or if the time is up.
   */
  async #read(context: RequestContext, deadline: Deadline, plan: Plan): Promise<ApiError | null> {
    const { options } = this.#snapshots;
    const { clusterClock, maps } = options;
    const retry = new Retry(options, deadline, RETRY, context.span);
    const snapshot = new SnapshotRead(this.#snapshots, deadline, retry);
    const expiredByMs = clusterClock.isSynced ? clusterClock.nowMs() : 0;
    const reading: Reading = { plan, slices: [], kept: new Map(), context, deadline, retry, snapshot, expiredByMs };
    let error: ApiError | undefined;
    try {
      for (let hasTime = true; hasTime;) {
        if (maps.levelError !== null) return maps.levelError;
        const result = await this.#runRound(reading);
        if (Array.isArray(result)) {
          snapshot.count('txn');
          for (const { position } of result) context.session?.observe(position);
          return null;
        }
        if (result.isFinal || result.error.code === 'value_too_large') return result.error;
        if (maps.restoreError !== null) return maps.restoreError;
        // If the deadline has cut this round short, its shards only seem unavailable. Report the earlier round's error
        // then.
        if (error === undefined || !deadline.isExpired()) error = result.error;
        hasTime = await (result.retry === undefined
          ? snapshot.awaitShards()
          : snapshot.prepareRetry(result.retry.conflicts, selectionOf(reading.slices), result.retry.shards));
      }
    } finally {
      snapshot.release();
    }
    return { epoch: maps.epoch, ...error! };
  }

  /** Reads the slices that are not in `reading.kept`, and confirms all slices. Returns the reads on success. */
  async #runRound(reading: Reading): Promise<Read[] | Setback> {
    const { options } = this.#snapshots;
    const { context, snapshot, kept } = reading;
    if (options.maps.map === null) return { error: unavailableError(options, [], context.timeoutMs)! };
    if (kept.size === 0) reading.slices = reading.plan.divide();
    if (!options.outages.isEmpty) {
      const owners = reading.slices.map(({ shard }) => shard);
      const locks = reading.slices.flatMap(({ names, ranges = [] }) => [
        ...options.outages.locks.on(names),
        ...options.outages.locks.inRanges(ranges),
      ]);
      const error = await options.outages.check(owners, locks, context.timeoutMs);
      if (error !== null) return { error, isFinal: true };
    }
    const shards = [...new Set(reading.slices.map(({ shard }) => shard))];
    const responses = await Promise.all(shards.map((shard) => this.#readSlices(reading, shard)));
    const isAlone = reading.slices.length === 1;
    const reads = reading.slices.flatMap((slice) => kept.get(slice) ?? []);
    // The older a read is, the less likely it is to be confirmed. So the next round reads everything again, unless that
    // would take long because some shard has several slices.
    if (reading.slices.length === shards.length) kept.clear();
    const hasMoved = ({ shard, slots, ranges }: Slice): boolean =>
      ranges !== undefined || slots.some((slot) => options.maps.ownerOf(slot) !== shard);
    // If slots have moved, the next round must divide the keys again, which it does when no read is kept. The former
    // owner normally responds with `not_serving`, but a shard that a reshard has removed does not respond at all.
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
    const slot = reading.plan.miscounted?.() ?? null;
    if (slot !== null) {
      const owner = options.maps.ownerOf(slot);
      options.maps.dropHint(slot, owner);
      kept.clear();
      return { error: movingError(owner, slot, context.timeoutMs) };
    }
    // A key had expired when the request arrived, but its shard has not deleted it yet. Read the slice again until the
    // key is gone. Reporting it as missing now could contradict a later read through a node with a slower clock.
    const overdue = reads.filter((read) => expiresBy(read, reading.expiredByMs));
    for (const { slice } of overdue) kept.delete(slice);
    if (overdue.length > 0) return { error: overdueError(overdue[0]!.slice.shard, '') };
    // A single slice was read from one state after a read barrier, so it needs no confirmation.
    if (isAlone) return reads;

    // A key that expires during a round fails the confirmation. Otherwise the result could show that key together with
    // a write that was made after its expiry. But if keys expire all the time, no round would succeed. So after a round
    // that found only expired keys, this round ignores expiry, and looks for writes since the earlier round's reads
    // instead. If there are none, no key was written during this round, so the result cannot show such a write.
    const { unchanged } = reading;
    reading.unchanged = undefined;
    const verdicts = await snapshot.confirm((unchanged ?? reads).map(confirmationOf));
    const silent = new Set<GroupId>();
    const conflicts: Conflict[] = [];
    for (const [i, read] of (unchanged ?? reads).entries()) {
      const verdict = verdicts[i];
      if (!verdict) silent.add(read.slice.shard);
      else if (verdict.conflict !== null) conflicts.push(verdict.conflict);
      else if (unchanged === undefined && expiresBy(read, verdict.clockMs)) conflicts.push('expired');
      else continue;
      kept.delete(read.slice);
    }
    if (silent.size > 0) return { error: unavailableError(options, [...silent], context.timeoutMs)! };
    if (conflicts.every((conflict) => conflict === 'expired')) reading.unchanged = reads;
    return conflicts.length === 0 ? reads : { error: conflictError(context.timeoutMs), retry: { conflicts, shards } };
  }

  /**
   * Reads a shard's slices one after another into `reading.kept`. Returns the first response that is not a successful
   * read, or else the read of the last slice. Null means that the shard did not respond in time.
   */
  async #readSlices(reading: Reading, shard: GroupId): Promise<SliceResponse> {
    const { options } = this.#snapshots;
    const { slices, kept, snapshot, deadline } = reading;
    const isAlone = slices.length === 1;
    const mayLag = !isAlone && snapshot.isFirstRound;
    const own = slices.filter((slice) => slice.shard === shard);
    for (const [i, slice] of own.filter((each) => !kept.has(each)).entries()) {
      // A local read of cached rows never returns to the event loop, so many slices in a row would block the node.
      if (i > 0) await new Promise<void>((next) => options.clock.soon(next));
      if (i > 0 && deadline.isExpired()) return null;
      const response = await readShard(options, reading, readPartMethod, { shard, ...slice.encode(), isAlone, mayLag });
      if (response?.kind !== 'read') return response;
      const rejection = slice.accept(response);
      if (typeof rejection === 'string') return { kind: 'too_large', detail: rejection };
      if (rejection !== undefined) {
        slices.splice(slices.indexOf(slice), 1, ...rejection);
        await new Promise<void>((next) => options.clock.soon(next));
        return deadline.isExpired() ? null : this.#readSlices(reading, shard);
      }
      const { vote, ...read } = response;
      kept.set(slice, { ...read, slice, tallied: vote.ranges?.slots ?? NO_SLOTS });
    }
    return kept.get(own.at(-1)!)!;
  }

  /** If a shard could not be read, returns the error to report in case later rounds do no better. */
  #obstacle(shards: GroupId[], responses: SliceResponse[], { timeoutMs }: RequestContext): ApiError | null {
    for (const [i, response] of responses.entries()) {
      if (response?.kind === 'too_large') return { code: 'value_too_large', detail: response.detail };
      if (response?.kind === 'stuck') return lockedError(shards[i]!, timeoutMs);
      if (response?.kind === 'not_serving') return movingError(shards[i]!, response.slot, timeoutMs);
    }
    const silent = shards.filter((_, i) => responses[i] === null);
    return unavailableError(this.#snapshots.options, silent, timeoutMs);
  }
}
