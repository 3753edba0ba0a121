/**
 * Copies a batch while the source serves it: first all records, then the changes. The source works for about a second
 * per call and returns a cursor, so a failed call loses no more than that.
 */

import type { RetryLimit, StallListener } from '../leader-scope.ts';
import { shardName } from '../model/shard-map.ts';
import type { ChangeCursor, CopyRequest, CopyResponse, ScanProgress } from '../model/shard-port.ts';
import { type Abort, abort, type BatchContext } from './batch-context.ts';
import type { CutoverLock } from './cutover-lock.ts';
import { ProgressRecorder } from './progress-recorder.ts';

export type Copied = Extract<CopyResponse, { kind: 'copied' }> & { readonly tookMs: number };
/** Null if the deadline passed or the plan is ending. */
type CopyOutcome = Copied | Abort | null;

/** The timeout of a throttled call, as a multiple of the call timeout. */
const THROTTLED_TIMEOUT_FACTOR = 5;
/** A backlog below both limits is copied without the throttle, since it takes only milliseconds. */
const MIN_THROTTLED_CHANGES = { records: 256, bytes: 1024 * 1024 };
/**
 * How long the source delays writes to the slots, for each level of pressure. The longest delay is well below the time
 * after which a router gives up on an attempt.
 */
const WRITE_DELAYS_MS = [0, 0, 4, 16, 64, 128, 256];
/** A copy asks for this multiple of the rate that would just suffice, because the writers' rate varies. */
const RATE_MARGIN = 1.5;
/** A call below this share of its minimum rate was held back by something other than the throttle. */
const MIN_RATE_REACHED = 0.8;
/** The backlog, as a share of the bytes scanned, up to which the throttle alone sets the scan's rate. */
const MAX_BACKLOG_SHARE = 1 / 4;
/** Lock key that serializes rate-limited copies. No shard has id 0. */
const RATE_LIMITED_COPIES = 0;

export class BatchCopy {
  readonly #context: BatchContext;
  readonly #lock: CutoverLock;
  readonly #progress: ProgressRecorder;
  /** Rises while writers outrun the copy. From 2, writes are delayed. */
  #pressure = 0;
  /** The rate that the copy needs to outrun the writers, whatever the throttle allows. */
  #minRowsPerS = 0;
  /** The rate that keeps the scan ahead of writers who rewrite much of the batch. */
  #leadRowsPerS = 0;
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
    for (let last: Copied | null = null; ;) {
      const { bytes: bytesBefore } = this.#progress;
      const copied = await this.#copyNextRecords();
      if (copied?.kind !== 'copied') return copied;
      const { scan } = copied;
      if (scan === undefined) throw new Error('invariant: a bulk copy did not report its progress');
      const dirtied = copied.left - (last ?? copied).left;
      await this.#progress.add(scan, { ...copied, dirtiedBytes: copied.leftBytes - (last ?? copied).leftBytes });
      last = copied;
      this.#keepLead(copied);
      if (scan.cursor === null) return copied;
      const allowed = this.#dirtyKeysAllowed(this.#progress.bytes, scan);
      if (copied.left > allowed) {
        // The scan must advance so fast that the allowance grows faster than the dirty keys.
        const earned = Math.max(1, allowed - this.#dirtyKeysAllowed(bytesBefore, scan));
        this.#speedUp(copied, (copied.records * Math.max(0, dirtied)) / earned);
      } else {
        this.#pressure = Math.max(0, this.#pressure - 1);
        if (this.#pressure === 0) this.#minRowsPerS = 0;
      }
    }
  }

  /**
   * Under a low rate limit, a call can wait for minutes before it sends one large value. So if the plan's limit changes,
   * the call is abandoned and repeated with the new limit. Pages that it still sends are harmless duplicates.
   */
  async #copyNextRecords(): Promise<CopyOutcome> {
    const { scope, batch, untilPlanEnds } = this.#context;
    const currentRate = (): number | null => scope.runningPlan(batch.plan)?.maxRate ?? null;
    for (;;) {
      const maxRate = currentRate();
      const limit = { deadlineMs: null, cancelled: () => untilPlanEnds.cancelled() || currentRate() !== maxRate };
      const copied = await this.#copy({ since: null, cursor: this.#progress.cursor, throttled: true, maxRate }, limit);
      if (copied !== null || untilPlanEnds.cancelled()) return copied;
    }
  }

