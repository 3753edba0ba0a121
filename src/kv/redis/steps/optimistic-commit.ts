/**
 * Runs *steps* (commands, scripts or MULTI blocks) of one or more connections in one atomic commit, with optimistic
 * concurrency. Each connection's steps are a *job*. The commit works in *rounds*:
 *
 * 1. Read a snapshot of the keys that the steps are known to need. The first snapshot is often empty.
 * 2. *Run* the steps against the snapshot, which computes their replies and writes.
 * 3. Commit the writes, on the condition that no key that the steps have read has changed.
 *
 * A round that cannot finish prepares the next round, which may read further keys, reserve keys after a conflict, have
 * fewer steps, or skip failed steps. Sharing a commit must not change a step's result, so a step fails only for an
 * error that it would also have met alone. See docs/design/redis.md.
 */

import { type Caller, toRead, toWrite } from '../../api/auth/access.ts';
import { isOfSomeWrites } from '../../api/errors.ts';
import type { ApiError, RequestContext } from '../../api/index.ts';
import { READ_COPIES, type Reservation } from '../../api/limits/allowance.ts';
import { MAX_TXN_KEYS, REQUEST_TIMEOUT_MS } from '../../api/limits/cluster-limits.ts';
import { keyword } from '../commands/arguments.ts';
import { runInTurn } from '../commands/definition.ts';
import { findCommand } from '../commands/table.ts';
import { subjectOf } from '../keyspace/channels.ts';
import { requirementsFor } from '../keyspace/grants.ts';
import { KEY_BYTES, stepBytesMax } from '../keyspace/limits.ts';
import { INTERRUPTED, type Snapshot } from '../keyspace/workspace.ts';
import { type Bytes, errorReply, toBuffer } from '../protocol/reply.ts';
import { Contention, type ContentionServices } from './contention.ts';
import { DEADLINE_SLACK_MS, type JobQueue, MIN_ATTEMPT_MS, type Requester } from './jobs.ts';
import { countReceivers, probesOf } from './receivers.ts';
import type { CompletedRun, Run, ScriptRunner, Step, StoppedRun } from './step.ts';
import { hasFailed, plainResult, runSteps, usesKeys } from './step.ts';
import { contextOf, isOnShard, reserveOrFail, typicalBytes, unreachableError } from './store.ts';

