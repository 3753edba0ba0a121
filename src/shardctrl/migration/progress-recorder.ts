/**
 * Tracks the bulk copy of a batch. If it takes more than one call, the progress goes into the controller's log, for the
 * plan's status and so that the next controller leader can resume it.
 */

import type { BatchProgress } from '../model/plan.js';
import type { ScanProgress } from '../model/shard-port.js';
import { subtractSlots } from '../model/slot-ranges.js';
import type { BatchContext } from './batch-context.js';

export class ProgressRecorder {
  readonly #context: BatchContext;
  #progress: BatchProgress;
  /** True while the log holds a cursor. */
  #isResumable: boolean;
  #mayRecord = true;

  constructor(context: BatchContext) {
    const { progress } = context.batch;
    this.#context = context;
    this.#progress = progress ?? { cursor: null, keys: 0, bytes: 0, moveBytes: null };
    this.#isResumable = progress !== undefined;
  }

  /** Where the copy continues, or null to start at the beginning. */
  get cursor(): string | null {
    return this.#progress.cursor;
  }

  get bytes(): number {
    return this.#progress.bytes;
  }

  async add({ cursor, keys, bytes }: ScanProgress): Promise<void> {
    const before = this.#progress;
    this.#progress = { ...before, cursor, keys: before.keys + keys, bytes: before.bytes + bytes };
    if (cursor === null || !this.#mayRecord) return;
    this.#progress = { ...this.#progress, moveBytes: before.moveBytes ?? (await this.#measureMove()) };
    await this.#record();
  }

  /**
   * Clears the cursor in the controller's log. This must precede the first cutover: a new driver resumes a batch that
   * has a cursor at round 1, which is safe only if its slots have never been frozen.
   */
  async close(): Promise<void> {
    if (this.cursor !== null) throw new Error('invariant: a cutover before the bulk copy has finished');
    this.#mayRecord = false;
    if (this.#isResumable) await this.#record();
  }

  async #record(): Promise<void> {
    const { scope, batch } = this.#context;
    await scope.propose({ kind: 'batch_progress', move: batch.move, progress: this.#progress });
    this.#isResumable = this.cursor !== null;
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
