/**
 * Drives one batch of slots from its current phase to completion. The shards' side of each step is in the guards table
 * of docs/design/migration.md.
 *
 *   running     BeginExport → bulk copy → rounds of catch-up and cutover (Freeze, last changes, Install) → publish.
 *               A cutover that exceeds the pause limit is fenced (Bar), resumed (Thaw) and retried in the next round.
 *   cancelling  AbortImport → Unfreeze → batch_aborted, or publish if the destination has already installed.
 *   published   Delete → wait for the purge → batch_done.
 *
 * Every step is idempotent. A running batch inherited from an earlier driver is cancelled, because its round is
 * unknown.
 */

import { FOREVER, type LeaderScope, type RetryLimit, type StallListener } from '../leader-scope.js';
import type { Batch, BatchReceipt, PlanState } from '../model/plan.js';
import { shardName } from '../model/shard-map.js';
import type {
  ChangeCursor,
  CopyRequest,
  CopyResponse,
  CutoverRequest,
  CutoverResponse,
  FreezeReceipt,
  Installed,
  SlotCommand,
  SlotResponse,
  SlotTotals,
} from '../model/shard-port.js';
import { BatchTrace } from './batch-trace.js';
import { waitForCleanup } from './cleanup-wait.js';
import type { CutoverLock } from './cutover-lock.js';

type BatchOutcome =
  | { readonly kind: 'published' }
  /** Another driver has finished the batch. */
  | { readonly kind: 'ended' }
  | { readonly kind: 'abort'; readonly reason: string };

type RoundOutcome =
  | BatchOutcome
  /** The source is serving again. A null `cursor` requires a full copy. */
  | { readonly kind: 'thawed'; readonly cursor: ChangeCursor | null }
  /** Not frozen, because a shard did not respond in time. */
  | { readonly kind: 'not_frozen'; readonly cursor: ChangeCursor }
  /** Not frozen, because a transaction holds a lock in the slots. The round is used up. */
  | { readonly kind: 'locked'; readonly cursor: ChangeCursor }
  /** Not frozen, because the cutover would probably exceed the pause limit. */
  | { readonly kind: 'deferred'; readonly cursor: ChangeCursor };

/** A failed cutover, to be thawed after the cutover lock is released. */
interface NeedsThaw {
  readonly kind: 'needs_thaw';
  readonly receipt: FreezeReceipt;
  readonly cursor: ChangeCursor | null;
}

type Abort = Extract<BatchOutcome, { kind: 'abort' }>;

/** Null if the deadline passed or the plan is ending. */
type CopyOutcome = Extract<CopyResponse, { kind: 'copied' }> | Abort | null;

const abort = (reason: string): Abort => ({ kind: 'abort', reason });

const PLAN_ENDING = abort('the plan is ending');
/** The first cutover timeout, as a multiple of the plan's pause limit. */
const CUTOVER_TIMEOUT_FACTOR = 8;
/** The bulk copy timeout, as a multiple of the call timeout. */
const BULK_TIMEOUT_FACTOR = 5;
/** The purge poll interval, as a fraction of the time already waited. */
const PURGE_POLL_FRACTION = 1 / 4;
/** Lock key that serializes rate-limited copies. No shard has id 0. */
const RATE_LIMITED_COPIES = 0;

const withDeadline = (limit: RetryLimit, deadlineMs: number): RetryLimit => ({
  deadlineMs: Math.min(limit.deadlineMs ?? Number.POSITIVE_INFINITY, deadlineMs),
  cancelled: limit.cancelled,
});

export class BatchRun implements StallListener {
  readonly #scope: LeaderScope;
  readonly #lock: CutoverLock;
  readonly #batch: Batch;
  readonly #trace: BatchTrace;
  /** The reason to abort, if an earlier run may have frozen this batch. Otherwise null. */
  readonly #inherited: string | null;
  readonly #onStalled: () => void;
  #stalled = false;
  /** Monotonic time of the cutover request, while the slots may be frozen. */
  #frozenSinceMs: number | null = null;
  /** Covers completed rounds only. */
  #longestPauseMs = 0;
  #mismatches = 0;
  #deferrals = 0;

