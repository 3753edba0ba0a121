/**
 * Decides how the steps of a node's connections run. A single command with a counterpart in the store becomes a direct
 * call. A slow script runs alone. Any other job starts an optimistic commit, or queues behind a running one that writes one
 * of its keys, because the two would make each other fail. See docs/design/redis.md.
 */

import type { KvService } from '../../../api/index.js';
import { MAX_TXN_KEYS, REQUEST_TIMEOUT_MS } from '../../../api/limits/cluster-limits.js';
import { SHARED_COMMIT_LEVEL } from '../../../api/redis/redis-keys.js';
import type { DirectCall } from '../commands/definition.js';
import { findCommand } from '../commands/table.js';
import type { Snapshot } from '../keyspace/workspace.js';
import { type Bytes, errorReply, replyOf, toBuffer } from '../protocol/reply.js';
import { HotKeys, scriptsOf } from './contention.js';
import { directBlock, directReply } from './direct.js';
import { DirectBlocks } from './direct-blocks.js';
import { DEADLINE_SLACK_MS, extraTimeoutMs, type Job, JobQueue, namesOf, type Requester } from './jobs.js';
import { OptimisticCommit, type OptimisticCommitServices } from './optimistic-commit.js';
import { mayBeSlow, plainResult, type Step, type StepResult } from './step.js';
import { contextOf, Store } from './store.js';

interface ExecutorOptions extends Pick<OptimisticCommitServices, 'scripts' | 'valueBytes' | 'monotonicMs' | 'random'> {
  readonly kv: KvService;
  /** See `Store`. */
  readonly uniqueId: string;
}

const isKnownSlow = (step: Step): boolean => step.isSlow;

export class Executor {
  readonly commits = { applied: 0, conflict: 0 };
  readonly store: Store;
  readonly #services: OptimisticCommitServices;
  /** For each id from `#queueIdsOf`, the queue of the latest optimistic commit that is running with it. */
  readonly #queues = new Map<string, JobQueue>();
  readonly #blocks: DirectBlocks;

  constructor({ kv, uniqueId, ...services }: ExecutorOptions) {
    this.store = new Store(kv, uniqueId, services.monotonicMs, services.valueBytes);
    this.#blocks = new DirectBlocks(kv.peers, services.monotonicMs);
    const { scatteredKeys } = this.#blocks;
    const hotKeys = new HotKeys(services.monotonicMs);
    this.#services = { ...services, store: this.store, commits: this.commits, hotKeys, scatteredKeys };
  }

  /**
   * Runs a connection's steps in order, and resolves to the results of the first ones. The others must be submitted
   * again. There may be no results if a later step has been given a `failure`.
   * @param steps if there are several, they must have at most `MAX_TXN_KEYS` names
   */
  run(steps: readonly Step[], requester: Requester, timeoutMs: number): Promise<readonly StepResult[]> {
    const deadlineMs = this.#services.monotonicMs() + timeoutMs + extraTimeoutMs(steps[0]!);
    return new Promise((resolve, reject) =>
      this.#submit({ steps, requester, deadlineMs, mayRunDirectly: true, resolve, reject }),
    );
  }

  #leftMs({ deadlineMs }: Job): number {
    return Math.ceil(deadlineMs - this.#services.monotonicMs());
  }

