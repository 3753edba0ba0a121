/**
 * Runs the Redis commands of a node's connections on the key-value store. Start here, and see docs/design/redis.md.
 *
 * A *step* is what takes effect atomically: a command, a script or a MULTI block. A connection submits its consecutive
 * steps as one *job*, which runs in one of three ways:
 *
 * - A single step that the store can execute itself, such as GET or SET, becomes a *direct call* to the store.
 * - A slow script gets an `OptimisticCommit` of its own, so that no other step waits for it.
 * - Any other job runs in an `OptimisticCommit`, which reads keys, computes writes, and commits them if the keys are
 *   unchanged. Two such commits that write the same key would make each other fail. So a job queues behind a running
 *   commit on any of its keys, and the queued jobs then share the next commit.
 */

import type { KvService } from '../../api/index.ts';
import { MAX_TXN_KEYS, REQUEST_TIMEOUT_MS } from '../../api/limits/cluster-limits.ts';
import type { DirectCall } from '../commands/definition.ts';
import { findCommand } from '../commands/table.ts';
import type { Snapshot } from '../keyspace/workspace.ts';
import { type Bytes, errorReply, replyOf, toBuffer } from '../protocol/reply.ts';
import { scriptsOf } from './contention.ts';
import { directBlock, directReply } from './direct.ts';
import { DirectBlocks } from './direct-blocks.ts';
import { DEADLINE_SLACK_MS, extraTimeoutMs, type Job, JobQueue, namesOf, type Requester } from './jobs.ts';
import { OptimisticCommit, type OptimisticCommitServices } from './optimistic-commit.ts';
import { RecentKeys } from './recent-keys.ts';
import { mayBeSlow, plainResult, type Step, type StepResult } from './step.ts';
import { contextOf, Store } from './store.ts';

interface ExecutorOptions extends Pick<OptimisticCommitServices, 'scripts' | 'valueBytes' | 'monotonicMs' | 'random'> {
  readonly kv: KvService;
  /** The prefix of this process's idempotency keys. See the constructor of `Store`. */
  readonly uniqueId: string;
}

const isKnownSlow = (step: Step): boolean => step.isSlow;

export class Executor {
  readonly commits = { applied: 0, conflict: 0 };
  readonly store: Store;
  readonly #services: OptimisticCommitServices;
  /** For each id from `#queueIdsOf`, the queue of the running commit that a job with this id waits for. */
  readonly #queues = new Map<string, JobQueue>();
  readonly #blocks: DirectBlocks;

  constructor({ kv, uniqueId, ...services }: ExecutorOptions) {
    this.store = new Store(kv, uniqueId, services.monotonicMs, services.valueBytes);
    this.#blocks = new DirectBlocks(kv.peers, services.monotonicMs);
    const { scatteredKeys } = this.#blocks;
    const hotKeys = new RecentKeys(services.monotonicMs);
    this.#services = { ...services, store: this.store, commits: this.commits, hotKeys, scatteredKeys };
  }

  /**
   * Runs a connection's steps in order. It may run only the first steps, and resolves to their results; the caller must
   * submit the remaining steps again. The results can even be empty, if an error has only set the `failure` of a later
   * step.
   * @param steps if there are several steps, they must name at most `MAX_TXN_KEYS` keys together
   */
  run(steps: readonly Step[], requester: Requester, timeoutMs: number): Promise<readonly StepResult[]> {
    const deadlineMs = this.#services.monotonicMs() + timeoutMs + extraTimeoutMs(steps[0]!);
    return new Promise((resolve, reject) =>
      this.#submit({ steps, requester, deadlineMs, mayRunDirectly: true, resolve, reject }),
    );
  }

  #remainingMs({ deadlineMs }: Job): number {
    return Math.ceil(deadlineMs - this.#services.monotonicMs());
  }

