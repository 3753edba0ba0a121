/**
 * Runs the steps of one or more connections in one commit, with optimistic concurrency. A round reads a snapshot, runs
 * the steps against it, and commits their writes if nothing that they read has changed. A round that cannot finish
 * changes what the next one does: it reads other keys, has fewer steps, or skips failed ones. See docs/design/redis.md.
 */
import { type Caller, toRead, toWrite } from '../../../api/auth/access.js';
import type { ApiError, RequestContext } from '../../../api/index.js';
import { READ_COPIES, type Reservation } from '../../../api/limits/allowance.js';
import { MAX_TXN_KEYS, REQUEST_TIMEOUT_MS } from '../../../api/limits/cluster-limits.js';
import { keyword } from '../commands/arguments.js';
import { runInTurn } from '../commands/definition.js';
import { findCommand } from '../commands/table.js';
import { subjectOf } from '../keyspace/channels.js';
import { requirementsFor } from '../keyspace/grants.js';
import { KEY_BYTES, stepBytesMax } from '../keyspace/limits.js';
import { INTERRUPTED, type Snapshot } from '../keyspace/workspace.js';
import { type Bytes, errorReply, toBuffer } from '../protocol/reply.js';
import { Contention, type ContentionServices } from './contention.js';
import { DEADLINE_SLACK_MS, type JobQueue, MIN_ATTEMPT_MS, type Requester } from './jobs.js';
import { countReceivers, probesOf } from './receivers.js';
import type { CompletedRun, Run, ScriptRunner, Step, StoppedRun } from './step.js';
import { hasFailed, plainResult, runSteps, usesKeys } from './step.js';
import { contextOf, isOnShard, typicalBytes, unreachableError, waitForRoom } from './store.js';

/** Commands that run for longer move to a thread. A wide step gets more time, because passing it on takes as long. */
const MAX_ON_LOOP = { ms: 100, msPerKey: 0.003 } as const;
const TIMED_OUT = `the command could not be completed within ${REQUEST_TIMEOUT_MS} ms`;

export interface OptimisticCommitServices extends ContentionServices {
  readonly scripts: ScriptRunner;
  readonly valueBytes: number;
  readonly monotonicMs: () => number;
  readonly random: () => number;
  /** Counts the commits by their result. */
  readonly commits: { applied: number; conflict: number };
}

/** A snapshot, and the memory that it takes. */
type Read = { readonly snapshot: Snapshot; readonly memoryBytes: number };

export class OptimisticCommit {
  /** True once a script has been stopped for being slow. */
  hadSlowStep = false;
  readonly #services: OptimisticCommitServices;
  readonly #jobs: JobQueue;
  /** All jobs have the same token, so the first job's connection stands for all of them in grants and limits. */
  readonly #requester: Requester;
  readonly #contention: Contention;
  readonly #memory: Reservation;
  /** The keys of the next snapshot. */
  #namesToRead: readonly Bytes[] = [];
  /** The keys whose values a run has needed. The others are read without their values, unless `#guessesValues`. */
  readonly #neededValues = new Set<Bytes>();
  /** Whether the values of all declared keys are fetched. A script usually needs them, and that saves it a round. */
  #guessesValues: boolean;
  /** The revisions on which a script has run to its end but missed keys. Empty after a conflict. */
  #restartedFrom: (readonly [Bytes, number | undefined])[] = [];
  /** Fixed, like the time, so that a script finds the keys that it derives from a random pick. */
  readonly #seed: number;
  /** The most memory that a round has needed. */
  #neededBytes = 0;
  /** The memory for the largest possible read, once the values have exceeded a smaller reservation. Otherwise 0. */
  #largeReadBytes = 0;
  /** The time that steps see. It is fixed until a commit, or a script that derives keys from it would always miss some. */
  #nowMs: number | null = null;
  #receivers: Snapshot['receivers'];
  /** True once a run has taken too long for the event loop. */
  #needsThread = false;

