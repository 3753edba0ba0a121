/** What the steps of one batch share: its trace, whether it is stalled, and retried calls to its two shards. */

import { FOREVER, type LeaderScope, type RetryLimit, type StallListener } from '../leader-scope.ts';
import type { SlotBatch } from '../model/plan.ts';
import { shardName } from '../model/shard-map.ts';
import type { SlotCommand, SlotResponse } from '../model/shard-port.ts';
import { BatchTrace } from './batch-trace.ts';

export interface Abort {
  readonly kind: 'abort';
  readonly reason: string;
}

export const abort = (reason: string): Abort => ({ kind: 'abort', reason });

export const PLAN_ENDING = abort('the plan is ending');

export class BatchContext implements StallListener {
  readonly scope: LeaderScope;
  readonly batch: SlotBatch;
  readonly trace: BatchTrace;
  readonly untilPlanEnds: RetryLimit;
  /** What the batch is waiting for, or null while it makes progress. */
  stall: string | null = null;
  readonly #onStalled: () => void;
  readonly #latestCommitMs = new Map<number, number>();

  constructor(scope: LeaderScope, batch: SlotBatch, onStalled: () => void) {
    this.scope = scope;
    this.batch = batch;
    this.trace = new BatchTrace(scope, batch);
    this.untilPlanEnds = scope.untilPlanEnds(batch.plan);
    this.#onStalled = onStalled;
  }

  setStall(reason: string | null): void {
    const hasChanged = (reason === null) !== (this.stall === null);
    this.stall = reason;
    if (hasChanged) this.#onStalled();
  }

  get nowMs(): number {
    return this.scope.clock.monotonicMs();
  }

  /** How long the latest commits at the source and at the destination took together, as seen from the driver. */
  get commitsMs(): number {
    return this.#latestCommitMs.values().reduce((sum, tookMs) => sum + tookMs, 0);
  }

  /** Shortens `limit` so that it ends within `delayMs`. */
  within(delayMs: number, { deadlineMs, cancelled }: RetryLimit = this.untilPlanEnds): RetryLimit {
    return { deadlineMs: Math.min(deadlineMs ?? Number.POSITIVE_INFINITY, this.nowMs + delayMs), cancelled };
  }

  async isReady(shard: number, limit: RetryLimit): Promise<boolean> {
    const { shards } = this.scope;
    return (await this.scope.retry(this, (timeoutMs) => shards.ready(shard, timeoutMs), limit)) !== null;
  }

  /**
   * Waits until the destination accepts data and returns null. Aborts after a timeout, because the source accumulates
   * dirty keys in memory meanwhile.
   */
  async waitForDestination(): Promise<Abort | null> {
    const { to, plan } = this.batch;
    const { settings, shards } = this.scope;
    const { destinationTimeoutMs } = settings;
    const limit = this.within(destinationTimeoutMs);
    if ((await this.#commit(to, (timeoutMs) => shards.probeWritable(to, timeoutMs), limit)) !== null) return null;
    if (this.scope.isPlanEnding(plan)) return PLAN_ENDING;
    const symptom = `${shardName(to)} accepted no data for ${destinationTimeoutMs / 1000} s`;
    return abort(`${symptom}: it has no leader, or its disks are full`);
  }

  command<K extends SlotCommand['kind']>(kind: K): { kind: K; move: number; slots: SlotBatch['slots'] } {
    return { kind, move: this.batch.move, slots: this.batch.slots };
  }

  /**
   * Sends a command until the response is one of `expected` (null: anything but `busy`). Returns null if `limit` ends
   * the retries. An unexpected response is logged and retried, because proceeding could give a slot two owners.
   */
  async sendUntil(
    command: SlotCommand,
    shard: number,
    expected: readonly SlotResponse['kind'][] | null,
    limit: RetryLimit = FOREVER,
  ): Promise<SlotResponse | null> {
    const send = (timeoutMs: number) => this.scope.shards.slotCommand(shard, command, timeoutMs);
    for (let attempt = 1; ; attempt++) {
      const response = await this.#commit(shard, send, limit);
      if (response === null) return null;
      if (expected === null ? response.kind !== 'busy' : expected.includes(response.kind)) return response;
      if (response.kind !== 'busy') {
        this.trace.event(
          'error',
          `unexpected response ${response.kind} to ${command.kind} from ${shardName(shard)}; will retry`,
          {},
        );
      }
      this.setStall(`${shardName(shard)} responds to ${command.kind} with ${response.kind}`);
      await this.scope.sleep(this.scope.backoffMs(attempt));
    }
  }

  /** Retries a call that commits an entry, and times the attempt that succeeds. */
  #commit<T>(shard: number, call: (timeoutMs: number) => Promise<T>, limit: RetryLimit): Promise<T | null> {
    const timed = async (timeoutMs: number): Promise<T> => {
      const startedMs = this.nowMs;
      const response = await call(timeoutMs);
      this.#latestCommitMs.set(shard, this.nowMs - startedMs);
      return response;
    };
    return this.scope.retry(this, timed, limit);
  }
}
