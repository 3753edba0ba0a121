/**
 * Drives a split until it is published or rolled back; `BatchRun` then cleans up as after a copy. The shards' side is
 * in docs/design/split.md.
 *
 *   running     Split, repeated until the new shard serves → publish.
 *   cancelling  Unfreeze → batch_aborted, or as above if the source has already committed the split.
 *
 * A split has no rounds, so a new leader simply repeats the step.
 */

import { FOREVER, type LeaderScope, type RetryLimit } from '../leader-scope.js';
import { type Batch, receiptOf, SPLIT_DEFERRED } from '../model/plan.js';
import { groupOf, shardName } from '../model/shard-map.js';
import type { SplitRequest, SplitResponse } from '../model/shard-port.js';
import { BatchContext, PLAN_ENDING } from './batch-context.js';

export class SplitRun {
  readonly #scope: LeaderScope;
  readonly #batch: Batch;
  readonly #request: SplitRequest;
  readonly #context: BatchContext;

  constructor(scope: LeaderScope, batch: Batch, onStalled: () => void) {
    const { from, to, move, slots } = batch;
    this.#scope = scope;
    this.#batch = batch;
    this.#request = { from, to, move, slots, members: groupOf(scope.controller.state().map()!, to)!.members };
    this.#context = new BatchContext(scope, batch, onStalled);
  }

  /** True while waiting for a shard. A stalled split does not count towards the concurrency limits. */
  get isStalled(): boolean {
    return this.#context.isStalled;
  }

  /** Resolves when the batch is published or no longer in flight. */
  run(): Promise<void> {
    return this.#context.trace.endWith(this.#run());
  }

  async #run(): Promise<void> {
    const limit = this.#context.within(this.#scope.settings.splitTimeoutMs);
    const reason = this.#batch.reason ?? (await this.#splitAndPublish(limit));
    if (reason === null || (await this.#context.trace.step('rollback', this.#rollBack(reason)))) return;
    const failure = await this.#splitAndPublish(FOREVER);
    if (failure !== null) throw new Error(`cannot complete a committed split: ${failure}`);
  }

  /** Returns null on success, or else the reason to roll back. */
  async #splitAndPublish(limit: RetryLimit): Promise<string | null> {
    const { from, to, move } = this.#batch;
    const response = await this.#context.trace.step('split', this.#split(limit));
    if (response === null) return limit.cancelled() ? PLAN_ENDING.reason : SPLIT_DEFERRED;
    if (response.kind === 'rejected') return `${shardName(response.shard)} rejected Split: ${response.reason.kind}`;
    const { frozen, installed, pauseMs } = response;
    if (pauseMs !== null) this.#scope.pauses?.record(pauseMs);
    const receipt = receiptOf(frozen, installed, pauseMs);
    await this.#context.trace.step('publish', this.#scope.propose({ kind: 'publish', move, receipt }));
    const fields = { event: 'shard_split', keys: frozen.keys, pause_ms: pauseMs };
    this.#context.trace.event('info', `${shardName(to)} was split off ${shardName(from)}`, fields);
    return null;
  }

  /** Returns any response but `busy`, or null if `limit` ends the retries. */
  async #split(limit: RetryLimit): Promise<SplitResponse | null> {
    const scope = this.#scope;
    const call = (timeoutMs: number) => scope.shards.split(this.#request, timeoutMs);
    for (let attempt = 1; ; attempt++) {
      const response = await scope.retry(this.#context, call, limit, scope.settings.splitTimeoutMs);
      if (response?.kind !== 'rejected' || response.reason.kind !== 'busy') return response;
      this.#context.setStalled(true);
      await scope.sleep(scope.backoffMs(attempt));
    }
  }

  /** Returns false if the source has committed the split, which is final. */
  async #rollBack(reason: string): Promise<boolean> {
    const scope = this.#scope;
    const { from, move, slots } = this.#batch;
    if ((await scope.propose({ kind: 'cancel_batch', move, reason })).kind !== 'ok') return true;
    const fence = (timeoutMs: number) => scope.shards.slotCommand(from, { kind: 'unfreeze', move, slots }, timeoutMs);
    const { kind } = (await scope.retry(this.#context, fence))!;
    if (kind === 'frozen') return false;
    if (kind !== 'ok' && kind !== 'ended') throw new Error(`${shardName(from)} rejected Unfreeze: ${kind}`);
    await scope.propose({ kind: 'batch_aborted', move, pauseMs: null });
    this.#context.trace.event('warn', 'rolled back a split', { reason });
    return true;
  }
}
