/**
 * Makes the commands of a pipeline share one timeout during an outage. They run in batches, and each batch would
 * otherwise wait for the whole timeout again. A deadline from the time of arrival would also fail a healthy pipeline
 * that is merely long, so only the time that is lost to an outage counts. See docs/design/redis.md.
 */
import { REQUEST_TIMEOUT_MS } from '../../api/limits/cluster-limits.ts';
import { type Bytes, type ErrorReply, errorReply, isTransient, type Reply } from '../protocol/reply.ts';
import { wantsNotifications } from '../pubsub/audience.ts';
import { DEADLINE_SLACK_MS, extraTimeoutMs, MIN_ATTEMPT_MS } from '../steps/jobs.ts';
import { hasFailed, type Step, type StepResult, usesKeys } from '../steps/step.ts';
import { isOnShard, type Store, unreachableError } from '../steps/store.ts';
import type { Call } from './block.ts';

/** A batch that ends sooner has not run into a timeout. The shortest is that for memory: half of `MIN_ATTEMPT_MS`. */
const MIN_WAIT_MS = 400;
/** A leader may still accept a write for this long after its deadline, because the nodes' clocks differ. */
const LATE_WRITE_MS = 2_000;
const OUT_OF_TIME = errorReply({
  code: 'unavailable',
  detail: `earlier commands of this connection have used up the timeout of ${REQUEST_TIMEOUT_MS} ms`,
});
const BEHIND_UNKNOWN = errorReply({
  code: 'unavailable',
  detail: 'an earlier write of this connection has an unknown outcome, and could still overwrite this one',
});

/** The keys that a command may use: their names, or any. */
type Scope = readonly Bytes[] | 'any';

function scopeOf({ command, args, names }: Call): Scope {
  const kind = command.name === 'psubscribe' ? 'pattern' : command.name === 'subscribe' ? 'channel' : null;
  const startsWatch = kind !== null && args.some((name) => wantsNotifications(kind, name));
  return command.isDatabaseWide || startsWatch ? 'any' : names;
}

export class WaitBudget {
  readonly #store: Store;
  readonly #nowMs: () => number;
  /** For each unreachable shard, the monotonic time since which the pipeline has been waiting. */
  readonly #waitingSinceMs = new Map<number, number>();
  /** The total duration of the recent batches that have waited and then failed. */
  #lostMs = 0;
  #lostAtMs = 0;
  /** The writes with an unknown outcome, while they may still be on their way. */
  #unknown: { readonly names: ReadonlySet<Bytes> | 'any'; readonly untilMs: number }[] = [];

  constructor(store: Store, monotonicMs: () => number) {
    this.#store = store;
    this.#nowMs = monotonicMs;
  }