  constructor(services: OptimisticCommitServices, jobs: JobQueue) {
    jobs.admit(MAX_TXN_KEYS);
    this.#services = services;
    this.#jobs = jobs;
    this.#requester = jobs.active[0]!.requester;
    this.#contention = new Contention(services, jobs);
    this.#memory = this.#requester.allowance.reservation('redis');
    this.#seed = Math.floor(services.random() * 2 ** 32);
    this.#guessesValues = jobs.steps.some(({ hasScript }) => hasScript);
    // A first run on an empty snapshot shows which keys commands read. For scripts that extra run is too costly.
    if (this.#guessesValues) this.#namesToRead = [...jobs.names];
    // A commit that times out leaves the outcome of all its steps unknown, whereas a read fails only those on its shard.
    // So steps that only write wait for an unreachable shard by reading one of its keys.
    else if (jobs.steps.length > 1 || jobs.steps[0]!.isSegmented)
      this.#namesToRead = this.#unreachable().map(({ name }) => name);
  }

  /** Resolves once each job is settled, or is waiting in the queue again. */
  async run(): Promise<void> {
    const jobs = this.#jobs;
    try {
      while (jobs.active.length > 0) {
        if (jobs.steps.every(hasFailed)) jobs.resolve(jobs.steps.map((step) => plainResult(step, step.failure)));
        else if (this.#isOver(DEADLINE_SLACK_MS)) this.#onError(this.#timeoutError());
        else await this.#runRound();
      }
    } catch (error) {
      for (const { reject } of jobs.active) reject(error);
    } finally {
      this.#contention.release();
    }
  }

  readonly #isOver = (slackMs = 0): boolean =>
    this.#services.monotonicMs() + slackMs >= this.#jobs.deadlineMs || this.#jobs.isCancelled();

  /** Returns the unreachable shards that the jobs need, each with the name of one key. */
  #unreachable(): { shard: number; name: Bytes }[] {
    const { kv } = this.#services.store;
    return kv.unreachableShards().flatMap((shard) => {
      const name = [...this.#jobs.names].find((each) => isOnShard(kv, [each], shard));
      return name === undefined ? [] : { shard, name };
    });
  }

  /** Explains a deadline that has passed between two rounds, or in the queue. */
  #timeoutError(): ApiError {
    const [unreachable] = this.#unreachable();
    if (unreachable !== undefined) return unreachableError(unreachable.shard);
    return {
      code: 'unavailable',
      detail: this.#contention.hasConflicted ? `${TIMED_OUT}; its keys kept changing` : TIMED_OUT,
    };
  }

  async #runRound(): Promise<void> {
    const { monotonicMs } = this.#services;
    if (this.#contention.shouldReserve(this.#namesToRead, this.#jobs.steps)) {
      await this.#contention.reserve(this.#namesToRead, this.#context());
      // Jobs that have arrived during the wait join, unless they would add keys, which would not be reserved.
      this.#jobs.admit(this.#jobs.names.size);
    }
    const startMs = monotonicMs();
    const read = await this.#read();
    if (read === null) return;
    const run = await this.#evaluate(read);
    // A reservation must also last for the rounds that only find keys.
    if (run === null) this.#contention.roundMs += monotonicMs() - startMs;
    if (run === null || !this.#tryFit(read.memoryBytes + run.costBytes)) return;
    if (run.writes.length === 0) return this.#resolve(run);
    await this.#commit(read.snapshot, run);
    this.#contention.roundMs = monotonicMs() - startMs;
  }

  /** Reads the snapshot once there is memory for it. Returns null if another round is needed. */
  async #read(): Promise<Read | null> {
    const { store, valueBytes } = this.#services;
    const names = this.#namesToRead;
    const [memory, seed] = [this.#memory, this.#seed];
    // The first run of a wide step reads nothing, but already takes memory for each key.
    const keyCount = this.#jobs.names.size > MAX_TXN_KEYS ? this.#jobs.names.size : names.length;
    const { maxReadBytes } = store.kv;
    let reservedBytes = 0;
    const expected = (): number => {
      reservedBytes = Math.max(this.#neededBytes, this.#largeReadBytes, typicalBytes(memory, keyCount));
      return reservedBytes;
    };
    const failure = memory.trySet(expected()) ? null : await waitForRoom(memory, expected, this.#context());
    if (failure === null && names.length === 0)
      return { snapshot: { keys: new Map(), nowMs: store.kv.unixMs(), valueBytes, seed }, memoryBytes: 0 };
    const needsValue = (name: Bytes): boolean =>
      this.#neededValues.has(name) || (this.#guessesValues && this.#jobs.names.has(name));
    // Only a step that runs alone makes a large read. Several steps are divided instead, because a run ends once its
    // replies are large, and the values of the remaining steps would have been read in vain.
    const isAlone = this.#jobs.steps.filter((step) => !hasFailed(step)).length === 1;
    const roomBytes = Math.max(stepBytesMax(valueBytes, names.length), isAlone ? reservedBytes / READ_COPIES : 0);
    const result = failure ?? (await store.read(names, needsValue, this.#context(), Math.min(roomBytes, maxReadBytes)));
    if (!result.ok) {
      if (result.error.code !== 'value_too_large') this.#onError(result.error);
      else if (isAlone && roomBytes < maxReadBytes) this.#prepareLargeRead();
      else if (isAlone && this.#guessesValues) this.#guessesValues = false;
      else {
        this.#onError(result.error);
        // Without its declared keys, a script that fails on an absent key would find only one key in each round.
        if (this.#guessesValues) this.#namesToRead = [...new Set(this.#jobs.steps.flatMap((step) => step.names))];
      }
      return null;
    }
    const { keys, bytes, cachedBytes } = result.value;
    const sharedBytes = this.#jobs.steps.every(({ isReadOnly }) => isReadOnly) ? cachedBytes : 0;
    const memoryBytes = READ_COPIES * (bytes - sharedBytes) + KEY_BYTES * keys.size;
    if (!this.#tryFit(memoryBytes)) return null;
    this.#nowMs ??= store.kv.unixMs();
    return { snapshot: { keys, nowMs: this.#nowMs, valueBytes, seed }, memoryBytes };
  }

  #prepareLargeRead(): void {
    this.#largeReadBytes = READ_COPIES * this.#services.store.kv.maxReadBytes + KEY_BYTES * this.#namesToRead.length;
    // The client's waiting reads are probably as large. Each would otherwise read in vain, and then queue a second time.
    this.#memory.record(this.#largeReadBytes);
  }

  /** Accounts for what the round has read or produced. If it does not fit, the next round waits for that much first. */
  #tryFit(bytes: number): boolean {
    this.#neededBytes = Math.max(this.#neededBytes, bytes);
    if (this.#namesToRead.length > 0) this.#memory.record(this.#neededBytes);
    return this.#memory.trySet(this.#neededBytes);
  }

  /** Computes the steps' replies and writes. Returns null if another round is needed. */
  async #evaluate(read: Read): Promise<CompletedRun | null> {
    const first = await this.#runSteps(read);
    if (first === null) return null;
    if (first.kind === 'stopped' && first.error === INTERRUPTED) {
      this.#needsThread = true;
      await runInTurn(this.#requester, () => {});
      return this.#evaluate(read);
    }
    // What follows a wide run takes as long again, so other clients go first.
    if (first.reads.length > MAX_TXN_KEYS) await runInTurn(this.#requester, () => {});
    if (first.kind === 'completed' && first.missing.length > 0) this.#onRestart(read.snapshot);
    const run = this.#accept(first);
    const probes = run && probesOf(run, this.#receivers);
    if (probes === null) return run;
    // A script has published on a channel whose subscribers were not counted, and was told that there are none.
    this.#receivers = await countReceivers(this.#services.store.kv.messages, probes, this.#requester);
    const hasReceivers = [...this.#receivers.values()].some((count) => count > 0);
    return hasReceivers ? this.#accept((await this.#runSteps(read))!) : run;
  }

  /**
   * A script that derives a key from a value misses another key whenever that value has changed, and so never reaches a
   * commit. That counts as a conflict, so that the next round reserves the changed keys.
   */
  #onRestart({ keys }: Snapshot): void {
    const changed = this.#restartedFrom.filter(
      ([name, revision]) => keys.has(name) && keys.get(name)?.revision !== revision,
    );
    this.#restartedFrom = Array.from(keys, ([name, stored]) => [name, stored?.revision]);
    if (changed.length === 0) return;
    this.#restartedFrom = [];
    this.#contention.release();
    this.#contention.onConflict(changed.map(([name]) => name));
  }

  /**
   * Runs scripts in their thread, and commands in the client's turn on the event loop, since even a short command can
   * take long. Resolves to null if that turn comes long after the deadline, or the connections have closed.
   */
  #runSteps({ snapshot }: Read): Promise<Run | null> {
    const { steps } = this.#jobs;
    const { client } = this.#requester.allowance;
    if (this.#needsThread || steps.some((step) => step.hasScript && !hasFailed(step)))
      return this.#services.scripts.run({ ...snapshot, receivers: this.#receivers }, steps, client, this.#isOver);
    const { monotonicMs } = this.#services;
    return runInTurn(this.#requester, () => {
      if (this.#isOver(-MIN_ATTEMPT_MS)) return null;
      const endMs = monotonicMs() + MAX_ON_LOOP.ms + MAX_ON_LOOP.msPerKey * this.#jobs.names.size;
      return runSteps(snapshot, steps, steps.every(isMerelyWide) ? undefined : () => monotonicMs() > endMs);
    });
  }

  /** Returns the run if it had all its keys, and kept within the limits and grants. Otherwise prepares the next round. */
  #accept(run: Run): CompletedRun | null {
    const { caller } = this.#requester;
    // A key that the token may not read is never loaded. It counts as absent, and the step that uses it is denied.
    const { principal } = caller;
    const mayReadAll = requirementsFor(principal, 'read', run.missing).every((each) => principal?.allows(each));
    const unreadable = new Set(
      mayReadAll ? [] : run.missing.filter((name) => !principal?.allows(toRead(toBuffer(name)))),
    );
    if (run.missing.length > unreadable.size) {
      this.#namesToRead = run.reads.filter((name) => !unreadable.has(name));
      for (const name of run.missingValues) this.#neededValues.add(name);
    } else if (run.kind === 'stopped') {
      this.#onStopped(run);
    } else if (!failDeniedSteps(caller, this.#jobs.steps, run)) {
      if (unreadable.size === 0) return run;
      this.#onError({ code: 'permission_denied', detail: "the token's access has changed" });
    }
    return null;
  }

  #onStopped({ index, error }: StoppedRun): void {
    const step = this.#jobs.steps[index]!;
    if (error === null) {
      step.isSlow = true;
      this.hadSlowStep = true;
    }
    // Only the first step has certainly exceeded a limit on its own. A later one, or a slow one, is submitted again.
    if (error !== null && index === 0) step.failure = error;
    else this.#truncate(index);
  }

  async #commit(snapshot: Snapshot, run: CompletedRun): Promise<void> {
    const { store, commits } = this.#services;
    // A timeout leaves the outcome unknown. So if the shards have just responded to a read, the commit may end late.
    const context = this.#context(run.reads.length > 0 ? MIN_ATTEMPT_MS : 1);
    const result = await store.commit(snapshot, run, this.#contention.idempotency(), context);
    this.#contention.release();
    this.#nowMs = null;
    this.#restartedFrom = [];
    if (!result.ok) {
      // A run can end before the last step, and the error must not reach steps that were not in the commit.
      this.#truncate(run.results.length);
      this.#onError(result.error);
    } else if (result.value) {
      commits.applied++;
      this.#resolve(run);
    } else {
      commits.conflict++;
      this.#contention.onConflict(run.reads);
      this.#namesToRead = run.reads;
    }
  }

  #resolve({ results }: CompletedRun): void {
    this.#jobs.resolve(results);
    // The waiting jobs need the same shards, which have just responded. A queue that is merely long must not fail them.
    const deadlineMs = this.#services.monotonicMs() + REQUEST_TIMEOUT_MS;
    for (const job of this.#jobs.waiting) job.deadlineMs = deadlineMs;
  }

  /** Retries with fewer steps if that may avoid the error. Otherwise fails the steps that it concerns. */
  #onError(error: ApiError): void {
    const { steps } = this.#jobs;
    const live = steps.filter((step) => !hasFailed(step));
    const isTooLarge = error.code === 'value_too_large';
    // A script can use a key of a lost shard without declaring it. That must not fail the other steps.
    const hasUnknownCause =
      error.code === 'no_leader' &&
      !this.#isOver(DEADLINE_SLACK_MS) &&
      !live.some((step) => this.#namesShard(step, error));
    // Half of the steps may be small enough or need no upgrade, and a full shard still serves reads and deletions.
    if (
      (isTooLarge || hasUnknownCause || error.code === 'upgrade_required' || error.reason === 'disk_full') &&
      live.length > 1
    )
      return this.#truncate(steps.indexOf(live[live.length >> 1]!));
    const failure = errorReply(error);
    // After an unknown outcome, no step of the commit may run again, whatever its shard and its deadline.
    const affected = error.code === 'outcome_unknown' ? live.filter(mayHaveEffect) : this.#affectedBy(error, live);
    for (const step of affected) step.failure = failure;
    this.#jobs.abort(new Set(affected));
  }

  /** Returns the steps to fail, at least one, after an error that has applied nothing. */
  #affectedBy(error: ApiError, live: Step[]): Step[] {
    const dueMs = this.#services.monotonicMs() + DEADLINE_SLACK_MS;
    const due = new Set(this.#jobs.active.flatMap(({ steps, deadlineMs }) => (deadlineMs <= dueMs ? steps : [])));
    const criteria = [
      // The timeout of one job does not concern those that have arrived later.
      (step: Step) => due.has(step),
      usesKeys,
      (step: Step) => this.#namesShard(step, error),
    ];
    return criteria.reduce((steps, matches) => (steps.some(matches) ? steps.filter(matches) : steps), live);
  }

  /** True if the step names a key that the error's shard owns or has locked. */
  #namesShard({ names }: Step, { shard }: ApiError): boolean {
    if (shard === undefined) return false;
    const [{ kv }, id] = [this.#services.store, Number(shard.slice(1))];
    return isOnShard(kv, names, id) || kv.lockersOf(names).includes(id);
  }

  /** Continues with the first `count` steps only. The next round finds out again which keys they read. */
  #truncate(count: number): void {
    if (count === this.#jobs.steps.length) return;
    this.#jobs.truncate(count);
    this.#namesToRead = [];
    this.#neededValues.clear();
  }

  #context(minMs = 1): RequestContext {
    const timeoutMs = Math.max(minMs, Math.ceil(this.#jobs.deadlineMs - this.#services.monotonicMs()));
    return contextOf({ ...this.#requester, isCancelled: this.#jobs.isCancelled }, timeoutMs);
  }
}

/** True for a step such as a wide MGET. Copying its keys to a thread would take as long as running it, and more memory. */
const isMerelyWide = ({ names, calls }: Step): boolean =>
  names.length > MAX_TXN_KEYS &&
  calls.length <= names.length &&
  calls.every((args) => ['string', 'generic'].includes(findCommand(args).family));

const mayHaveEffect = (step: Step): boolean =>
  usesKeys(step) || step.calls.some(([name]) => keyword(name!) === 'publish');

/** Fails the steps whose scripts or messages have exceeded the token's grants. Returns true if there were any. */
function failDeniedSteps(caller: Caller, steps: readonly Step[], { results }: CompletedRun): boolean {
  let hasDenied = false;
  for (const [i, { accesses, published }] of results.entries()) {
    // A later script may act differently without the denied step's writes, so it is checked in the next round.
    if (hasDenied && accesses !== null) continue;
    const denial =
      (accesses && caller.check([...accesses].map(([name, access]) => ({ access, keys: toBuffer(name) })))) ??
      (published && caller.check(published.map(({ message }) => toWrite(toBuffer(subjectOf(message))))));
    if (!denial) continue;
    steps[i]!.failure = errorReply(denial.error);
    hasDenied = true;
  }
  return hasDenied;
}
