/**
 * Runs rounds of copy and cutover (Freeze, last changes, Install) until a batch is installed. A cutover
 * that exceeds the pause budget is fenced at the destination, thawed at the source and retried in the next round.
 */

import type { LeaderScope } from '../leader-scope.ts';
import { MAX_PAUSE_DEFAULT_MS, type SlotBatch } from '../model/plan.ts';
import { shardName } from '../model/shard-map.ts';
import type {
  ChangeCursor,
  CutoverRequest,
  CutoverResponse,
  FreezeReceipt,
  Installed,
  SlotTotals,
} from '../model/shard-port.ts';
import { type Abort, abort, type BatchContext, PLAN_ENDING } from './batch-context.ts';
import { BatchCopy, type Copied } from './batch-copy.ts';
import type { CutoverLock } from './cutover-lock.ts';
import type { PauseTimer } from './pause-timer.ts';

export type BatchOutcome =
  | { readonly kind: 'published' }
  /** Another driver has finished the batch. */
  | { readonly kind: 'ended' }
  | Abort;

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

type Publish = (frozen: FreezeReceipt, installed: Installed) => Promise<BatchOutcome>;

/** No leader has issued this cursor, so the source starts at the first change. */
const ALL_CHANGES: ChangeCursor = { issuer: '', sequence: 0 };
/** The first cutover timeout, as a multiple of the pause budget. */
const CUTOVER_TIMEOUT_FACTOR = 8;
/** A cutover takes a commit at each shard and a round trip between them. The rest allows for jitter. */
const PAUSE_PER_COMMITS = 3;
/** Bounds the adaptive pause budget, because an outage may have delayed the commits from which it is computed. */
const MAX_ADAPTIVE_PAUSE_MS = 2_000;

export class CutoverRounds {
  readonly #context: BatchContext;
  readonly #scope: LeaderScope;
  readonly #batch: SlotBatch;
  readonly #lock: CutoverLock;
  readonly #pauses: PauseTimer;
  readonly #publish: Publish;
  readonly #copy: BatchCopy;
  #mismatches = 0;
  #deferrals = 0;
  #lateRounds = 0;

  constructor(context: BatchContext, lock: CutoverLock, pauses: PauseTimer, publish: Publish) {
    this.#context = context;
    this.#scope = context.scope;
    this.#batch = context.batch;
    this.#lock = lock;
    this.#pauses = pauses;
    this.#publish = publish;
    this.#copy = new BatchCopy(context, lock);
  }

