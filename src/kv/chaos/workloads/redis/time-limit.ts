/** Checks the time limit of docs/redis.md: failing commands share one timeout, and successful ones add their time. */
import { type StepCall, WATCH_CONFLICT } from './calls.ts';
import { isWrite } from './pipelines.ts';

/** 8 s for an outage, and a last attempt on the other shards. */
const MAX_REPLY_MS = 10_000;

/** A pipeline that waits for its replies. */
export interface Wait {
  readonly node: string;
  readonly hasWrites: boolean;
  /** The time from which the limit counts. */
  sinceMs: number;
}

export class TimeLimit {
  /** By node, when it last served a write of any client. */
  readonly #writtenMs = new Map<string, number>();

  /** Records a reply, and returns by how much it has exceeded its limit. The result is negative if it was in time. */
  excessMs(wait: Wait, { input: { step }, outcome, error, returnMs }: StepCall): number {
    const [verb] = step.commands[0]!.args;
    const hasFlushed = verb === 'FLUSHDB' && outcome !== 'rejected';
    const wasServed = verb !== 'SELECT' && (outcome === 'committed' || error === WATCH_CONFLICT);
    // FLUSHDB has a timeout for listing the keys, and one for each pass of deletions that follows some progress.
    const limitMs = MAX_REPLY_MS * (hasFlushed ? 3 : wasServed ? 2 : 1);
    // A write may queue behind those of other connections, and its timeout starts over when they succeed.
    const sinceMs = Math.max(wait.sinceMs, wait.hasWrites ? (this.#writtenMs.get(wait.node) ?? 0) : 0);
    if (wasServed || hasFlushed) wait.sinceMs = returnMs;
    if (wasServed && step.commands.some(isWrite)) this.#writtenMs.set(wait.node, returnMs);
    return returnMs - sinceMs - limitMs;
  }
}
