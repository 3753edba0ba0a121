/**
 * Copies a batch while the source serves it: first all records, then the changes. The source works for about a second
 * per call and returns a cursor, so a failed call loses no more than that.
 */

import type { RetryLimit, StallListener } from '../leader-scope.js';
import { shardName } from '../model/shard-map.js';
import type { ChangeCursor, CopyRequest, CopyResponse, ScanProgress } from '../model/shard-port.js';
import { type Abort, abort, type BatchContext } from './batch-context.js';
import type { CutoverLock } from './cutover-lock.js';
import { ProgressRecorder } from './progress-recorder.js';

export type Copied = Extract<CopyResponse, { kind: 'copied' }> & { readonly tookMs: number };
/** Null if the deadline passed or the plan is ending. */
type CopyOutcome = Copied | Abort | null;

/** The timeout of a throttled call, as a multiple of the call timeout. */
const THROTTLED_TIMEOUT_FACTOR = 5;
/** Fewer changes than this are copied without the throttle, since they take only milliseconds. */
const THROTTLED_CHANGES_MIN = 256;
/**
 * How long the source delays writes to the slots, for each level of pressure. The longest delay is well below the time
 * after which a router gives up on an attempt.
 */
const WRITE_DELAYS_MS = [0, 0, 4, 16, 64, 128, 256];
/** Lock key that serializes rate-limited copies. No shard has id 0. */
const RATE_LIMITED_COPIES = 0;

export class BatchCopy {
  readonly #context: BatchContext;
  readonly #lock: CutoverLock;
  readonly #progress: ProgressRecorder;
  /** Rises while writers outrun the copy. From 1, the copy bypasses the throttle; from 2, writes are delayed. */
  #pressure = 0;
  #hasSlowedWriters = false;

  constructor(context: BatchContext, lock: CutoverLock) {
    this.#context = context;
    this.#lock = lock;
    this.#progress = new ProgressRecorder(context);
  }