  #submit(job: Job): void {
    if (this.#tryStartSlow(job, isKnownSlow) || this.#tryStartDirect(job)) return;
    const queueIds = this.#queueIdsOf(job);
    // A job that writes and is not a plain MULTI block usually reads its keys first. It reserves the keys that other
    // writers compete for (see contention.ts), and a reservation has to wait for the direct calls in flight. So stop
    // running MULTI blocks on those keys as direct calls.
    if (queueIds.length > 0 && !job.isPlainBlock) {
      const hot = namesOf(job).filter((name) => this.#services.hotKeys.includesAny([name]));
      if (hot.length > 0) this.#blocks.keepInQueues(hot);
    }
    const busyId = queueIds.find((id) => this.#queues.has(id));
    // A running commit can take the whole request timeout. A job that has less time left could expire in the queue
    // without a single attempt, so it starts its own commit.
    if (busyId === undefined || this.#remainingMs(job) < REQUEST_TIMEOUT_MS - DEADLINE_SLACK_MS)
      this.#startCommit([job], queueIds);
    else this.#queues.get(busyId)!.waiting.push(job);
  }

  /**
   * If the job's first step is slow, runs that step alone and returns true. If a later step is slow, shortens the job
   * to the steps before it. The connection submits the dropped steps again.
   */
  #tryStartSlow(job: Job, isSlow: (step: Step) => boolean): boolean {
    const slowAt = job.steps.findIndex(isSlow);
    if (slowAt > 0) job.steps = job.steps.slice(0, slowAt);
    if (slowAt !== 0) return false;
    // The commit gets no queue ids, so no other job waits for it.
    this.#startCommit([{ ...job, steps: job.steps.slice(0, 1), mayRunDirectly: false }], []);
    return true;
  }

  /**
   * Tries to run the job as a direct call. Returns false if the job needs an optimistic commit instead. A job gets only
   * one try, and is submitted again if the call has changed nothing and its outcome does not determine the reply.
   */
  #tryStartDirect(job: Job): boolean {
    if (job.steps.length > 1 || !job.mayRunDirectly) return false;
    job.mayRunDirectly = false;
    const step = job.steps[0]!;
    // If the shard is down, a direct write ends with an unknown outcome. So a write from a pipeline runs in an
    // optimistic commit instead. If the shard seems unreachable, that commit tries a read first, and can report "not
    // applied" when the read fails.
    if (step.isSegmented && !step.isReadOnly) return false;
    const timeoutMs = this.#remainingMs(job);
    if (step.failure !== null || timeoutMs <= 0) return false;
    const { store, valueBytes } = this.#services;
    const args = step.calls[0]!;
    const snapshot = { nowMs: store.kv.unixMs(), valueBytes };
    let call: DirectCall | null | undefined;
    try {
      call = step.watched === null ? findCommand(args).direct?.(args, snapshot) : this.#directBlock(job, snapshot);
    } catch (error) {
      job.resolve([plainResult(step, replyOf(error))]);
      return true;
    }
    if (!call) return false;
    store
      .run(call.request, step, contextOf(job.requester, timeoutMs))
      .then((result) => {
        const reply = result.ok ? directReply(call, result.value, job.requester.allowance) : errorReply(result.error);
        if (reply === undefined) this.#submit(job);
        else job.resolve([plainResult(step, reply)]);
      })
      .catch(job.reject);
    return true;
  }

  /** Returns the direct call for a MULTI block, or null if the block cannot be one or is faster in a queue. */
  #directBlock(job: Job, snapshot: Omit<Snapshot, 'keys'>): DirectCall | null {
    const step = job.steps[0]!;
    const call = directBlock(step, snapshot);
    job.isPlainBlock = call !== null;
    return call && this.#blocks.admit(step.names, this.#shardsOf(step.names)) ? call : null;
  }

  /** Returns the shards of the keys as a string, which is equal for equal sets of shards. */
  #shardsOf(names: readonly Bytes[]): string {
    return [...new Set(names.map((name) => this.store.kv.shardOf(toBuffer(name))))].sort().join();
  }

  /**
   * Returns the ids of the queues in which the job may wait: one for each key, or no ids if the job only reads. Jobs
   * with a common id may share a commit, so an id also includes the job's access token and all of its shards. Otherwise
   * a job could fail because of another job's grants, or because of a shard that only another job needs.
   */
  #queueIdsOf(job: Job): string[] {
    const { steps, requester } = job;
    if (steps.every(({ isReadOnly }) => isReadOnly)) return [];
    const names = namesOf(job);
    // Jobs share a commit only up to this many keys, so a wider job would gain nothing from waiting.
    if (names.length > MAX_TXN_KEYS) return [];
    const shards = this.#shardsOf(names);
    // A script can use keys that it does not declare. If it has recently had a conflict on such a key, its calls
    // probably all use that key, so they queue by the script's SHA-1.
    const scripts = scriptsOf(steps).filter((sha) => this.#services.hotKeys.includesAny([sha]));
    return [...names, ...scripts].map((name) => `${requester.caller.idempotencyScope}${shards} ${name}`);
  }

  #startCommit(jobs: Job[], queueIds: readonly string[]): void {
    const queue = new JobQueue(jobs);
    const commit = new OptimisticCommit(this.#services, queue);
    for (const id of queueIds) this.#queues.set(id, queue);
    void commit.run().then(() => {
      for (const id of queueIds) if (this.#queues.get(id) === queue) this.#queues.delete(id);
      // If one script of this commit was slow, the waiting scripts may be slow too, and each would delay all jobs
      // behind it. So every script that has never been fast then runs alone.
      this.#startWaiting(queue.waiting, commit.hadSlowStep ? mayBeSlow : isKnownSlow);
    });
  }

  /**
   * Starts the jobs that were waiting for a commit that has ended. They do not queue behind any other running commit,
   * because a job with several busy keys could otherwise move from queue to queue forever.
   */
  #startWaiting(waiting: readonly Job[], isSlow: (step: Step) => boolean): void {
    const jobs = waiting.filter((job) => !this.#tryStartSlow(job, isSlow) && !this.#tryStartDirect(job));
    const queueIds = jobs.flatMap((job) => this.#queueIdsOf(job));
    if (jobs.length > 0) this.#startCommit(jobs, queueIds);
  }
}