  constructor(scope: LeaderScope, lock: CutoverLock, batch: Batch, inherited: string | null, onStalled: () => void) {
    this.#scope = scope;
    this.#lock = lock;
    this.#batch = batch;
    this.#trace = new BatchTrace(scope, batch);
    this.#inherited = inherited;
    this.#onStalled = onStalled;
  }

  /** True while waiting for a shard. A stalled batch does not count towards the concurrency limits. */
  get isStalled(): boolean {
    return this.#stalled;
  }

  setStalled(stalled: boolean): void {
    if (stalled === this.#stalled) return;
    this.#stalled = stalled;
    this.#onStalled();
  }

  /** Resolves when the batch is no longer in flight or another driver has advanced it. */
  run(): Promise<void> {
    return this.#trace.endWith(this.#run());
  }

  async #run(): Promise<void> {
    const { phase } = this.#batch;
    if (phase === 'published') return this.#cleanUp();
    const outcome = await this.#migrateOrAbort(phase);
    if (outcome.kind === 'ended') return;
    if (outcome.kind === 'published') return this.#cleanUp();
    if ((await this.#trace.step('rollback', this.#rollBack(outcome.reason))) === 'published') await this.#cleanUp();
  }

  // Copy and cutover

  #migrateOrAbort(phase: Batch['phase']): Promise<BatchOutcome> | BatchOutcome {
    if (phase !== 'running') return abort(this.#batch.reason ?? 'cancelled');
    if (this.#inherited !== null) return abort(this.#inherited);
    return this.#migrate();
  }

  get #untilPlanEnds(): RetryLimit {
    return this.#scope.untilPlanEnds(this.#batch.plan);
  }

  async #migrate(): Promise<BatchOutcome> {
    const { from } = this.#batch;
    await waitForCleanup(this.#scope, this.#batch);
    const expected = ['ok', 'undone', 'ended', 'stale'] as const;
    const begun = await this.#sendUntil(this.#command('begin_export'), from, expected, this.#untilPlanEnds);
    if (begun === null) return PLAN_ENDING;
    if (begun.kind !== 'ok') return abort(`${shardName(from)} rejected BeginExport: ${begun.kind}`);
    let cursor: ChangeCursor | null = null;
    const { freezesMax, notReadyMax } = this.#scope.settings;
    let notReady = 0;
    // Locks end when their home shard is available, so these rounds have no limit.
    let locked = 0;
    for (let round = 1; round <= freezesMax; ) {
      const outcome = await this.#round(round + locked, cursor);
      if (!('cursor' in outcome)) return outcome;
      cursor = outcome.cursor;
      if (outcome.kind === 'thawed') round++;
      else if (outcome.kind === 'locked') locked++;
      else if (outcome.kind === 'not_frozen' && ++notReady >= notReadyMax) return this.#abortNotReady(notReady);
      const tries = { thawed: round, locked, not_frozen: notReady, deferred: this.#deferrals }[outcome.kind];
      await this.#scope.sleep(this.#scope.backoffMs(tries));
    }
    const { max_pause_ms: maxPauseMs } = this.#scope.runningPlan(this.#batch.plan) ?? {};
    return abort(`cutover exceeded max_pause_ms (${maxPauseMs} ms) in all ${freezesMax} rounds`);
  }

  #abortNotReady(notReady: number): Abort {
    const { from, to } = this.#batch;
    const { callTimeoutMs } = this.#scope.settings;
    return abort(
      `${shardName(from)} and ${shardName(to)} were not ready to freeze within ${callTimeoutMs} ms in ` +
        `${notReady} attempts`,
    );
  }

  /** Copies what it can while the source is serving, then attempts a cutover. */
  async #round(round: number, since: ChangeCursor | null): Promise<RoundOutcome> {
    const copied = await this.#catchUp(since, this.#untilPlanEnds, this.#scope.settings.catchUpPassesMax);
    if (copied === null) return PLAN_ENDING;
    if (copied.kind === 'abort') return copied;
    // An empty copy never contacts the destination, so probe it before taking the source's lock.
    const aborted = await this.#waitForDestination();
    if (aborted !== null) return aborted;
    const outcome = await this.#cutOverUnderLock(round, copied.mark);
    // Thaw outside the lock: it needs the destination, which may be unreachable for a long time.
    return outcome.kind === 'needs_thaw'
      ? this.#trace.step('thaw', this.#thaw(round, outcome.receipt, outcome.cursor))
      : outcome;
  }

  async #cutOverUnderLock(round: number, since: ChangeCursor): Promise<RoundOutcome | NeedsThaw> {
    const release = await this.#lock.acquire(this.#batch.from);
    try {
      // The deadline keeps an unresponsive shard from blocking other batches on the lock.
      const limit = withDeadline(this.#untilPlanEnds, this.#deadlineIn(this.#scope.settings.callTimeoutMs));
      // Copy what changed while waiting for the lock. One pass only, since a busy slot never runs out of changes.
      const startedMs = this.#nowMs;
      const caughtUp = await this.#catchUp(since, limit, 1);
      const tookMs = this.#nowMs - startedMs;
      if (caughtUp?.kind === 'abort') return caughtUp;
      const plan = this.#scope.runningPlan(this.#batch.plan);
      if (plan === null || plan.ending !== null) return PLAN_ENDING;
      const ready = caughtUp !== null && (await this.#isReady(this.#batch.to, limit));
      if (!ready || this.#lock.hasPendingFence(this.#batch.to)) return { kind: 'not_frozen', cursor: since };
      if (this.#tryDefer(caughtUp, tookMs, plan.max_pause_ms)) return { kind: 'deferred', cursor: caughtUp.mark };
      return await this.#cutOver(plan, round, caughtUp.mark);
    } finally {
      release();
    }
  }

  /** Predicts an overlong pause: Freeze and Install each take about as long as the small copy just made. */
  #tryDefer({ records }: { readonly records: number }, tookMs: number, pauseMs: number): boolean {
    const { deferralsMax, cutoverThreshold } = this.#scope.settings;
    const slow = records > 0 && records <= cutoverThreshold && 2 * tookMs > pauseMs;
    if (!slow || this.#deferrals >= deferralsMax) return false;
    this.#deferrals++;
    return true;
  }

  async #isReady(shard: number, limit: RetryLimit): Promise<boolean> {
    const { shards } = this.#scope;
    return (await this.#scope.retry(this, (timeoutMs) => shards.ready(shard, timeoutMs), limit)) !== null;
  }

  /**
   * Waits until the destination accepts data and returns null. Aborts after a timeout, because the source accumulates
   * dirty keys in memory meanwhile.
   */
  async #waitForDestination(): Promise<Abort | null> {
    const { to, plan } = this.#batch;
    const { settings, shards } = this.#scope;
    const { destinationTimeoutMs } = settings;
    const limit = withDeadline(this.#untilPlanEnds, this.#deadlineIn(destinationTimeoutMs));
    if ((await this.#scope.retry(this, (timeoutMs) => shards.probeWritable(to, timeoutMs), limit)) !== null)
      return null;
    if (this.#scope.isPlanEnding(plan)) return PLAN_ENDING;
    const symptom = `${shardName(to)} accepted no data for ${destinationTimeoutMs / 1000} s`;
    return abort(`${symptom}: it has no leader, or its disks are full`);
  }

  /** Copies changes until few enough remain for a cutover, or the passes are used up. */
  async #catchUp(since: ChangeCursor | null, limit: RetryLimit, passesMax: number): Promise<CopyOutcome> {
    const { cutoverThreshold, dirtyKeysMax } = this.#scope.settings;
    let cursor = since;
    for (let pass = 1; ; pass++) {
      const copied = await this.#trace.step('copy', this.#copy(cursor, limit));
      if (copied === null || copied.kind === 'abort') return copied;
      if (copied.left > dirtyKeysMax)
        return abort(`${copied.left} keys changed during the copy; the limit is ${dirtyKeysMax}`);
      if (copied.left <= cutoverThreshold || pass >= passesMax) return copied;
      cursor = copied.mark;
    }
  }

  /** Runs one copy pass. The timeout doubles on each retry, so that even a huge slot eventually completes. */
  async #copy(since: ChangeCursor | null, limit: RetryLimit): Promise<CopyOutcome> {
    const { from, to, move, slots } = this.#batch;
    // Only the bulk copy is rate-limited; catch-up passes must keep up with clients.
    const { dirtyKeysMax } = this.#scope.settings;
    const limits =
      since === null ? { maxRate: this.#maxRate, notesMax: dirtyKeysMax } : { maxRate: null, notesMax: null };
    const request: CopyRequest = { from, to, move, slots, since, ...limits };
    let timeoutMs = since === null ? this.#bulkTimeoutMs : this.#scope.settings.callTimeoutMs;
    for (let attempt = 1; ; attempt++) {
      const call = (limitMs: number): Promise<CopyResponse> => this.#scope.shards.copy(request, limitMs);
      // The rate limit applies to the whole plan, so rate-limited copies run one at a time.
      const release = request.maxRate === null ? null : await this.#lock.acquire(RATE_LIMITED_COPIES);
      const endMs = this.#deadlineIn(timeoutMs);
      // A copy that uses its full timeout may just be large. The probes below decide whether it is stalled.
      const listener: StallListener = {
        setStalled: (stalled) => this.setStalled(stalled && (this.#stalled || this.#nowMs < endMs)),
      };
      const copied = await this.#scope
        .retry(listener, call, withDeadline(limit, endMs), timeoutMs)
        .finally(() => release?.());
      if (copied?.kind === 'copied') return copied;
      if (copied !== null && copied.answer.kind !== 'busy')
        return abort(`${shardName(to)} rejected a page: ${copied.answer.kind}`);
      if (limit.cancelled() || (limit.deadlineMs !== null && this.#nowMs >= limit.deadlineMs)) return null;
      if (copied === null) {
        timeoutMs *= 2;
        await this.#isReady(from, withDeadline(limit, this.#deadlineIn(this.#scope.settings.callTimeoutMs)));
        const aborted = await this.#waitForDestination();
        if (aborted !== null) return aborted;
      } else await this.#scope.sleep(this.#scope.backoffMs(attempt));
    }
  }

  get #maxRate(): number | null {
    return this.#scope.runningPlan(this.#batch.plan)?.maxRate ?? null;
  }

  /** The bulk copy is throttled, so it needs a longer timeout than other calls. */
  get #bulkTimeoutMs(): number {
    const { callTimeoutMs, batchBytes } = this.#scope.settings;
    const pacedMs = this.#maxRate === null ? 0 : (batchBytes * 1000) / this.#maxRate;
    return BULK_TIMEOUT_FACTOR * callTimeoutMs + pacedMs;
  }

  get #nowMs(): number {
    return this.#scope.clock.monotonicMs();
  }

  #deadlineIn(delayMs: number): number {
    return this.#nowMs + delayMs;
  }

  async #cutOver(plan: PlanState, round: number, since: ChangeCursor): Promise<RoundOutcome | NeedsThaw> {
    const { from, to, move, slots } = this.#batch;
    const { max_pause_ms: maxPauseMs } = plan;
    const request: CutoverRequest = { from, to, move, round, slots, since, max_pause_ms: maxPauseMs };
    const call = (limitMs: number): Promise<CutoverResponse> => this.#scope.shards.cutOver(request, limitMs);
    this.#frozenSinceMs = this.#nowMs;
    // Retry until there is a response: only a round known to be frozen can be thawed.
    const timeoutMs = Math.min(CUTOVER_TIMEOUT_FACTOR * maxPauseMs, this.#scope.settings.callTimeoutMs);
    const response = await this.#trace.step('cutover', this.#scope.retry(this, call, this.#untilPlanEnds, timeoutMs));
    // Cancelling the plan rolls back even a frozen batch, unless it is already installed.
    if (response === null) return PLAN_ENDING;
    switch (response.kind) {
      case 'installed':
        this.#endPause(response.pause_ms ?? this.#pauseNowMs());
        return this.#publish(response.frozen, response.installed);
      case 'late':
        return { kind: 'needs_thaw', receipt: response.frozen, cursor: response.mark };
      case 'mismatch':
        return this.#handleMismatch(response.frozen, response.sums);
      case 'refused': {
        if (response.shard === from && response.answer.kind === 'busy') {
          this.#frozenSinceMs = null;
          this.#trace.event('info', 'cutover deferred: a transaction holds locks in the slots', { round });
          return { kind: 'locked', cursor: since };
        }
        const step = response.shard === from ? 'Freeze' : 'Install';
        return abort(`${shardName(response.shard)} rejected ${step}: ${response.answer.kind}`);
      }
    }
  }

  #handleMismatch(frozen: FreezeReceipt, { digest }: SlotTotals): NeedsThaw | Abort {
    const { from, to } = this.#batch;
    if (++this.#mismatches >= this.#scope.settings.copiesMax)
      return abort(`digests of ${shardName(from)} and ${shardName(to)} differ after every copy`);
    const digests = { source: frozen.digest, destination: digest };
    this.#trace.event('error', 'digests differ after a copy; copying again', digests);
    return { kind: 'needs_thaw', receipt: frozen, cursor: null };
  }

  /** Fences the round at the destination before the source resumes serving, since an Install may be in flight. */
  async #thaw(round: number, receipt: FreezeReceipt, cursor: ChangeCursor | null): Promise<RoundOutcome> {
    const { from, to } = this.#batch;
    const barred = await this.#lock.trackFence(to, this.#sendUntil({ ...this.#command('bar'), round }, to, null));
    if (barred?.kind === 'installed') return this.#publish(receipt, barred);
    if (barred?.kind !== 'ok') return abort(`${shardName(to)} rejected Bar: ${barred?.kind}`);
    const thawed = await this.#sendUntil({ ...this.#command('thaw'), round }, from, null);
    if (thawed?.kind !== 'thawed') return abort(`${shardName(from)} rejected Thaw: ${thawed?.kind}`);
    const pauseMs = this.#pauseNowMs();
    this.#endPause(pauseMs);
    this.#trace.event('info', 'cutover did not complete; the source serves the slots again and will retry', {
      round,
      pause_ms: pauseMs,
    });
    return { kind: 'thawed', cursor };
  }

  async #publish(frozen: FreezeReceipt, installed: Installed): Promise<BatchOutcome> {
    const receipt: BatchReceipt = {
      keys: frozen.keys,
      bytes: frozen.bytes,
      idempotencyRecords: frozen.idempotencyRecords,
      sourceDigest: frozen.digest,
      destinationDigest: installed.sums.digest,
      freezeIndex: frozen.index,
      installIndex: installed.index,
      revision: frozen.revision,
      freeze_clock_ms: frozen.clock_ms,
      pause_ms: this.#pauseMs(),
    };
    const result = await this.#trace.step(
      'publish',
      this.#scope.propose({ kind: 'publish', move: this.#batch.move, receipt }),
    );
    return { kind: result.kind === 'published' ? 'published' : 'ended' };
  }

  #pauseNowMs(): number {
    return this.#frozenSinceMs === null ? 0 : this.#nowMs - this.#frozenSinceMs;
  }

