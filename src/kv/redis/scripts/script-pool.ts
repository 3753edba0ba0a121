/**
 * Runs scripts in two threads: first in one that allows a few milliseconds, and if that is too little, in one with the
 * real limit. So a script that never ends delays short ones only briefly. A third thread runs the commands that take
 * too long for the event loop. See docs/design/redis.md.
 */

import { REQUEST_TIMEOUT_MS } from '../../api/limits/cluster-limits.ts';
import { DECODED_FACTOR } from '../keyspace/collection.ts';
import { stepBytesMax } from '../keyspace/limits.ts';
import { excessOf, fetchedBytes, type Snapshot, Workspace } from '../keyspace/workspace.ts';
import { type ErrorReply, errorReply } from '../protocol/reply.ts';
import {
  isScriptUse,
  type Run,
  type ScriptRunner,
  type ScriptUse,
  type Step,
  type StoppedRun,
  stoppedRun,
} from '../steps/step.ts';
import type { ScriptJob } from './lua-session.ts';
import type { ScriptThread } from './script-thread.ts';
import type { ScriptWorkerData, WorkerResponse } from './script-worker.ts';

export const MAX_SCRIPT_MS = 1_000;
/** A step that needs more processor time is slow. */
const FAST_MS = 10;
/** The fast thread starts steps for this long after a request arrives. The remaining steps are sent again. */
const WINDOW_MS = 5;
/**
 * The fast thread's timeout is elapsed time, and interrupting a short script wastes its engine. So it is extended by a
 * multiple of the time that the thread has recently waited for a processor.
 */
const SLACK = { factor: 4, minMs: 3, maxMs: 400, halfLifeMs: 1_000 } as const;
/** The longest wait for the slow thread. With a script's time limit, it must stay below a command's timeout. */
export const MAX_WAIT_MS = 4_000;
const MIB = 1_048_576;
const FAST_ENGINES: ScriptWorkerData = { memoryBytes: 8 * MIB, enginesMax: 8 };
const PER_REQUEST = { jobsMax: 64, bytesMax: 262_144 } as const;

/** The node's limit on a value, and `excessOf` a job's snapshot. */
type Sizes = { readonly valueBytes: number; readonly excessBytes: number };

/** Returns the memory of a slow script. A value exists several times on its way through Lua, and so does its garbage. */
const memoryFor = ({ valueBytes, excessBytes }: Sizes): number =>
  12 * stepBytesMax(valueBytes) + 4 * MIB * Math.ceil(excessBytes / MIB);

/** Returns the time limit of a slow script. Passing the values of a large read through Lua takes time by itself. */
const timeLimitMs = ({ excessBytes }: Sizes): number =>
  MAX_SCRIPT_MS * Math.min(3, 1 + Math.ceil(excessBytes / (4 * MIB)));

const stopError = (reason: string): ErrorReply => ({ error: `ERR script stopped: ${reason}; nothing was applied` });
const stopErrors = (sizes: Sizes) => ({
  time: stopError(`the time limit is ${timeLimitMs(sizes)} ms`),
  memory: stopError(`the memory limit is ${Math.round(memoryFor(sizes) / MIB)} MiB`),
  stack: stopError('C stack overflow: calls or data are nested too deeply'),
  crash: stopError('its thread has failed'),
  busy: errorReply({ code: 'overloaded', detail: 'too many slow scripts are waiting on this node' }),
});
const STOPPING = errorReply({ code: 'unavailable', detail: 'the node is shutting down' });
const TIMED_OUT = errorReply({ code: 'unavailable', detail: 'the command timed out while it waited for a thread' });
const LONG_COMMANDS = errorReply({ code: 'overloaded', detail: 'this node has no time for such long commands' });
type StopReason = keyof ReturnType<typeof stopErrors>;

interface Waiting {
  readonly job: ScriptJob;
  readonly uses: readonly ScriptUse[];
  readonly bytes: number;
  readonly sizes: Sizes;
  readonly sinceMs: number;
  readonly isCancelled: () => boolean;
  readonly resolve: (run: Run) => void;
  /** How often the job timed out in the fast thread before it had used `FAST_MS` of processor time. */
  retries: number;
}

export interface ScriptPoolOptions {
  readonly createThread: (data: ScriptWorkerData) => Pick<ScriptThread, 'run' | 'end'>;
  readonly valueBytes: number;
  readonly monotonicMs: () => number;
  readonly random: () => number;
}

interface Queue {
  jobs: Waiting[];
  /** The client's last turn went to scripts that are known to be fast. */
  tookKnown: boolean;
  otherTurns: number;
}

interface Tier {
  readonly isSlow: boolean;
  readonly thread: Pick<ScriptThread, 'run' | 'end'>;
  /** By client, in the order of their turns. A connection has at most one job. */
  readonly queues: Map<string, Queue>;
  isRunning: boolean;
}

const usesOf = ({ scripts, failure }: Step): ScriptUse[] => (failure === null ? scripts.filter(isScriptUse) : []);

const isKnownFast = ({ uses }: Waiting): boolean => uses.every(({ script }) => script.wasFast);