  /**
   * A scan that is no faster than the writers is in vain, because the catch-up must then copy everything again. Their
   * highest rate counts, since they appear to slow down once most of the keys that they write are already dirty.
   */
  #keepLead({ leftBytes }: Copied): void {
    const { bytes, writersRowsPerS } = this.#progress;
    const isBehind = leftBytes > MAX_BACKLOG_SHARE * bytes;
    this.#leadRowsPerS = isBehind ? Math.max(this.#leadRowsPerS, Math.ceil(2 * writersRowsPerS)) : 0;
  }

  /**
   * Responds to a call that should have copied `neededRecords`. Writers are slowed only if a higher minimum rate cannot
   * help, because the call did not reach the current one.
   * @returns true if the pressure was raised
   */
  #speedUp({ records, tookMs }: Copied, neededRecords: number): boolean {
    const perSecond = (count: number): number => (1_000 * count) / Math.max(1, tookMs);
    const wasThrottled = this.#pressure > 0 && perSecond(records) >= MIN_RATE_REACHED * this.#minRowsPerS;
    this.#minRowsPerS = Math.max(this.#minRowsPerS, Math.ceil(RATE_MARGIN * perSecond(neededRecords)));
    if (!wasThrottled) this.raisePressure();
    return !wasThrottled;
  }

  /**
   * The number of dirty keys above which writers are slowed. It grows with the scan from an eighth to three quarters of
   * the limit that aborts the batch, so that the scan ends before that limit is reached.
   */
  #dirtyKeysAllowed(scannedBytes: number, { totalBytes }: ScanProgress): number {
    const progress = Math.min(1, scannedBytes / Math.max(1, totalBytes));
    return (this.#context.scope.settings.dirtyKeysMax * (1 + 5 * progress)) / 8;
  }

  /**
   * Copies changes until few are left. A call gains on the writers if they change at most half as many records as it
   * copies; one that does not speeds the copy up.
   */
  async #catchUp(first: Copied, pauseMs: number): Promise<CopyOutcome> {
    const { scope, untilPlanEnds } = this.#context;
    const { cutoverThreshold, catchUpPassesMax } = scope.settings;
    let last = first;
    for (let losses = 0; last.left > cutoverThreshold && losses < catchUpPassesMax;) {
      const throttled = last.left >= MIN_THROTTLED_CHANGES.records || last.leftBytes >= MIN_THROTTLED_CHANGES.bytes;
      const copied = await this.copyChanges(last.changeCursor, untilPlanEnds, throttled);
      if (copied?.kind !== 'copied') return copied;
      const dirtied = copied.records + copied.left - last.left;
      const dirtiedBytes = copied.bytes + copied.leftBytes - last.leftBytes;
      last = copied;
      if (throttled) await this.#progress.addChanges({ ...copied, dirtiedBytes });
      if (2 * dirtied < copied.records) continue;
      // The backlog no longer shrinks, but it may be small enough: a cutover takes about as long as this call, plus the
      // Freeze.
      if (2 * copied.tookMs <= pauseMs) break;
      if (!throttled) this.raisePressure();
      if (!throttled || this.#speedUp(copied, 2 * dirtied)) losses++;
    }
    return last;
  }

  async #copy(
    what: Omit<CopyRequest, 'from' | 'to' | 'move' | 'slots' | 'minRowsPerS' | 'writeDelayMs'>,
    limit: RetryLimit,
  ): Promise<CopyOutcome> {
    const { scope, batch, trace } = this.#context;
    const { from, to, move, slots } = batch;
    const writeDelayMs = WRITE_DELAYS_MS[this.#pressure]!;
    const minRowsPerS = Math.max(this.#minRowsPerS, this.#leadRowsPerS);
    const request = { from, to, move, slots, ...what, minRowsPerS, writeDelayMs };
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
      setStall: (reason) => context.setStall(context.stall !== null || context.nowMs < endMs ? reason : null),
    };
    const call = (limitMs: number) => scope.shards.copy(request, limitMs);
    return scope.retry(listener, call, context.within(timeoutMs, limit), timeoutMs).finally(() => release?.());
  }
}
