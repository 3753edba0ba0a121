/**
 * Tracks the bulk copy of a batch. If it takes more than one call, the progress goes into the controller's log, for the
 * plan's status and so that the next controller leader can resume it.
 */

import { type BatchProgress, type CopyOutlook, isResumable } from '../model/plan.ts';
import type { ScanProgress } from '../model/shard-port.ts';
import { subtractSlots } from '../model/slot-ranges.ts';
import type { BatchContext } from './batch-context.ts';

/** One call of a copy. */
interface Call {
  readonly records: number;
  readonly bytes: number;
  readonly tookMs: number;
  /** What writers added to the backlog meanwhile, and its size afterwards. */
  readonly dirtiedBytes: number;
  readonly leftBytes: number;
}

/** The time constant of the measured rates. It spans a probe of the throttle, but soon follows a change of speed. */
const RATE_WINDOW_MS = 5_000;
/** The driver speeds a copy up, or slows its writers, until it keeps about this share of its rate as a gain. */
const MIN_GAIN = 1 / 2;

export class ProgressRecorder {
  readonly #context: BatchContext;
  #progress: BatchProgress;
  /** What the log holds, if anything. */
  #logged: BatchProgress | undefined;
  /** Sums over the recent calls, in which older ones count less. */
  #recent = { records: 0, bytes: 0, dirtiedBytes: 0, tookMs: 0 };
  #mayRecord = true;

  constructor(context: BatchContext) {
    const { progress } = context.batch;
    this.#context = context;
    this.#progress = progress ?? { cursor: null, keys: 0, bytes: 0, moveBytes: null };
    this.#logged = progress;
  }

  /** Where the copy continues, or null to start at the beginning. */
  get cursor(): string | null {
    return this.#progress.cursor;
  }

  get bytes(): number {
    return this.#progress.bytes;
  }

  /** How many records per second the copy must send to move as many bytes as writers have recently changed. */
  get writersRowsPerS(): number {
    const { records, bytes, dirtiedBytes, tookMs } = this.#recent;
    return bytes === 0 ? 0 : (1_000 * records * Math.max(0, dirtiedBytes)) / bytes / Math.max(1, tookMs);
  }

  async add({ cursor, keys, bytes }: ScanProgress, call: Call): Promise<void> {
    const before = this.#progress;
    this.#progress = {
      ...before,
      cursor,
      keys: before.keys + keys,
      bytes: before.bytes + bytes,
      outlook: this.#measure(call),
    };
    if (cursor === null || !this.#mayRecord) return;
    this.#progress = { ...this.#progress, moveBytes: before.moveBytes ?? (await this.#measureMove()) };
    await this.#record(this.#progress);
  }

  /** Updates the outlook during the catch-up. The logged cursor stays, so that the next driver can still resume. */
  async addChanges(call: Call): Promise<void> {
    const outlook = this.#measure(call);
    this.#progress = { ...this.#progress, outlook };
    if (this.#mayRecord && this.#logged !== undefined) await this.#record({ ...this.#logged, outlook });
  }

  #measure(call: Call): CopyOutlook {
    const decayed = (field: Exclude<keyof Call, 'leftBytes'>): number =>
      this.#recent[field] * Math.exp(-call.tookMs / RATE_WINDOW_MS) + call[field];
    this.#recent = {
      records: decayed('records'),
      bytes: decayed('bytes'),
      dirtiedBytes: decayed('dirtiedBytes'),
      tookMs: decayed('tookMs'),
    };
    const { bytes, dirtiedBytes, tookMs } = this.#recent;
    const gain = Math.min(1, Math.max(MIN_GAIN, 1 - dirtiedBytes / Math.max(1, bytes)));
    return {
      backlogBytes: call.leftBytes,
      bytesPerS: Math.round((1_000 * gain * bytes) / Math.max(1, tookMs)),
    };
  }

  /**
   * Clears the cursor in the controller's log. This must precede the first cutover: a new driver resumes a batch that
   * has a cursor, or a split without progress, at round 1, which is safe only if its slots have never been frozen.
   */
  async close(): Promise<void> {
    if (this.cursor !== null) throw new Error('invariant: a cutover before the bulk copy has finished');
    this.#mayRecord = false;
    const { batch } = this.#context;
    if (isResumable({ ...batch, ...(this.#logged && { progress: this.#logged }) })) await this.#record(this.#progress);
  }

  async #record(progress: BatchProgress): Promise<void> {
    const { scope, batch } = this.#context;
    await scope.propose({ kind: 'batch_progress', move: batch.move, progress });
    this.#logged = progress;
  }

  async #measureMove(): Promise<number | null> {
    const { scope, batch } = this.#context;
    const move = scope.runningPlan(batch.plan)?.moves.find(({ id }) => id === batch.planMove);
    if (move === undefined) return null;
    const left = subtractSlots(move.slots, move.moved);
    const stats = await scope.tryCall((timeoutMs) => scope.shards.slotStats(move.from, left, timeoutMs));
    return stats?.reduce((sum, { bytes }) => sum + bytes, move.bytes) ?? null;
  }
}