const stoppedAt = ({ job }: Waiting, index: number): StoppedRun => stoppedRun(new Workspace(job.snapshot), index);

export class ScriptPool implements ScriptRunner {
  /** Counts the scripts that were stopped with an error, by reason. */
  readonly stops: Record<StopReason, number> = { time: 0, memory: 0, stack: 0, crash: 0, busy: 0 };
  readonly #options: ScriptPoolOptions;
  /** For fast scripts, for slow scripts, and for long commands. */
  readonly #tiers: readonly Tier[];
  readonly #seeds = new WeakMap<Step, number>();
  #slack = { ms: 0, atMs: 0 };
  #isStopping = false;
  #isClosed = false;

  constructor(options: ScriptPoolOptions) {
    this.#options = options;
    const memoryBytes = memoryFor({ excessBytes: 0, valueBytes: options.valueBytes });
    // Every command on a huge collection is a long one, and would decode it again unless the cache can hold it.
    const longCommands = { ...FAST_ENGINES, collectionBytes: DECODED_FACTOR * options.valueBytes };
    this.#tiers = [FAST_ENGINES, { memoryBytes, enginesMax: 0 }, longCommands].map((engines, i) => ({
      isSlow: i > 0,
      thread: options.createThread(engines),
      queues: new Map(),
      isRunning: false,
    }));
  }

  run(snapshot: Snapshot, steps: readonly Step[], client: string, isCancelled = () => false): Promise<Run> {
    const uses = steps.flatMap(usesOf);
    const readBytes = fetchedBytes(snapshot.keys);
    const sizes = { valueBytes: snapshot.valueBytes, excessBytes: excessOf(readBytes, snapshot.valueBytes) };
    // The values of a large read do not fit in the fast thread, and an attempt there would cost a second read.
    const isSlow = steps[0]!.isSlow || (steps.length === 1 && sizes.excessBytes > 0);
    const tier = this.#tiers[uses.length === 0 ? 2 : Number(isSlow)]!;
    const job = { snapshot, steps, seeds: steps.map((step) => this.#seedOf(step)) };
    const bytes = steps.reduce((sum, step) => sum + step.bytes, readBytes);
    return new Promise((resolve) => {
      const queue = tier.queues.get(client) ?? { jobs: [], tookKnown: false, otherTurns: 0 };
      queue.jobs.push({
        isCancelled,
        job,
        uses,
        bytes,
        sizes,
        sinceMs: this.#options.monotonicMs(),
        resolve,
        retries: 0,
      });
      tier.queues.set(client, queue);
      if (!tier.isRunning) void this.#drain(tier);
    });
  }

  /** Starts no more slow scripts, which would delay the node's shutdown. */
  stop(): void {
    this.#isStopping = true;
  }

  /** Fails the scripts that have not finished, and resolves once the threads have ended. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await Promise.all(this.#tiers.map(({ thread }) => thread.end()));
  }

  #seedOf(step: Step): number {
    const seed = this.#seeds.get(step) ?? Math.floor(this.#options.random() * 2 ** 30);
    this.#seeds.set(step, seed);
    return seed;
  }

  async #drain(tier: Tier): Promise<void> {
    tier.isRunning = true;
    // Round robin: a client with more jobs is inserted into the map again, so this loop reaches it after the others.
    for (const [client, queue] of tier.queues) {
      for (const other of tier.queues.values()) other.jobs = other.jobs.filter((job) => !this.#ends(tier, job));
      const left = queue.jobs.length === 0 ? [] : await this.#runJobs(tier, this.#takeJobs(tier, queue));
      queue.jobs.unshift(...left);
      tier.queues.delete(client);
      if (queue.jobs.length > 0) tier.queues.set(client, queue);
    }
    tier.isRunning = false;
  }

  /** Answers a job and returns true, if it should not wait any longer. */
  #ends(tier: Tier, waiting: Waiting): boolean {
    const isStopping = this.#isClosed || (tier.isSlow && this.#isStopping);
    // A job is also cancelled when its connections have closed, but nobody reads the reply then.
    if (isStopping || waiting.isCancelled()) {
      waiting.resolve({ ...stoppedAt(waiting, 0), error: isStopping ? STOPPING : TIMED_OUT });
      return true;
    }
    // Jobs in the fast thread wait long only while it starts, or on an overloaded machine.
    if (this.#options.monotonicMs() - waiting.sinceMs > (tier.isSlow ? MAX_WAIT_MS : REQUEST_TIMEOUT_MS)) {
      this.#fail(waiting, stoppedAt(waiting, 0), 'busy');
      return true;
    }
    // Another connection may have shown meanwhile that the script is slow.
    const isSlow = ({ script }: ScriptUse): boolean => script.wasSlow && !script.wasFast;
    if (tier.isSlow || !waiting.uses.some(isSlow)) return false;
    const index = waiting.job.steps.findIndex((step) => usesOf(step).some(isSlow));
    waiting.resolve(stoppedAt(waiting, index));
    return true;
  }

  /**
   * Removes the jobs for the next request from a client's queue. Turns alternate between scripts known to be fast and
   * the rest. The rest are taken from each end in turn, so that a new script need not wait for a burst of endless ones.
   */
  #takeJobs(tier: Tier, queue: Queue): Waiting[] {
    const known = tier.isSlow ? [] : queue.jobs.filter(isKnownFast);
    const others = tier.isSlow ? [...queue.jobs] : queue.jobs.filter((waiting) => !isKnownFast(waiting));
    queue.tookKnown = known.length > 0 && (others.length === 0 || !queue.tookKnown);
    if (!queue.tookKnown && queue.otherTurns++ % 2 === 1) others.reverse();
    const candidates = (queue.tookKnown ? known : others).slice(0, tier.isSlow ? 1 : PER_REQUEST.jobsMax);
    let bytes = 0;
    const taken = candidates.filter((waiting, i) => {
      bytes += waiting.bytes;
      return i === 0 || (bytes <= PER_REQUEST.bytesMax && waiting.uses[0]!.token === candidates[0]!.uses[0]!.token);
    });
    queue.jobs = queue.jobs.filter((waiting) => !taken.includes(waiting));
    return taken;
  }

  /** Returns the jobs that must run again. */
  async #runJobs(tier: Tier, taken: Waiting[]): Promise<Waiting[]> {
    const { retries, uses, sizes } = taken[0]!;
    // An endless script uses up the slack too, so one that has never been fast gets less.
    const slackMs = this.#slackMs() / (isKnownFast(taken[0]!) ? 1 : SLACK.factor);
    const fastTimeoutMs = Math.ceil((WINDOW_MS + FAST_MS) * 2 ** retries + slackMs);
    const result = await tier.thread.run({
      token: uses[0]?.token ?? '',
      jobs: taken.map(({ job }) => job),
      windowMs: WINDOW_MS + slackMs / 2,
      timeoutMs: tier.isSlow ? timeLimitMs(sizes) : Math.min(MAX_SCRIPT_MS, fastTimeoutMs),
      ...(uses.length > 0 && tier.isSlow && { memoryBytes: memoryFor(sizes) }),
      ...(uses.length === 0 && { windowMs: MAX_SCRIPT_MS, timeoutMs: REQUEST_TIMEOUT_MS }),
    });
    if (result === null) {
      for (const waiting of taken) this.#stop(tier, waiting, stoppedAt(waiting, 0), 'crash');
      return [];
    }
    for (const run of result.runs) this.#finish(taken.shift()!, run, !tier.isSlow || result.stepMs < FAST_MS, result);
    if (!tier.isSlow && (result.stop === null || result.stepMs < FAST_MS)) {
      const ms = Math.min(SLACK.maxMs, Math.max(this.#slackMs(), SLACK.factor * result.waitedMs));
      this.#slack = { ms, atMs: this.#options.monotonicMs() };
    }
    if (result.stop === null) return taken;
    const { cause, run } = result.stop;
    // On a busy machine, the time may have passed while the thread was not running.
    if (cause === 'time' && !tier.isSlow && result.stepMs < FAST_MS) taken[0]!.retries++;
    else this.#stop(tier, taken.shift()!, run, cause);
    return taken;
  }

  #slackMs(): number {
    const { ms, atMs } = this.#slack;
    return Math.max(SLACK.minMs, ms * 2 ** ((atMs - this.#options.monotonicMs()) / SLACK.halfLifeMs));
  }

  #finish(waiting: Waiting, run: Run, isFast: boolean, { invalid }: WorkerResponse): void {
    const steps = run.kind === 'completed' ? waiting.job.steps.slice(0, run.results.length) : [];
    for (const use of steps.flatMap(usesOf)) {
      use.wasSlow = !isFast;
      if (invalid.includes(use.script.sha)) use.script.isInvalid = true;
      else if (use.keyCount !== null && run.missing.length === 0) use.script[isFast ? 'wasFast' : 'wasSlow'] = true;
    }
    waiting.resolve(run);
  }

  /** Whatever has stopped a script in the fast thread, it gets another run in the slow one. */
  #stop(tier: Tier, waiting: Waiting, run: Run, reason: StopReason): void {
    if (run.kind !== 'stopped') throw new Error('invariant: an interrupted run has no results');
    // A script may loop only because a key was missing from its snapshot, so such a run does not mark it as slow.
    if (run.missing.length === 0) {
      const uses = usesOf(waiting.job.steps[run.index]!);
      for (const use of uses) use.wasSlow = true;
      if (uses.length === 1) uses[0]!.script.wasSlow = true;
    }
    if (tier.isSlow && run.error === null) this.#fail(waiting, run, reason);
    else waiting.resolve(run);
  }

  #fail({ resolve, uses, sizes }: Waiting, run: Run, reason: StopReason): void {
    if (run.missing.length === 0 && uses.length > 0) this.stops[reason]++;
    const error = uses.length > 0 ? stopErrors(sizes)[reason] : LONG_COMMANDS;
    resolve({ ...run, kind: 'stopped', index: 0, error });
  }
}