  /** Records that the slots are served again, by either shard. */
  #endPause(pauseMs: number): void {
    if (this.#frozenSinceMs !== null) this.#scope.pauses?.record(pauseMs);
    this.#longestPauseMs = Math.max(this.#longestPauseMs, pauseMs);
    this.#frozenSinceMs = null;
  }

  /** The longest pause of any round, or null if it is unknown or nothing was frozen. */
  #pauseMs(): number | null {
    const longestMs = Math.max(this.#longestPauseMs, this.#pauseNowMs());
    return this.#inherited !== null || longestMs === 0 ? null : longestMs;
  }

  // Rollback

  /** Frozen slots return to the source only after the destination has responded `aborted`. */
  async #rollBack(reason: string): Promise<'published' | 'ended'> {
    const { from, to, move } = this.#batch;
    const cancelled = await this.#scope.propose({ kind: 'cancel_batch', move, reason: reason.slice(0, 1_000) });
    if (cancelled.kind !== 'ok') return 'ended';
    this.#trace.event('warn', 'rolling back a batch of slots', { reason });
    // Slots that are not frozen cannot be installed, so the source can stop tracking dirty keys without waiting for a
    // destination that may be unreachable.
    if (this.#isSourceServing) await this.#sendUntil(this.#command('unfreeze'), from, ['ok', 'undone', 'ended']);
    const response = await this.#sendUntil(this.#command('abort_import'), to, ['aborted', 'installed']);
    if (response?.kind === 'installed') return this.#rollForward(response);
    await this.#sendUntil(this.#command('unfreeze'), from, ['ok', 'undone', 'ended']);
    this.#endPause(this.#pauseNowMs());
    await this.#scope.propose({ kind: 'batch_aborted', move, pause_ms: this.#pauseMs() });
    return 'ended';
  }