  /** Copies all records, or the changes after `since`, and goes on until a cutover should fit within `pauseMs`. */
  async prepareCutover(since: ChangeCursor | null, pauseMs: number): Promise<CopyOutcome> {
    const first = await (since === null ? this.#copyRecords() : this.copyChanges(since));
    const outcome = first?.kind === 'copied' ? await this.#catchUp(first, pauseMs) : first;
    if (outcome?.kind === 'copied') await this.#progress.close();
    return outcome;
  }

  /** Makes one call. */
  copyChanges(since: ChangeCursor, limit = this.#context.untilPlanEnds, throttled = false): Promise<CopyOutcome> {
    return this.#copy({ since, throttled, maxRate: null, cursor: null }, limit);
  }

  raisePressure(): void {
    this.#pressure = Math.min(this.#pressure + 1, WRITE_DELAYS_MS.length - 1);
    if (this.#hasSlowedWriters || WRITE_DELAYS_MS[this.#pressure] === 0) return;
    this.#hasSlowedWriters = true;
    this.#context.trace.event('info', 'slowing writes to the moving slots, because they outrun the copy', {});
  }

  async #copyRecords(): Promise<CopyOutcome> {
    const { scope, batch, untilPlanEnds } = this.#context;
    const maxRate = scope.runningPlan(batch.plan)?.maxRate ?? null;
    for (;;) {
      const throttled = this.#pressure === 0 || maxRate !== null;
      const { cursor } = this.#progress;
      const copied = await this.#copy({ since: null, cursor, throttled, maxRate }, untilPlanEnds);
      if (copied?.kind !== 'copied') return copied;
      const { scan } = copied;
      if (scan === undefined) throw new Error('invariant: a bulk copy did not report its progress');
      await this.#progress.add(scan);
      if (scan.cursor === null) return copied;
      if (copied.left > this.#dirtyKeysAllowed(scan)) this.raisePressure();
      else this.#pressure = Math.max(0, this.#pressure - 1);
    }
  }

  /**
   * The number of dirty keys above which writers are slowed. It grows with the scan from an eighth to three quarters of
   * the limit that aborts the batch, so that the scan ends before that limit is reached.
   */
  #dirtyKeysAllowed({ totalBytes }: ScanProgress): number {
    const progress = Math.min(1, this.#progress.bytes / Math.max(1, totalBytes));
    return (this.#context.scope.settings.dirtyKeysMax * (1 + 5 * progress)) / 8;
  }

  /**
   * Copies changes until few are left. A call gains on the writers if they change at most half as many records as it
   * copies; one that does not raises the pressure.
   */
  async #catchUp(first: Copied, pauseMs: number): Promise<CopyOutcome> {
    const { scope, untilPlanEnds } = this.#context;
    const { cutoverThreshold, catchUpPassesMax } = scope.settings;
    let last = first;
    for (let losses = 0; last.left > cutoverThreshold && losses < catchUpPassesMax; ) {
      const throttled = this.#pressure === 0 && last.left >= THROTTLED_CHANGES_MIN;
      const copied = await this.copyChanges(last.changeCursor, untilPlanEnds, throttled);
      if (copied?.kind !== 'copied') return copied;
      const gains = 2 * (last.left - copied.left) > copied.records;
      last = copied;
      if (gains) continue;
      // The backlog no longer shrinks, but it may be small enough: a cutover takes about as long as this call, plus the
      // Freeze.
      if (2 * copied.tookMs <= pauseMs) break;
      losses++;
      this.raisePressure();
    }
    return last;
  }

  async #copy(
    what: Omit<CopyRequest, 'from' | 'to' | 'move' | 'slots' | 'writeDelayMs'>,
    limit: RetryLimit,
  ): Promise<CopyOutcome> {
    const { scope, batch, trace } = this.#context;
    const { from, to, move, slots } = batch;
    const request = { from, to, move, slots, ...what, writeDelayMs: WRITE_DELAYS_MS[this.#pressure]! };
    const copied = await trace.step('copy', this.#retry(request, limit));
    const { dirtyKeysMax } = scope.settings;
    if (copied?.kind !== 'copied' || copied.left <= dirtyKeysMax) return copied;
    return abort(`${copied.left} keys changed during the copy; the limit is ${dirtyKeysMax}`);
  }

  /** The timeout doubles with each retry, so that even a huge value on a slow link eventually arrives. */
  async #retry(request: CopyRequest, limit: RetryLimit): Promise<CopyOutcome> {
    const context = this.#context;
    const { scope } = context;
    let timeoutMs = this.#firstTimeoutMs(request);
    for (let attempt = 1; ; attempt++) {
      const startedMs = context.nowMs;
      const response = await this.#call(request, timeoutMs, limit);
      if (response?.kind === 'copied') return { ...response, tookMs: context.nowMs - startedMs };
      if (response !== null && response.reason.kind !== 'busy')
        return abort(`${shardName(request.to)} rejected a page: ${response.reason.kind}`);
      if (limit.cancelled() || (limit.deadlineMs !== null && context.nowMs >= limit.deadlineMs)) return null;
      if (response === null) {
        timeoutMs *= 2;
        await context.isReady(request.from, context.within(scope.settings.callTimeoutMs, limit));
        const aborted = await context.waitForDestination();
        if (aborted !== null) return aborted;
      } else await scope.sleep(scope.backoffMs(attempt));
    }
  }

  #firstTimeoutMs({ throttled, maxRate }: CopyRequest): number {
    const { callTimeoutMs, batchBytes } = this.#context.scope.settings;
    // A page can be as large as a small batch.
    const pageMs = maxRate === null ? 0 : (batchBytes * 1000) / maxRate;
    return throttled ? THROTTLED_TIMEOUT_FACTOR * callTimeoutMs + pageMs : callTimeoutMs;
  }

  async #call(request: CopyRequest, timeoutMs: number, limit: RetryLimit): Promise<CopyResponse | null> {
    const context = this.#context;
    const { scope } = context;
    // The rate limit applies to the whole plan, so rate-limited copies run one at a time.
    const release = request.maxRate === null ? null : await this.#lock.acquire(RATE_LIMITED_COPIES);
    const endMs = context.nowMs + timeoutMs;
    // A call that uses its full timeout may just be slow. The probes that follow decide whether it is stalled.
    const listener: StallListener = {
      setStalled: (stalled) => context.setStalled(stalled && (context.isStalled || context.nowMs < endMs)),
    };
    const call = (limitMs: number) => scope.shards.copy(request, limitMs);
    return scope.retry(listener, call, context.within(timeoutMs, limit), timeoutMs).finally(() => release?.());
  }
}
