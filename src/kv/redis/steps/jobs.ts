/**
 * A *job* is what a connection submits to the executor: consecutive *steps*, each of which is a command, a script or a
 * MULTI block. `JobQueue` chooses the jobs that share one `OptimisticCommit`, and passes their results back.
 */

import type { Caller } from '../../api/auth/access.ts';
import type { Writer } from '../../api/auth/audited-write.ts';
import type { Allowance } from '../../api/limits/allowance.ts';
import { MAX_TXN_KEYS } from '../../api/limits/cluster-limits.ts';
import type { Span } from '../../api/telemetry/tracing.ts';
import type { ServeContext } from '../commands/definition.ts';
import type { Bytes } from '../protocol/reply.ts';
import { hasFailed, plainResult, type Step, type StepResult } from './step.ts';

/** Steps share a commit up to this total size of their arguments. */
export const MAX_SHARED_BYTES = 1_048_576;
/** The least time that a healthy shard gets to respond, even if waiting for another shard has used up the timeout. */
export const MIN_ATTEMPT_MS = 1_000;
/** A deadline this close counts as reached. The time left is too short for another attempt. */
export const DEADLINE_SLACK_MS = 200;
const WIDE_KEY_MS = 0.2;

/**
 * Returns the time that a step gets beyond its timeout for the keys that exceed `MAX_TXN_KEYS`. The steps with the most
 * keys take seconds even on a healthy cluster.
 */
export const extraTimeoutMs = ({ names }: Step): number => WIDE_KEY_MS * Math.max(0, names.length - MAX_TXN_KEYS);

/** The connection that waits for a job. */
export interface Requester extends Pick<ServeContext, 'inTurn'> {
  readonly caller: Caller;
  readonly allowance: Allowance;
  readonly span: Span | undefined;
  readonly isCancelled: () => boolean;
}

/** Consecutive steps of one connection. */
export interface Job {
  /** The executor may drop steps from the end. The connection then submits those again. */
  steps: readonly Step[];
  readonly requester: Requester;
  /** False once the job has had its try as a direct call to the store, or is known to be a slow script. */
  mayRunDirectly: boolean;
  /** True for a MULTI block that only writes, and so could be a direct call. See `directBlock`. */
  isPlainBlock?: boolean;
  /** The monotonic time at which the job fails. The wait in a queue counts towards it. */
  deadlineMs: number;
  /** See `Executor.run`. */
  readonly resolve: (results: readonly StepResult[]) => void;
  readonly reject: (error: unknown) => void;
}

/** Returns the key names of the job's steps. Failed steps are left out, since their keys may be on a lost shard. */
export const namesOf = ({ steps }: Job): Bytes[] =>
  ([] as Bytes[]).concat(...steps.map((step) => (hasFailed(step) ? [] : step.names)));

/** The jobs of one optimistic commit. Active jobs take part in it, and waiting jobs may join it or run later. */
export class JobQueue {
  readonly waiting: Job[];
  readonly active: Job[] = [];
  /** The steps of the active jobs, in order. */
  steps: readonly Step[] = [];
  /** The key names of all jobs that were admitted, and the size of their arguments. `truncate` reduces neither. */
  readonly names = new Set<Bytes>();
  bytes = 0;
  #wasTruncated = false;

  constructor(waiting: Job[]) {
    this.waiting = waiting;
  }

  /** True if no connection waits for the result of an active job any more. */
  readonly isCancelled = (): boolean => this.active.every(({ requester }) => requester.isCancelled());

  /** The sender of the commit's writes. The active jobs have one token, but may come from several addresses. */
  get writer(): Writer {
    const { caller } = this.active[0]!.requester;
    if (this.active.every(({ requester }) => requester.caller.address === caller.address)) return caller;
    return { address: undefined, auditWrite: (write) => caller.auditWrite(write, false) };
  }

  /** The earliest deadline of the active jobs. */
  get deadlineMs(): number {
    return this.active.reduce((earliest, job) => Math.min(earliest, job.deadlineMs), Number.POSITIVE_INFINITY);
  }

  /**
   * Activates waiting jobs in order, as long as the commit has at most `maxNames` keys and `MAX_SHARED_BYTES` of
   * arguments. The first job is admitted whatever its size.
   */
  admit(maxNames: number): void {
    while (this.waiting.length > 0 && !this.#wasTruncated) {
      const { steps } = this.waiting[0]!;
      const newNames = namesOf(this.waiting[0]!).filter((name) => !this.names.has(name));
      const bytes = steps.reduce((sum, step) => sum + step.bytes, this.bytes);
      if (this.active.length > 0 && (this.names.size + new Set(newNames).size > maxNames || bytes > MAX_SHARED_BYTES))
        break;
      for (const name of newNames) this.names.add(name);
      this.bytes = bytes;
      this.active.push(this.waiting.shift()!);
    }
    this.steps = this.active.flatMap(({ steps }) => steps);
  }

  /**
   * Reduces the commit to its first `count` steps, and admits no further jobs. A job that loses all of its steps waits
   * again. A job that loses some steps gets fewer results, and its connection submits those steps again.
   */
  truncate(count: number): void {
    let kept = 0;
    for (let left = count; left > 0; kept++) {
      const job = this.active[kept]!;
      job.steps = job.steps.slice(0, left);
      left -= job.steps.length;
    }
    this.waiting.unshift(...this.active.splice(kept));
    this.steps = this.steps.slice(0, count);
    this.#wasTruncated = true;
  }

  /**
   * Ends the commit after an error that has failed some steps. A job with such a step returns to its connection, with
   * results for the failed steps at its start. The connection then decides how long the remaining steps may take. The
   * other jobs wait for the next commit.
   */
  abort(failed: ReadonlySet<Step>): void {
    const unaffected: Job[] = [];
    for (const job of this.active.splice(0)) {
      const { steps } = job;
      const liveAt = steps.findIndex((step) => !hasFailed(step));
      if (!steps.some((step) => failed.has(step))) unaffected.push(job);
      else job.resolve((liveAt < 0 ? steps : steps.slice(0, liveAt)).map((step) => plainResult(step, step.failure)));
    }
    this.waiting.unshift(...unaffected);
  }

  /** Passes each job its results, and ends the commit. Steps at the end that have no result run again later. */
  resolve(results: readonly StepResult[]): void {
    if (results.length < this.steps.length) this.truncate(results.length);
    let at = 0;
    for (const { steps, resolve } of this.active.splice(0)) {
      resolve(results.slice(at, at + steps.length));
      at += steps.length;
    }
  }
}