  /** The slots must be exporting, and must never have been frozen in this move. */
  async run(): Promise<BatchOutcome> {
    // The checkpoint of a split has all records as of BeginExport, so only the changes are left to copy.
    let cursor: ChangeCursor | null = this.#batch.split ? ALL_CHANGES : null;
    const { freezesMax, notReadyMax } = this.#scope.settings;
    let notReady = 0;
    // A Freeze that meets a transaction's lock uses up its round number, but does not count towards `freezesMax`. It
    // paused nobody, and the lock ends as soon as the transaction's home shard is available.
    let locked = 0;
    for (let round = 1; round <= freezesMax;) {
      const outcome = await this.#round(round + locked, cursor);
      if (!('cursor' in outcome)) return outcome;
      cursor = outcome.cursor;
      if (outcome.kind === 'thawed') round++;
      else if (outcome.kind === 'locked') locked++;
      else if (outcome.kind === 'not_frozen' && ++notReady >= notReadyMax) return this.#abortNotReady(notReady);
      const tries = { thawed: round, locked, not_frozen: notReady, deferred: this.#deferrals }[outcome.kind];
      await this.#scope.sleep(this.#scope.backoffMs(tries));
    }
    return abort(`cutover exceeded max_pause_ms (${this.#pauseBudgetMs} ms) in all ${freezesMax} rounds`);
  }

  /** Unless the operator has set it, the budget follows the commit latency and grows with each round that missed it. */
  get #pauseBudgetMs(): number {
    const plan = this.#scope.runningPlan(this.#batch.plan);
    if (!plan?.adaptivePause) return plan?.maxPauseMs ?? MAX_PAUSE_DEFAULT_MS;
    const budgetMs = Math.max(plan.maxPauseMs, Math.ceil(PAUSE_PER_COMMITS * this.#context.commitsMs));
    return Math.min(budgetMs * (1 + this.#lateRounds), MAX_ADAPTIVE_PAUSE_MS);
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
    const copied = await this.#copy.prepareCutover(since, this.#pauseBudgetMs);
    if (copied === null) return PLAN_ENDING;
    if (copied.kind === 'abort') return copied;
    // A copy without changes never contacts the destination, so it may be down unnoticed. Finding that out under the
    // source's lock would hold up the cutovers to other destinations.
    const aborted = await this.#context.waitForDestination();
    if (aborted !== null) return aborted;
    const outcome = await this.#cutOverUnderLock(round, copied.changeCursor);
    // Thaw outside the lock: it needs the destination, which may be unreachable for a long time.
    return outcome.kind === 'needs_thaw'
      ? this.#context.trace.step('thaw', this.#thaw(round, outcome.receipt, outcome.cursor))
      : outcome;
  }

  async #cutOverUnderLock(round: number, since: ChangeCursor): Promise<RoundOutcome | NeedsThaw> {
    const release = await this.#lock.acquire(this.#batch.from);
    try {
      // The deadline keeps an unresponsive shard from blocking other batches on the lock.
      const limit = this.#context.within(this.#scope.settings.callTimeoutMs);
      // Copy what changed while waiting for the lock. One pass only, since a busy slot never runs out of changes.
      const caughtUp = await this.#copy.copyChanges(since, limit);
      if (caughtUp?.kind === 'abort') return caughtUp;
      if (this.#scope.isPlanEnding(this.#batch.plan)) return PLAN_ENDING;
      const ready = caughtUp !== null && (await this.#context.isReady(this.#batch.to, limit));
      if (!ready || this.#lock.hasPendingFence(this.#batch.to)) return { kind: 'not_frozen', cursor: since };
      if (this.#tryDefer(caughtUp)) return { kind: 'deferred', cursor: caughtUp.changeCursor };
      return await this.#cutOver(round, caughtUp.changeCursor);
    } finally {
      release();
    }
  }

  /** Predicts an overlong pause: Freeze and Install each take about as long as the small copy just made. */
  #tryDefer({ records, tookMs }: Copied): boolean {
    const { deferralsMax, cutoverThreshold } = this.#scope.settings;
    const slow = records > 0 && records <= cutoverThreshold && 2 * tookMs > this.#pauseBudgetMs;
    if (!slow || this.#deferrals >= deferralsMax) return false;
    this.#deferrals++;
    return true;
  }

  async #cutOver(round: number, since: ChangeCursor): Promise<RoundOutcome | NeedsThaw> {
    const { from, to, move, slots } = this.#batch;
    const maxPauseMs = this.#pauseBudgetMs;
    const request: CutoverRequest = { from, to, move, round, slots, since, maxPauseMs };
    const call = (limitMs: number): Promise<CutoverResponse> => this.#scope.shards.cutOver(request, limitMs);
    this.#pauses.start();
    // A call that times out may or may not have frozen the slots, and only a round that is known to be frozen can be
    // thawed. The same round is therefore repeated until the source responds.
    const timeoutMs = Math.min(CUTOVER_TIMEOUT_FACTOR * maxPauseMs, this.#scope.settings.callTimeoutMs);
    const response = await this.#context.trace.step(
      'cutover',
      this.#scope.retry(this.#context, call, this.#context.untilPlanEnds, timeoutMs),
    );
    // Cancelling the plan rolls back even a frozen batch, unless it is already installed.
    if (response === null) return PLAN_ENDING;
    switch (response.kind) {
      case 'installed':
        this.#pauses.end(response.pauseMs);
        return this.#publish(response.frozen, response.installed);
      case 'late':
        this.#lateRounds++;
        this.#copy.raisePressure();
        return { kind: 'needs_thaw', receipt: response.frozen, cursor: response.changeCursor };
      case 'mismatch':
        return this.#handleMismatch(response.frozen, response.totals);
      case 'rejected': {
        if (response.shard === from && response.reason.kind === 'busy') {
          this.#pauses.discard();
          this.#context.trace.event('info', 'cutover deferred: a transaction holds locks in the slots', { round });
          return { kind: 'locked', cursor: since };
        }
        const step = response.shard === from ? 'Freeze' : 'Install';
        return abort(`${shardName(response.shard)} rejected ${step}: ${response.reason.kind}`);
      }
    }
  }

  #handleMismatch(frozen: FreezeReceipt, { digest }: SlotTotals): NeedsThaw | Abort {
    const { from, to } = this.#batch;
    if (++this.#mismatches >= this.#scope.settings.copiesMax)
      return abort(`digests of ${shardName(from)} and ${shardName(to)} differ after every copy`);
    const digests = { source: frozen.digest, destination: digest };
    this.#context.trace.event('error', 'digests differ after a copy; copying again', digests);
    return { kind: 'needs_thaw', receipt: frozen, cursor: null };
  }

  /** Fences the round at the destination before the source resumes serving, since an Install may be in flight. */
  async #thaw(round: number, receipt: FreezeReceipt, cursor: ChangeCursor | null): Promise<RoundOutcome> {
    const { from, to } = this.#batch;
    const fenced = await this.#lock.trackFence(
      to,
      this.#context.sendUntil({ ...this.#context.command('fence'), round }, to, null),
    );
    if (fenced?.kind === 'installed') return this.#publish(receipt, fenced);
    if (fenced?.kind !== 'ok') return abort(`${shardName(to)} rejected Fence: ${fenced?.kind}`);
    const thawed = await this.#context.sendUntil({ ...this.#context.command('thaw'), round }, from, null);
    if (thawed?.kind !== 'thawed') return abort(`${shardName(from)} rejected Thaw: ${thawed?.kind}`);
    const pauseMs = this.#pauses.end();
    this.#context.trace.event('info', 'cutover did not complete; the source serves the slots again and will retry', {
      round,
      pause_ms: pauseMs,
    });
    return { kind: 'thawed', cursor };
  }
}