/**
 * How long a run may block the event loop before it is repeated in a thread. A step with many keys gets more time,
 * because copying its keys to the thread would block the loop for about as long.
 */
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
  /** The first job's connection. All jobs have the same access token, so it stands for all in grants and limits. */
  readonly #requester: Requester;
  readonly #contention: Contention;
  readonly #memory: Reservation;
  /** The keys of the next snapshot. */
  #namesToRead: readonly Bytes[] = [];
  /** The keys whose values a run has needed. Other keys are read without their values, unless `#fetchesAllValues`. */
  readonly #neededValues = new Set<Bytes>();
  /** Whether to fetch the values of all declared keys. A script usually needs them, so this saves a round. */
  #fetchesAllValues: boolean;
  /**
   * The keys and revisions of the last snapshot on which the steps ran to their end but missed keys. See
   * `#detectRestartConflict`. A conflict or a commit empties it.
   */
  #restartedFrom: (readonly [Bytes, number | undefined])[] = [];
  /**
   * The seed for random picks, as in SPOP. It is the same in all rounds. A script that derives a key from a random pick
   * would otherwise need another key in each round, and never find it in the snapshot.
   */
  readonly #seed: number;
  /** The most memory that a round has needed. */
  #neededBytes = 0;
  /** 0 until the values have exceeded the memory that was reserved. Then the memory for the largest read allowed. */
  #largeReadBytes = 0;
  /**
   * The Unix time that steps see. It stays the same until a commit is tried. A script that derives a key from the time
   * would otherwise need another key in each round, and never find it in the snapshot.
   */
  #nowMs: number | null = null;
  /** The number of receivers on each channel that a script publishes on. See receivers.ts. */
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
    this.#fetchesAllValues = jobs.steps.some(({ hasScript }) => hasScript);
    // Commands first run on an empty snapshot, which shows the keys that they read. For a script that extra run is too
    // costly, so the first snapshot has the keys that the script declares.
    if (this.#fetchesAllValues) this.#namesToRead = [...jobs.names];
    // Steps that only write need no read. But if a shard is down, their commit would time out with an unknown outcome
    // for all steps. So a pipeline first reads one key of each unreachable shard. If that read fails, only the steps on
    // that shard fail, and they are known not to be applied.
    else if (jobs.steps.length > 1 || jobs.steps[0]!.isSegmented)
      this.#namesToRead = this.#unreachableShards().map(({ name }) => name);
  }

  /** Runs rounds until each job has its results, or is waiting in the queue again for a later commit. */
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

  /** True if the earliest deadline is at most `slackMs` away, or if all connections have stopped waiting. */
  readonly #isOver = (slackMs = 0): boolean =>
    this.#services.monotonicMs() + slackMs >= this.#jobs.deadlineMs || this.#jobs.isCancelled();

  /** Returns the unreachable shards that the jobs need, each with the name of one key. */
  #unreachableShards(): { shard: number; name: Bytes }[] {
    const { kv } = this.#services.store;
    return kv.unreachableShards().flatMap((shard) => {
      const name = [...this.#jobs.names].find((each) => isOnShard(kv, [each], shard));
      return name === undefined ? [] : { shard, name };
    });
  }

  /** Returns the error for a deadline that has passed in the queue or between two rounds, with the likely cause. */
  #timeoutError(): ApiError {
    const [unreachable] = this.#unreachableShards();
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
      // Jobs that have arrived during the wait join this commit, unless they need further keys, which are not reserved.
      this.#jobs.admit(this.#jobs.names.size);
    }
    const startMs = monotonicMs();
    const read = await this.#read();
    if (read === null) return;
    const run = await this.#evaluate(read);
    // Without a run, this round ends before the commit, for example to read further keys. A key reservation has to last
    // through such rounds too, so their time is added to `roundMs`, which determines its duration.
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
    // A step with very many keys takes memory for each key even in its first run, for which nothing is read.
    const keyCount = this.#jobs.names.size > MAX_TXN_KEYS ? this.#jobs.names.size : names.length;
    const { maxReadBytes } = store.kv;
    let reservedBytes = 0;
    const expected = (): number => {
      reservedBytes = Math.max(this.#neededBytes, this.#largeReadBytes, typicalBytes(memory, keyCount));
      return reservedBytes;
    };
    const failure = memory.trySet(expected()) ? null : await reserveOrFail(memory, expected, this.#context());
    if (failure === null && names.length === 0)
      return { snapshot: { keys: new Map(), nowMs: store.kv.unixMs(), valueBytes, seed }, memoryBytes: 0 };
    const needsValue = (name: Bytes): boolean =>
      this.#neededValues.has(name) || (this.#fetchesAllValues && this.#jobs.names.has(name));
    // Only a step that runs alone may read more than the usual limit. Several steps are divided into smaller commits
    // instead: a run ends once its replies are large, so the values for the remaining steps would be read in vain.
    const isAlone = this.#jobs.steps.filter((step) => !hasFailed(step)).length === 1;
    const limitBytes = Math.max(stepBytesMax(valueBytes, names.length), isAlone ? reservedBytes / READ_COPIES : 0);
    const result =
      failure ?? (await store.read(names, needsValue, this.#context(), Math.min(limitBytes, maxReadBytes)));
    if (!result.ok) {
      // If the values are too large, a single step tries again with more memory, and then with only the values that it
      // has needed. Otherwise `#onError` divides the steps, or fails the single step.
      if (result.error.code !== 'value_too_large') this.#onError(result.error);
      else if (isAlone && limitBytes < maxReadBytes) this.#prepareLargeRead();
      else if (isAlone && this.#fetchesAllValues) this.#fetchesAllValues = false;
      else {
        this.#onError(result.error);
        // Dividing the steps has reset the keys to read. Restore the declared keys: a script that fails on an absent
        // key would otherwise discover only one key in each round.
        if (this.#fetchesAllValues) this.#namesToRead = [...new Set(this.#jobs.steps.flatMap((step) => step.names))];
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

  /** Makes the next round reserve the memory for the largest read that `limits.read_bytes` allows. */
  #prepareLargeRead(): void {
    this.#largeReadBytes = READ_COPIES * this.#services.store.kv.maxReadBytes + KEY_BYTES * this.#namesToRead.length;
    // The client's other waiting reads are probably as large, so raise their estimate too. Each would otherwise read in
    // vain, and then wait for memory a second time.
    this.#memory.record(this.#largeReadBytes);
  }

  /**
   * Reserves the memory for what the round has read or produced. Returns false if that much is not free. The round must
   * then be dropped, and the next round waits for the memory before it reads.
   */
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
    // Processing the result of a run with many keys blocks the event loop for as long as the run did. Wait for this
    // client's next share of the loop, so that other clients are served in between.
    if (first.reads.length > MAX_TXN_KEYS) await runInTurn(this.#requester, () => {});
    if (first.kind === 'completed' && first.missing.length > 0) this.#detectRestartConflict(read.snapshot);
    const run = this.#accept(first);
    const probes = run && probesOf(run, this.#receivers);
    if (probes === null) return run;
    // A script has published on a channel whose receivers were not counted, so its PUBLISH has returned 0. Count them
    // now, and run the steps again if 0 was wrong.
    this.#receivers = await countReceivers(this.#services.store.kv.messages, probes, this.#requester);
    const hasReceivers = [...this.#receivers.values()].some((count) => count > 0);
    return hasReceivers ? this.#accept((await this.#runSteps(read))!) : run;
  }

  /**
   * Called after a run that has missed keys. A script may derive a key from a value, such as `order:N` from a counter.
   * If other writers keep changing the counter, the script misses a different key in each round, and never gets to a
   * commit that could report a conflict. So a key that has changed between two such runs counts as a conflict, which
   * makes the next round reserve the key.
   */
  #detectRestartConflict({ keys }: Snapshot): void {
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
   * Runs the steps in a thread if they have a script or have proved too slow for the event loop. Otherwise runs them on
   * the event loop, but within the client's share of it, because even a command with short arguments can take long.
   * Resolves to null if that share comes long after the deadline, or the connections have closed.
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
      return runSteps(snapshot, steps, steps.every(isWideAndSimple) ? undefined : () => monotonicMs() > endMs);
    });
  }

  /**
   * Returns the run if its results can be used: it has missed no key, and has kept within the limits and the token's
   * grants. Otherwise prepares the next round, and returns null.
   */
  #accept(run: Run): CompletedRun | null {
    const { caller } = this.#requester;
    // A key that the token may not read is never fetched, so it stays missing. The step that has used the key is denied
    // by `failDeniedSteps` below.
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

  /** Handles a step that has exceeded a limit. Without an `error`, its script was too slow for the fast thread. */
  #onStopped({ index, error }: StoppedRun): void {
    const step = this.#jobs.steps[index]!;
    if (error === null) {
      step.isSlow = true;
      this.hadSlowStep = true;
    }
    // A step fails for a limit only if it ran first, since a later step may have exceeded the limit only because of the
    // steps before it. In all other cases the commit continues with the steps before the stopped step, which runs again
    // in a later commit.
    if (error !== null && index === 0) step.failure = error;
    else this.#truncate(index);
  }

  async #commit(snapshot: Snapshot, run: CompletedRun): Promise<void> {
    const { store, commits } = this.#services;
    // A commit that times out has an unknown outcome. If the shards have just responded to a read, they will probably
    // respond again, so the commit gets enough time even if that exceeds the deadline.
    const context = { ...this.#context(run.reads.length > 0 ? MIN_ATTEMPT_MS : 1), caller: this.#jobs.writer };
    const result = await store.commit(snapshot, run, this.#contention.idempotency(), context);
    this.#contention.release();
    this.#nowMs = null;
    this.#restartedFrom = [];
    if (!result.ok) {
      // A run may have executed only the first steps. The other steps were not in the commit, and must not get its
      // error.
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
    // The waiting jobs need the same shards, which have just responded. Their timeout starts again, so that they do not
    // fail merely because the queue is long.
    const deadlineMs = this.#services.monotonicMs() + REQUEST_TIMEOUT_MS;
    for (const job of this.#jobs.waiting) job.deadlineMs = deadlineMs;
  }

  /**
   * Continues with the first half of the steps if the error may concern only some of them. Otherwise fails the steps
   * that the error concerns, and ends the commit.
   */
  #onError(error: ApiError): void {
    const { steps } = this.#jobs;
    const live = steps.filter((step) => !hasFailed(step));
    const isTooLarge = error.code === 'value_too_large';
    // A script can use a key of a lost shard without declaring it, so that no step seems to need the shard. Halving the
    // steps isolates that script, which must not fail the other steps.
    const hasUnknownCause =
      error.code === 'no_leader' &&
      !this.#isOver(DEADLINE_SLACK_MS) &&
      !live.some((step) => this.#dependsOnShard(step, error));
    // Fewer steps may fit the size limit, or may not write a held lock, a log or a read-only key. A full disk or quota
    // still admits the steps that only read or free space.
    if ((isTooLarge || hasUnknownCause || isOfSomeWrites(error)) && live.length > 1)
      return this.#truncate(steps.indexOf(live[live.length >> 1]!));
    const failure = errorReply(error);
    // After an unknown outcome, the commit may have been applied. Running a step again could apply it twice, so every
    // step that can have an effect fails, whatever its shard and its deadline.
    const affected = error.code === 'outcome_unknown' ? live.filter(mayHaveEffect) : this.#affectedBy(error, live);
    for (const step of affected) step.failure = failure;
    this.#jobs.abort(new Set(affected));
  }

  /**
   * Returns the steps to fail after an error that has applied nothing. Each criterion narrows the choice, unless no
   * step would be left.
   */
  #affectedBy(error: ApiError, live: Step[]): Step[] {
    const dueMs = this.#services.monotonicMs() + DEADLINE_SLACK_MS;
    const due = new Set(this.#jobs.active.flatMap(({ steps, deadlineMs }) => (deadlineMs <= dueMs ? steps : [])));
    const criteria = [
      // If the deadline of some jobs has come, the jobs that arrived later still have time for another attempt.
      (step: Step) => due.has(step),
      usesKeys,
      (step: Step) => this.#dependsOnShard(step, error),
    ];
    return criteria.reduce((steps, matches) => (steps.some(matches) ? steps.filter(matches) : steps), live);
  }

  /** True if the step names a key that the error's shard owns, or that a transaction of that shard has locked. */
  #dependsOnShard({ names }: Step, { shard }: ApiError): boolean {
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

/**
 * True for a step such as an MGET of very many keys, whose work grows only with the number of keys. It is never moved
 * to a thread, because copying its keys there would take as long as running it, and more memory.
 */
const isWideAndSimple = ({ names, calls }: Step): boolean =>
  names.length > MAX_TXN_KEYS &&
  calls.length <= names.length &&
  calls.every((args) => ['string', 'generic'].includes(findCommand(args).family));

const mayHaveEffect = (step: Step): boolean =>
  usesKeys(step) || step.calls.some(([name]) => keyword(name!) === 'publish');

/** Fails the steps whose scripts or messages have exceeded the token's grants. Returns true if there were any. */
function failDeniedSteps(caller: Caller, steps: readonly Step[], { results }: CompletedRun): boolean {
  let hasDenied = false;
  for (const [i, { accesses, published }] of results.entries()) {
    // A later script may act differently without the denied step's writes, so that script is checked in the next round.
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
