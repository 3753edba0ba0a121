/**
 * Pins a view of each shard of some ranges, such that all views were current at one instant. It is the double collect of
 * an atomic list, with a pin in place of each read. See docs/design/snapshots.md.
 */
import type { GroupId } from '../../../raft/index.ts';
import {
  countSlots,
  intersectSlots,
  NO_SLOTS,
  type SlotRanges,
  subtractSlots,
  unionSlots,
} from '../../../shardctrl/index.ts';
import type { ApiError, KeyRange, RequestContext } from '../../api/index.ts';
import { UNLIMITED } from '../../api/limits/allowance.ts';
import { fail, ok, type Result } from '../../api/result.ts';
import type { Deadline } from '../../cluster/rpc/deadline.ts';
import { Retry } from '../../cluster/rpc/retry.ts';
import { type NameRange, nameRange, slotsOfRange } from '../../storage/store/index.ts';
import { lockedError } from '../routing/operation.ts';
import { conflictError, LIST_RETRY, readShard, unavailableError } from '../snapshot-reads/replica-reads.ts';
import type { Conflict } from '../snapshot-reads/snapshot-methods.ts';
import { SnapshotRead } from '../snapshot-reads/snapshot-read.ts';
import type { SnapshotOptions, SnapshotService } from '../snapshot-reads/snapshot-service.ts';
import type { TimeBudget } from './time-budget.ts';
import { type PinnedSnapshot, type SnapshotPart, viewMethods } from './view-methods.ts';

const LEASE_CALL_MS = 2_000;

/** Renews or releases views. Best effort: renewals repeat, and a view that is not renewed expires. */
export function leaseViews({ rpc }: SnapshotOptions, parts: readonly SnapshotPart[], isKept: boolean): void {
  for (const [node, own] of Map.groupBy(parts, ({ node }) => node)) {
    const ids = own.map(({ view }) => view.id);
    void rpc.request(node, viewMethods.lease, { kind: 'lease', ids, isKept }, LEASE_CALL_MS);
  }
}

/** Waits until a budget allows the client more work. Resolves to false, at once, if too little time would be left. */
export async function awaitBudget(budget: TimeBudget, client: string, deadline: Deadline): Promise<boolean> {
  const waitMs = budget.waitMs(client);
  return waitMs === 0 || deadline.wait(waitMs, waitMs / 2);
}

export const TOO_FREQUENT = fail('overloaded', 'this client opens snapshots too often; reuse one, or retry later');

interface Pin extends SnapshotPart {
  readonly index: number;
  readonly nextExpiryMs: number | null;
  readonly isSettled: boolean;
}

/** Why a round has no result. With `conflicts`, it has met writes or locks, and otherwise an unavailable shard. */
interface Setback {
  /** What to report if there is no time for another round. */
  readonly error: ApiError;
  readonly conflicts?: readonly Conflict[];
}

export class SnapshotOpening {
  readonly #options: SnapshotOptions;
  readonly #context: RequestContext;
  readonly #client: string;
  readonly #ranges: NameRange[];
  readonly #slots: SlotRanges;
  readonly #call: { readonly deadline: Deadline; readonly retry: Retry };
  readonly #read: SnapshotRead;

  constructor(snapshots: SnapshotService, ranges: readonly KeyRange[], context: RequestContext, deadline: Deadline) {
    this.#options = snapshots.options;
    this.#context = context;
    this.#client = (context.allowance ?? UNLIMITED).client;
    this.#ranges = ranges.map(nameRange);
    this.#slots = ranges.map(slotsOfRange).reduce(unionSlots, NO_SLOTS);
    this.#call = { deadline, retry: new Retry(snapshots.options, deadline, LIST_RETRY, context.span) };
    this.#read = new SnapshotRead(snapshots, deadline, this.#call.retry);
  }

