/** Decides how the steps of a node's connections run: directly, or in which group. See docs/design/redis.md. */

import type { KvOutcome, KvService } from '../../../api/index.js';
import { UNCOUNTED_BYTES } from '../../../api/limits/allowance.js';
import type { Result } from '../../../api/result.js';
import type { DirectCall } from '../commands/definition.js';
import { findCommand } from '../commands/table.js';
import { errorReply, type Reply, replyOf, toBuffer } from '../protocol/reply.js';
import { failedResult, Group, type GroupServices, type Job, type Requester } from './group.js';
import { HotKeys } from './hot-keys.js';
import { mayBeSlow, type Step, type StepResult } from './step.js';
import { bytesFound, contextOf, Store } from './store.js';

export interface ExecutorOptions extends Pick<GroupServices, 'scripts' | 'valueBytes' | 'monotonicMs'> {
  readonly kv: KvService;
  /** See `Store`. */
  readonly uniqueId: string;
}

export class Executor {
  readonly commits = { applied: 0, conflict: 0 };
  readonly store: Store;
  readonly #services: GroupServices;
  /** The latest running group for each entry of `#linesOf`. */
  readonly #running = new Map<string, Group>();

  constructor({ kv, uniqueId, ...services }: ExecutorOptions) {
    this.store = new Store(kv, uniqueId);
    this.#services = {
      ...services,
      store: this.store,
      commits: this.commits,
      hotKeys: new HotKeys(services.monotonicMs),
    };
  }

  /**
   * Runs a connection's steps in order. Resolves to the results of at least the first; the others have had no effect.
   * Together they must have at most `MAX_TXN_KEYS` names.
   */
  run(steps: readonly Step[], requester: Requester): Promise<readonly StepResult[]> {
    return new Promise((resolve, reject) => this.#submit({ steps, requester, wasAlone: false, resolve, reject }));
  }

  #submit(job: Job): void {
    if (this.#runsAlone(job)) return;
    const lines = this.#linesOf(job);
    const group = this.#running.get(lines.find((line) => this.#running.has(line)) ?? '');
    if (group === undefined) this.#start([job]);
    else group.waiting.push(job);
  }

  /**
   * Starts the job and returns true, if it is a direct call or a slow script.
   * @param followsSlow if one script in a line was slow, others may be, and each would hold up the rest of the line
   */
  #runsAlone(job: Job, followsSlow = false): boolean {
    const slow = job.steps.findIndex((step) => step.isSlow || (followsSlow && mayBeSlow(step)));
    if (slow >= 0) job.steps = job.steps.slice(0, Math.max(1, slow));
    if (slow === 0) this.#start([{ ...job, wasAlone: true }], []);
    if (slow === 0 || job.steps.length > 1 || job.wasAlone) return slow === 0;
    job.wasAlone = true;
    return this.#runsDirectly(job);
  }

  #runsDirectly(job: Job): boolean {
    const step = job.steps[0]!;
    if (step.watched !== null || step.failure !== null) return false;
    const { store, valueBytes } = this.#services;
    const args = step.calls[0]!;
    let call: DirectCall | null | undefined;
    try {
      call = findCommand(args).direct?.(args, { nowMs: store.kv.unixMs(), valueBytes });
    } catch (error) {
      job.resolve([failedResult(step, replyOf(error))]);
      return true;
    }
    if (!call) return false;
    store.run(call.request, step, contextOf(job.requester)).then((result) => {
      const reply = directReply(call, result, job.requester);
      if (reply === undefined) this.#submit(job);
      else job.resolve([{ reply, database: step.database, accesses: null }]);
    }, job.reject);
    return true;
  }

  /**
   * Steps that write the same key would make each other's commits fail, so they wait in a line and then share a commit.
   * They must have the same token and the same shards, or one could be failed by the grants or the outage of another.
   */
  #linesOf({ steps, requester }: Job): string[] {
    if (steps.every(({ isReadOnly }) => isReadOnly)) return [];
    const names = steps.flatMap((step) => step.names);
    const shards = [...new Set(names.map((name) => this.store.kv.shardOf(toBuffer(name))))].sort();
    return names.map((name) => `${requester.caller.idempotencyScope}${shards} ${name}`);
  }

  #start(jobs: Job[], lines = jobs.flatMap((job) => this.#linesOf(job))): void {
    const group = new Group(this.#services, jobs);
    for (const line of lines) this.#running.set(line, group);
    void group.run().then(() => {
      for (const line of lines) if (this.#running.get(line) === group) this.#running.delete(line);
      // They do not wait in another line, because a job with several busy keys might never leave those.
      const next = group.waiting.filter((job) => !this.#runsAlone(job, group.hadSlowStep));
      if (next.length > 0) this.#start(next);
    });
  }
}

/** Returns undefined if the step must run in a group. A group waits for memory, should a value not fit. */
function directReply(call: DirectCall, result: Result<readonly KvOutcome[]>, requester: Requester): Reply | undefined {
  if (!result.ok) return errorReply(result.error);
  const bytes = bytesFound(result.value);
  if (result.value.length === 0) return undefined;
  if (bytes <= UNCOUNTED_BYTES) return call.reply(result.value);
  const reservation = requester.allowance.reservation('redis');
  reservation.record(bytes);
  const reply = reservation.trySet(bytes) ? call.reply(result.value) : undefined;
  if (reply === undefined) reservation.set(0);
  return reply;
}