  #submit(job: Job): void {
    if (this.#tryStartSlow(job, isKnownSlow) || this.#tryStartDirect(job)) return;
    const queueIds = this.#queueIdsOf(job);
    if (queueIds.length > 0 && !job.isPlainBlock) {
      const hot = namesOf(job).filter((name) => this.#services.hotKeys.includesAny([name]));
      if (hot.length > 0 && this.#hasSharedCommits) this.#blocks.keepInQueues(hot);
    }
    const busyId = queueIds.find((id) => this.#queues.has(id));
    // A running commit can take the whole timeout, so a job that has less time cannot wait for it.
    if (busyId === undefined || this.#leftMs(job) < REQUEST_TIMEOUT_MS - DEADLINE_SLACK_MS)
      this.#startCommit([job], queueIds);
    else this.#queues.get(busyId)!.waiting.push(job);
  }

  /** If the job's first step is slow, runs it alone and returns true. If a later one is, ends the job before it. */
  #tryStartSlow(job: Job, isSlow: (step: Step) => boolean): boolean {
    const slowAt = job.steps.findIndex(isSlow);
    if (slowAt > 0) job.steps = job.steps.slice(0, slowAt);
    if (slowAt !== 0) return false;
    // Without queue ids, no other job waits for it.
    this.#startCommit([{ ...job, steps: job.steps.slice(0, 1), mayRunDirectly: false }], []);
    return true;
  }

  /** If the job is one step that needs no snapshot, sends it to the store and returns true. */
  #tryStartDirect(job: Job): boolean {
    if (job.steps.length > 1 || !job.mayRunDirectly) return false;
    job.mayRunDirectly = false;
    const step = job.steps[0]!;
    // A pipeline reads before it writes, so that an outage ends in "not applied" instead of an unknown outcome.
    if (step.isSegmented && !step.isReadOnly) return false;
    const timeoutMs = this.#leftMs(job);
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

  get #hasSharedCommits(): boolean {
    return this.store.kv.requireLevel(SHARED_COMMIT_LEVEL, 'shared commits') === null;
  }

  #directBlock(job: Job, snapshot: Omit<Snapshot, 'keys'>): DirectCall | null {
    const step = job.steps[0]!;
    const call = directBlock(step, snapshot);
    job.isPlainBlock = call !== null;
    return call && this.#hasSharedCommits && this.#blocks.admit(step.names, this.#shardsOf(step.names)) ? call : null;
  }

  #shardsOf(names: readonly Bytes[]): string {
    return [...new Set(names.map((name) => this.store.kv.shardOf(toBuffer(name))))].sort().join();
  }

  /**
   * Returns an id for each key of a job that writes. Jobs with a common id may share a commit, so the id includes the
   * token and all shards of the job. Otherwise one job could fail because of another's grants or unavailable shard.
   */
  #queueIdsOf(job: Job): string[] {
    const { steps, requester } = job;
    if (steps.every(({ isReadOnly }) => isReadOnly)) return [];
    const names = namesOf(job);
    // A job with more keys shares no commit.
    if (names.length > MAX_TXN_KEYS) return [];
    const shards = this.#shardsOf(names);
    // The calls of a script that competes for undeclared keys probably have one of those in common.
    const scripts = scriptsOf(steps).filter((sha) => this.#services.hotKeys.includesAny([sha]));
    return [...names, ...scripts].map((name) => `${requester.caller.idempotencyScope}${shards} ${name}`);
  }

  #startCommit(jobs: Job[], queueIds: readonly string[]): void {
    const queue = new JobQueue(jobs);
    const commit = new OptimisticCommit(this.#services, queue);
    for (const id of queueIds) this.#queues.set(id, queue);
    void commit.run().then(() => {
      for (const id of queueIds) if (this.#queues.get(id) === queue) this.#queues.delete(id);
      // If one script in a queue was slow, others may be too, and each would delay all the jobs behind it.
      this.#startWaiting(queue.waiting, commit.hadSlowStep ? mayBeSlow : isKnownSlow);
    });
  }

  /** Starts the jobs that a commit has left. They join no other queue, or a job with several busy keys could starve. */
  #startWaiting(waiting: readonly Job[], isSlow: (step: Step) => boolean): void {
    const jobs = waiting.filter((job) => !this.#tryStartSlow(job, isSlow) && !this.#tryStartDirect(job));
    const queueIds = jobs.flatMap((job) => this.#queueIdsOf(job));
    if (jobs.length > 0) this.#startCommit(jobs, queueIds);
  }
}