  /** True if the source is known to be serving: every round that was frozen has been thawed. */
  get #isSourceServing(): boolean {
    return this.#inherited === null && this.#frozenSinceMs === null;
  }

  /** Install is final. The source is still frozen and returns its receipt again on a repeated Freeze. */
  async #rollForward(installed: Installed): Promise<'published' | 'ended'> {
    const outcome = await this.#publish(await this.#fetchFreezeReceipt(), installed);
    return outcome.kind === 'published' ? 'published' : 'ended';
  }

  /** Searches for the frozen round; earlier rounds respond `round_over`. */
  async #fetchFreezeReceipt(): Promise<FreezeReceipt> {
    for (let round = 1; ; round++) {
      const command: SlotCommand = { ...this.#command('freeze'), round };
      const response = await this.#sendUntil(command, this.#batch.from, ['frozen', 'round_over']);
      if (response?.kind === 'frozen') return response.receipt;
    }
  }

  // Cleanup

  async #cleanUp(): Promise<void> {
    const { from, move } = this.#batch;
    this.#endPause(this.#pauseNowMs());
    const pauseMs = this.#pauseMs();
    await this.#sendUntil(this.#deleteCommand(), from, ['ok', 'ended']);
    await this.#trace.step('purge', this.#waitForPurge());
    await this.#scope.propose({ kind: 'batch_done', move, pause_ms: pauseMs });
  }

  /** Names the Install entry, so that the watchers of a key can follow it to the destination. */
  #deleteCommand(): SlotCommand {
    const { move, to } = this.#batch;
    const batches = this.#scope.controller.state().batches();
    const index = batches.find((batch) => batch.move === move)?.installIndex;
    return index === undefined ? this.#command('delete') : { ...this.#command('delete'), install: [to, index] };
  }

  /** Polls at growing intervals: a purge is slow when the source is busy, and each poll costs a quorum round trip. */
  async #waitForPurge(): Promise<void> {
    const { from, slots } = this.#batch;
    const { shards, settings } = this.#scope;
    const startedMs = this.#nowMs;
    while ((await this.#scope.retry(this, (timeoutMs) => shards.purged(from, slots, timeoutMs))) !== true) {
      const waitMs = Math.max(settings.purgePollMinMs, (this.#nowMs - startedMs) * PURGE_POLL_FRACTION);
      await this.#scope.sleep(Math.min(waitMs, settings.purgePollMaxMs));
    }
  }

  // Slot commands

  #command<K extends SlotCommand['kind']>(kind: K): { kind: K; move: number; slots: Batch['slots'] } {
    return { kind, move: this.#batch.move, slots: this.#batch.slots };
  }

  #send(command: SlotCommand, shard: number, limit: RetryLimit): Promise<SlotResponse | null> {
    return this.#scope.retry(this, (timeoutMs) => this.#scope.shards.slotCommand(shard, command, timeoutMs), limit);
  }

  /**
   * Sends a command until the response is one of `expected` (null: anything but `busy`). Returns null if `limit` ends
   * the retries. An unexpected response is logged and retried, because proceeding could give a slot two owners.
   */
  async #sendUntil(
    command: SlotCommand,
    shard: number,
    expected: readonly SlotResponse['kind'][] | null,
    limit: RetryLimit = FOREVER,
  ): Promise<SlotResponse | null> {
    for (let attempt = 1; ; attempt++) {
      const response = await this.#send(command, shard, limit);
      if (response === null) return null;
      if (expected === null ? response.kind !== 'busy' : expected.includes(response.kind)) return response;
      if (response.kind !== 'busy') {
        this.#trace.event(
          'error',
          `unexpected response ${response.kind} to ${command.kind} from ${shardName(shard)}; will retry`,
          {},
        );
      }
      this.setStalled(true);
      await this.#scope.sleep(this.#scope.backoffMs(attempt));
    }
  }
}