  /**
   * @param id begins the ids of the views
   * @param barriers is charged with the time for which this delays writes
   */
  async run(id: string, barriers: TimeBudget): Promise<Result<PinnedSnapshot>> {
    const { clock, maps, outages } = this.#options;
    const { deadline } = this.#call;
    const selection = { names: [], ranges: this.#ranges };
    let barrierSinceMs: number | undefined;
    let error: ApiError | undefined;
    try {
      for (let round = 0, hasTime = true; hasTime; round++) {
        const shards = maps.ownersOf(this.#slots).map(({ id }) => id);
        const locks = outages.isEmpty ? [] : outages.locks.inRanges(this.#ranges);
        const outage = maps.levelError ?? (await outages.check(shards, locks, this.#context.timeoutMs));
        if (outage !== null) return { ok: false, error: outage };
        const result = await this.#runRound(`${id}/${round}`, shards);
        if (Array.isArray(result)) return ok(this.#succeed(result));
        if (maps.restoreError !== null) return { ok: false, error: maps.restoreError };
        // If the deadline has cut this round short, its shards only seem unavailable.
        if (error === undefined || !deadline.isExpired()) error = result.error;
        if (result.conflicts !== undefined && this.#read.willSetBarrier && barrierSinceMs === undefined) {
          if (!(await awaitBudget(barriers, this.#client, deadline))) return TOO_FREQUENT;
          barrierSinceMs = clock.monotonicMs();
        }
        hasTime = await (result.conflicts === undefined
          ? this.#read.awaitShards()
          : this.#read.prepareRetry(result.conflicts, selection, shards));
      }
      return { ok: false, error: { epoch: maps.epoch, ...error! } };
    } finally {
      this.#read.release();
      if (barrierSinceMs !== undefined) barriers.chargeSince(this.#client, barrierSinceMs);
    }
  }

  #succeed(pins: readonly Pin[]): PinnedSnapshot {
    this.#read.count('snapshot');
    const parts = pins.map(({ shard, node, slots, view, position }) => ({ shard, node, slots, view, position }));
    return { ranges: this.#ranges, parts };
  }

  /** Pins all shards and confirms them. After a setback, no view stays pinned. */
  async #runRound(roundId: string, shards: readonly GroupId[]): Promise<Pin[] | Setback> {
    const { maps } = this.#options;
    const restore = maps.map?.restore;
    const pins: Pin[] = [];
    const silent: GroupId[] = [];
    let lock: Setback | undefined;
    const pinShard = async (shard: GroupId): Promise<void> => {
      const id = `${roundId}/${shard}`;
      const request = { kind: 'pin', shard, id, client: this.#client, ranges: this.#ranges } as const;
      const response = await readShard(this.#options, this.#call, viewMethods.pin, request);
      if (response === null) return void silent.push(shard);
      if (response.kind === 'pinned') {
        const slots = intersectSlots(response.served, this.#slots);
        return void pins.push({ ...response, shard, slots, view: { id, clockMs: response.clockMs } });
      }
      // Delaying other transactions would not free a lock that is stuck.
      const error = lockedError(shard, this.#context.timeoutMs);
      lock = response.kind === 'stuck' ? { error } : (lock ?? { error, conflicts: ['locked'] });
    };
    await Promise.all(shards.map(pinShard));
    let setback = lock ?? this.#checkSlots(pins, silent) ?? (await this.#confirm(pins));
    // Views from before and after a restore would together show only part of the restored keys.
    if (maps.map?.restore?.id !== restore?.id || maps.map?.restore?.phase !== restore?.phase)
      setback ??= this.#conflict(['moved']);
    if (setback === null) return pins;
    leaseViews(this.#options, pins, false);
    return setback;
  }

  #conflict(conflicts: readonly Conflict[]): Setback {
    return { error: conflictError(this.#context.timeoutMs), conflicts };
  }

  /** Returns null if the views have each slot exactly once. */
  #checkSlots(pins: readonly Pin[], silent: readonly GroupId[]): Setback | null {
    const { timeoutMs } = this.#context;
    const missing = countSlots(pins.reduce((rest, { slots }) => subtractSlots(rest, slots), this.#slots));
    if (missing > 0) {
      const detail = `${missing} slots were still migrating after ${timeoutMs} ms`;
      return { error: unavailableError(this.#options, silent, timeoutMs) ?? { code: 'slot_moving', detail } };
    }
    const isDisjoint = countSlots(pins.flatMap(({ slots }) => slots)) === countSlots(this.#slots);
    return isDisjoint ? null : this.#conflict(['moved']);
  }

  /**
   * Returns null if no key of the ranges has been written or locked since the views were pinned.
   *
   * A key may expire meanwhile without a write. The views then take their shards' clocks from this confirmation, and a
   * second one shows that nothing was written until after those times. Every expiry is thus in order with every write.
   */
  async #confirm(pins: readonly Pin[], takesClocks = true): Promise<Setback | null> {
    if (pins.length <= 1 && pins.every(({ isSettled }) => isSettled)) return null;
    const selection = { names: [], ranges: this.#ranges };
    const verdicts = await this.#read.confirm(
      pins.map(({ shard, node, index, slots }) => ({ shard, node, index, slots, selection })),
    );
    const silent = pins.filter((_, i) => verdicts[i] === null).map(({ shard }) => shard);
    if (silent.length > 0) return { error: unavailableError(this.#options, silent, this.#context.timeoutMs)! };
    const conflicts = verdicts.flatMap((verdict) => verdict!.conflict ?? []);
    if (conflicts.length > 0) return this.#conflict(conflicts);
    const mayHaveExpired = ({ nextExpiryMs }: Pin, i: number): boolean =>
      nextExpiryMs !== null && nextExpiryMs <= verdicts[i]!.clockMs;
    if (!takesClocks || !pins.some(mayHaveExpired)) return null;
    for (const [i, { view }] of pins.entries()) view.clockMs = Math.max(view.clockMs, verdicts[i]!.clockMs);
    return this.#confirm(pins, false);
  }
}