  /** Restores the whole timeout for a new pipeline. */
  reset(): void {
    if (this.#isUntouched) return;
    this.#waitingSinceMs.clear();
    this.#lostMs = 0;
    this.#unknown = [];
  }

  /** Fails the steps that have no time left, and calls `run` with the timeout of the others. */
  async runSteps(
    steps: readonly Step[],
    run: (timeoutMs: number) => Promise<readonly StepResult[]>,
  ): Promise<readonly StepResult[]> {
    const startMs = this.#nowMs();
    const timeoutMs = this.#isUntouched ? REQUEST_TIMEOUT_MS : this.#limit(steps, startMs);
    const failedBefore = steps.map(hasFailed);
    const results = await run(timeoutMs);
    const unknown: Step[] = [];
    let isLost = false;
    for (const [i, step] of steps.entries()) {
      const reply = results[i]?.reply ?? step.failure;
      if (failedBefore[i] || !isTransient(reply)) continue;
      isLost = true;
      if (reply.code === 'outcome_unknown' && !step.isReadOnly) unknown.push(step);
    }
    this.#record(startMs, timeoutMs, isLost);
    if (unknown.length === 0) return results;
    const names = unknown.some((step) => step.hasScript) ? 'any' : new Set(unknown.flatMap((step) => step.names));
    const deadlineMs = Math.max(startMs + timeoutMs + extraTimeoutMs(steps[0]!), this.#store.wideDeadlineMs);
    this.#unknown.push({ names, untilMs: Math.max(this.#nowMs(), deadlineMs) + LATE_WRITE_MS });
    return results;
  }

  /** Like `runSteps`, for a command that is not a step. */
  async serve(call: Call, run: (timeoutMs: number) => Promise<Reply>): Promise<Reply> {
    const scope = scopeOf(call);
    if (scope !== 'any' && scope.length === 0) return run(REQUEST_TIMEOUT_MS);
    const startMs = this.#nowMs();
    this.#refresh(startMs);
    const timeoutMs = this.#timeoutOf(scope, startMs);
    if (typeof timeoutMs !== 'number') return timeoutMs;
    if (['flushdb', 'flushall'].includes(call.command.name) && this.#mayBeOvertaken(scope)) return BEHIND_UNKNOWN;
    const reply = await run(timeoutMs);
    this.#record(startMs, timeoutMs, isTransient(reply));
    return reply;
  }

  get #isUntouched(): boolean {
    return this.#waitingSinceMs.size === 0 && this.#lostMs === 0 && this.#unknown.length === 0;
  }

  /** Fails the steps that must not be attempted, and returns the shortest timeout of the others. */
  #limit(steps: readonly Step[], nowMs: number): number {
    this.#refresh(nowMs);
    let shortestMs = REQUEST_TIMEOUT_MS;
    for (const step of steps) {
      if (hasFailed(step) || !usesKeys(step)) continue;
      const timeoutMs = this.#timeoutOf(step.names, nowMs);
      if (typeof timeoutMs !== 'number') step.failure = timeoutMs;
      else if (!step.isReadOnly && this.#mayBeOvertaken(step.hasScript ? 'any' : step.names))
        step.failure = BEHIND_UNKNOWN;
      else shortestMs = Math.min(shortestMs, timeoutMs);
    }
    return shortestMs;
  }

  /** Forgets what no longer applies. */
  #refresh(nowMs: number): void {
    const unreachable = this.#waitingSinceMs.size > 0 ? this.#store.kv.unreachableShards() : [];
    for (const shard of this.#waitingSinceMs.keys())
      if (!unreachable.includes(shard)) this.#waitingSinceMs.delete(shard);
    if (nowMs - this.#lostAtMs > REQUEST_TIMEOUT_MS) this.#lostMs = 0;
    this.#unknown = this.#unknown.filter(({ untilMs }) => untilMs > nowMs);
  }

  /** Returns the timeout of a command in milliseconds, or its reply if it has no time left. */
  #timeoutOf(scope: Scope, nowMs: number): number | ErrorReply {
    let timeoutMs = Math.max(MIN_ATTEMPT_MS, REQUEST_TIMEOUT_MS - this.#lostMs);
    for (const [shard, sinceMs] of this.#waitingSinceMs) {
      if (scope !== 'any' && !isOnShard(this.#store.kv, scope, shard)) continue;
      timeoutMs = Math.min(timeoutMs, sinceMs + REQUEST_TIMEOUT_MS - nowMs);
      if (timeoutMs <= DEADLINE_SLACK_MS) return errorReply(unreachableError(shard));
    }
    // The attempt beyond the timeout has failed too. Reject the backlog, but only briefly: a stream may never end.
    const isSpent = this.#lostMs >= REQUEST_TIMEOUT_MS + MIN_WAIT_MS && nowMs - this.#lostAtMs < MIN_ATTEMPT_MS;
    return isSpent ? OUT_OF_TIME : Math.ceil(timeoutMs);
  }

  /** True if an earlier write of one of the keys may still be on its way. */
  #mayBeOvertaken(scope: Scope): boolean {
    return this.#unknown.some(
      ({ names }) => names === 'any' || scope === 'any' || scope.some((name) => names.has(name)),
    );
  }

  /** @param isLost a command of the batch has failed because of an outage or overload */
  #record(startMs: number, timeoutMs: number, isLost: boolean): void {
    const endMs = this.#nowMs();
    if (endMs - startMs < MIN_WAIT_MS) return;
    for (const shard of this.#store.kv.unreachableShards())
      if (!this.#waitingSinceMs.has(shard)) this.#waitingSinceMs.set(shard, startMs - this.#lostMs);
    if (!isLost) return;
    // A batch that has overrun its timeout must not take the last attempt from the commands on healthy shards.
    this.#lostMs += Math.min(timeoutMs, endMs - startMs);
    this.#lostAtMs = endMs;
  }
}
