/** The work that connections submit to the executor, and the choice of the jobs that share a commit. */

import type { Caller } from '../../../api/auth/access.js';
import type { Allowance } from '../../../api/limits/allowance.js';
import { MAX_TXN_KEYS } from '../../../api/limits/cluster-limits.js';
import type { Span } from '../../../api/telemetry/tracing.js';
import type { ServeContext } from '../commands/definition.js';
import type { Bytes } from '../protocol/reply.js';
import { hasFailed, plainResult, type Step, type StepResult } from './step.js';

/** Steps share a commit up to this total size of their arguments. */
export const MAX_SHARED_BYTES = 1_048_576;
/** What a healthy shard is given to respond, even if an outage elsewhere has used up the timeout. */
export const MIN_ATTEMPT_MS = 1_000;
/** A deadline this close counts as reached. The time left is too short for another attempt. */
export const DEADLINE_SLACK_MS = 200;
const WIDE_KEY_MS = 0.2;

/** Returns the time that a wide step gets beyond its timeout. The widest take seconds even on a healthy cluster. */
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
  /** False once the first step has been offered to `Command.direct`, or is known to be a slow script. */
  mayRunDirectly: boolean;
  /** True for a MULTI block that could be a direct call, because it only writes. */
  isPlainBlock?: boolean;
  /** Monotonic time. It includes the wait in a queue. */
  deadlineMs: number;
  /** See `Executor.run`. */
  readonly resolve: (results: readonly StepResult[]) => void;
  readonly reject: (error: unknown) => void;
}

/** Returns the names of the steps that have not failed. The others' keys may be on an unavailable shard. */
export const namesOf = ({ steps }: Job): Bytes[] =>
  ([] as Bytes[]).concat(...steps.map((step) => (hasFailed(step) ? [] : step.names)));

/** The jobs of one optimistic commit: the active ones take part in it, and the waiting ones may join it or run after it. */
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

  readonly isCancelled = (): boolean => this.active.every(({ requester }) => requester.isCancelled());

  /** The earliest deadline of the active jobs. */
  get deadlineMs(): number {
    return this.active.reduce((earliest, job) => Math.min(earliest, job.deadlineMs), Number.POSITIVE_INFINITY);
  }

  /** Activates waiting jobs in order, up to `maxNames` and `MAX_SHARED_BYTES` in total. The first job always fits. */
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

  /** Keeps only the first `count` steps, and admits no more. Jobs that have none of those steps wait again. */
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
   * Ends the commit after an error. Jobs in which it has failed a step return to their connections, which decide how
   * long the remaining steps may take. The other jobs wait again.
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

  /** Passes the results of the first steps to their jobs. Afterwards no job is active. */
  resolve(results: readonly StepResult[]): void {
    if (results.length < this.steps.length) this.truncate(results.length);
    let at = 0;
    for (const { steps, resolve } of this.active.splice(0)) {
      resolve(results.slice(at, at + steps.length));
      at += steps.length;
    }
  }
}
