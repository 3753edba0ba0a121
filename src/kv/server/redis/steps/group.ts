/**
 * Runs the steps of one or more connections in one commit: reads a snapshot, runs the steps against it, commits if
 * what they read is unchanged, and otherwise starts again. See docs/design/redis.md.
 */
import { type Caller, toRead, toWrite } from '../../../api/auth/access.js';
import type { ApiError, Idempotency, KeyReservation, RequestContext } from '../../../api/index.js';
import { type Allowance, type Reservation, UNCOUNTED_BYTES } from '../../../api/limits/allowance.js';
import { MAX_TXN_KEYS, REQUEST_TIMEOUT_MS } from '../../../api/limits/cluster-limits.js';
import type { Span } from '../../../api/telemetry/tracing.js';
import { runInTurn } from '../commands/definition.js';
import { subjectOf } from '../keyspace/channels.js';
import { type Snapshot, tooManyBytes } from '../keyspace/workspace.js';
import { type Bytes, type ErrorReply, errorReply, toBuffer } from '../protocol/reply.js';
import type { HotKeys } from './hot-keys.js';
import { countReceivers, probesOf } from './receivers.js';
import {
  type CompletedRun,
  mayBeSlow,
  type Run,
  runSteps,
  type ScriptRunner,
  type Step,
  type StepResult,
} from './step.js';
import { bytesFound, contextOf, type Store, storedOf, typicalBytes, waitForRoom } from './store.js';

/** A commit that ran out of time would have an unknown outcome, so a late one may exceed the timeout. */
const MIN_COMMIT_MS = 3_000;
/** Steps are run together up to this size of their arguments. */
export const MAX_GROUP_BYTES = 1_048_576;
/** A reservation normally ends with its commit. It lasts for this many rounds like the last one at most. */
const RESERVATION = { rounds: 3, minMs: 100, maxMs: 2_000 } as const;
/** After this many conflicts, the cause may be transactions that begin on other shards. */
const CONFLICTS_BEFORE_ALL_SHARDS = 3;
/** A value that was read exists as a buffer, as a string, and perhaps decoded or in another thread. */
const COPIES = 3;

/** The connection that waits for a job. */
export interface Requester {
  readonly caller: Caller;
  readonly allowance: Allowance;
  readonly span: Span | undefined;
  readonly isCancelled: () => boolean;
  /** Runs long synchronous work within the client's share of the event loop. */
  readonly inTurn: (work: () => void) => void;
}

/** Consecutive steps of a connection. */
export interface Job {
  /** May be cut short. The connection submits the rest again. */
  steps: readonly Step[];
  readonly requester: Requester;
  /** True once its first step has been offered to `Command.direct`. */
  wasAlone: boolean;
  /** Receives the results of at least the first step. */
  readonly resolve: (results: readonly StepResult[]) => void;
  readonly reject: (error: unknown) => void;
}

export interface GroupServices {
  readonly store: Store;
  readonly scripts: ScriptRunner;
  readonly hotKeys: HotKeys;
  readonly valueBytes: number;
  readonly monotonicMs: () => number;
  /** Counts the commits by their result. */
  readonly commits: { applied: number; conflict: number };
}

export const failedResult = ({ database }: Step, reply: ErrorReply): StepResult => ({
  reply,
  database,
  accesses: null,
});

/** All jobs of a group have the same token. */
export class Group {
  /** Jobs that wait to join this group, or to run after it. */
  readonly waiting: Job[];
  /** The names in the steps of all jobs that have joined. */
  readonly names = new Set<Bytes>();
  hadSlowStep = false;
  readonly #services: GroupServices;
  readonly #requester: Requester;
  readonly #memory: Reservation;
  #jobs: Job[] = [];
  #bytes = 0;
  /** The most memory that a round has needed. */
  #neededBytes = 0;
  #isFull = false;
  #deadlineMs: number;
  /** What the next snapshot must contain. */
  #reads: readonly Bytes[] = [];
  /** Stays the same until a commit has failed, or a script that derives its keys from it would never have them all. */
  #nowMs: number | null = null;
  #receivers: Snapshot['receivers'];
  #conflicts = 0;
  #roundMs = 0;
  #reserved: { readonly idempotency: Idempotency; readonly reservation: KeyReservation } | null = null;

  /** Takes the first job, and as many others as fit. */
  constructor(services: GroupServices, jobs: Job[]) {
    this.#services = services;
    this.waiting = jobs;
    this.#requester = jobs[0]!.requester;
    this.#memory = this.#requester.allowance.reservation('redis');
    this.#deadlineMs = services.monotonicMs() + REQUEST_TIMEOUT_MS;
    this.#admit(MAX_TXN_KEYS);
    // Other steps reveal what they read by running on an empty snapshot, which for a script is too costly.
    if (this.#steps.some(({ hasScript }) => hasScript)) this.#reads = [...this.names];
  }

  /** Resolves once each job has its results, or is among `waiting` again. */
  async run(): Promise<void> {
    try {
      while (this.#jobs.length > 0) await this.#runRound();
    } catch (error) {
      for (const { reject } of this.#jobs) reject(error);
    } finally {
      this.#reserved?.reservation.release();
    }
  }

  get #steps(): Step[] {
    return this.#jobs.flatMap(({ steps }) => steps);
  }

  #admit(namesMax: number): void {
    for (let [job] = this.waiting; job !== undefined && !this.#isFull; [job] = this.waiting) {
      const names = new Set(job.steps.flatMap((step) => step.names.filter((name) => !this.names.has(name))));
      const bytes = job.steps.reduce((sum, step) => sum + step.bytes, this.#bytes);
      if (this.#jobs.length > 0 && (this.names.size + names.size > namesMax || bytes > MAX_GROUP_BYTES)) return;
      for (const name of names) this.names.add(name);
      this.#bytes = bytes;
      this.#jobs.push(this.waiting.shift()!);
    }
  }

  #context(minMs = 1): RequestContext {
    const timeoutMs = Math.max(minMs, Math.ceil(this.#deadlineMs - this.#services.monotonicMs()));
    const isCancelled = (): boolean => this.#jobs.every(({ requester }) => requester.isCancelled());
    return contextOf({ ...this.#requester, isCancelled }, timeoutMs);
  }

  async #runRound(): Promise<void> {
    const { monotonicMs, hotKeys } = this.#services;
    if (this.#steps.every(({ failure }) => failure !== null))
      return this.#finish(this.#steps.map((step) => failedResult(step, step.failure!)));
    if (monotonicMs() >= this.#deadlineMs || this.#context().isCancelled!()) {
      const detail = `the command could not be completed within ${REQUEST_TIMEOUT_MS} ms; its keys kept changing`;
      return this.#onError({ code: 'unavailable', detail });
    }
    if (this.#reserved === null && hotKeys.includesAny(this.#reads)) await this.#reserve();
    const startMs = monotonicMs();
    const read = await this.#read();
    if (read === null) return;
    let run = await this.#runSteps(read.snapshot, read.bytes);
    if (!this.#isValid(run)) return;
    const probes = probesOf(run, this.#receivers);
    if (probes !== null) {
      this.#receivers = await countReceivers(
        this.#services.store.kv.messages,
        probes,
        this.#requester.allowance.client,
        this.#requester.caller.principal,
      );
      // The scripts have assumed that there are none.
      if ([...this.#receivers.values()].some((count) => count > 0)) {
        run = await this.#runSteps(read.snapshot, read.bytes);
        if (!this.#isValid(run)) return;
      }
    }
    if (!this.#fits(COPIES * read.bytes + run.costBytes)) return;
    if (run.writes.length === 0) return this.#finish(run.results);
    await this.#commit(read.snapshot, run);
    this.#roundMs = monotonicMs() - startMs;
  }

  /** Without this, the node that leads a key would win every race for it, and steps on other nodes would starve. */
  async #reserve(): Promise<void> {
    if (this.#steps.every(({ isReadOnly }) => isReadOnly)) return;
    // A slow script may never end. It holds up other writes only once it has ended and lost a race.
    if (this.#conflicts === 0 && this.#steps.every((step) => step.isSlow || mayBeSlow(step))) return;
    const { store, hotKeys } = this.#services;
    const idempotency = store.nextIdempotency();
    const reservation = await store.kv.reserve(
      {
        keys: this.#reads.map(toBuffer),
        idempotencyKey: idempotency.key,
        durationMs: Math.min(RESERVATION.maxMs, Math.max(RESERVATION.minMs, RESERVATION.rounds * this.#roundMs)),
        isOnAllShards: this.#conflicts >= CONFLICTS_BEFORE_ALL_SHARDS,
      },
      this.#context(),
    );
    this.#reserved = { idempotency, reservation };
    if (reservation.hasWaited) hotKeys.add(this.#reads);
    // Those that have arrived meanwhile come along, unless they would add keys that are not reserved.
    this.#admit(this.names.size);
  }

  /** Returns null if the round is over. */
  async #read(): Promise<{ snapshot: Snapshot; bytes: number } | null> {
    const { store, valueBytes } = this.#services;
    const names = this.#reads;
    const memory = this.#memory;
    const expected = (): number => Math.max(this.#neededBytes, typicalBytes(memory, names.length));
    const failure = memory.trySet(expected()) ? null : await waitForRoom(memory, expected, this.#context());
    if (failure === null && names.length === 0)
      return { snapshot: { keys: new Map(), nowMs: store.kv.unixMs(), valueBytes }, bytes: 0 };
    const result = failure ?? (await store.read(names, this.#context()));
    if (!result.ok) {
      this.#onError(result.error);
      return null;
    }
    const bytes = bytesFound(result.value);
    if (!this.#fits(COPIES * bytes)) return null;
    this.#nowMs ??= store.kv.unixMs();
    const keys = new Map(names.map((name, i) => [name, storedOf(result.value[i]!)]));
    return { snapshot: { keys, nowMs: this.#nowMs, valueBytes }, bytes };
  }

  /** Sizes are known only afterwards. What does not fit is dropped, and the next round waits for that much memory. */
  #fits(bytes: number): boolean {
    this.#neededBytes = Math.max(this.#neededBytes, bytes);
    if (this.#reads.length > 0) this.#memory.record(this.#neededBytes);
    return this.#memory.trySet(this.#neededBytes);
  }

  #runSteps(snapshot: Snapshot, readBytes: number): Run | Promise<Run> {
    const steps = this.#steps;
    const { allowance } = this.#requester;
    if (steps.some(({ hasScript, failure }) => hasScript && failure === null))
      return this.#services.scripts.run(
        { ...snapshot, receivers: this.#receivers },
        steps,
        allowance.client,
        this.#context().isCancelled,
      );
    if (readBytes + this.#bytes <= UNCOUNTED_BYTES) return runSteps(snapshot, steps);
    return runInTurn(this.#requester, () => runSteps(snapshot, steps));
  }

  /** Returns false after preparing another round, if the run lacked keys, exceeded a limit or exceeded the grants. */
  #isValid(run: Run): run is CompletedRun {
    const { caller } = this.#requester;
    const steps = this.#steps;
    // A key that the token may not read is never loaded. It counts as absent, and the step that uses it is denied.
    const denied = new Set(run.missing.filter((name) => !caller.principal?.allows(toRead(toBuffer(name)))));
    if (run.missing.length > denied.size) {
      this.#reads = run.reads.filter((name) => !denied.has(name));
      return false;
    }
    if (run.kind === 'stopped') {
      if (run.error === null) steps[run.index]!.isSlow = this.hadSlowStep = true;
      if (run.error === null || run.index > 0) this.#keep(run.index);
      else steps[0]!.failure = run.error;
      return false;
    }
    let isDenied = false;
    for (const [i, { accesses, published }] of run.results.entries()) {
      // What a script does may depend on a denied step. Other steps are all checked, or each would take a round.
      if (isDenied && accesses !== null) continue;
      const denial =
        (accesses && caller.check([...accesses].map(([name, access]) => ({ access, keys: toBuffer(name) })))) ??
        (published && caller.check(published.map(({ message }) => toWrite(toBuffer(subjectOf(message))))));
      if (!denial) continue;
      steps[i]!.failure = errorReply(denial.error);
      isDenied = true;
    }
    if (isDenied) return false;
    if (denied.size > 0) this.#onError({ code: 'permission_denied', detail: "the token's access has changed" });
    return denied.size === 0;
  }

  async #commit(snapshot: Snapshot, run: CompletedRun): Promise<void> {
    const { store, hotKeys, commits } = this.#services;
    const idempotency = this.#reserved?.idempotency ?? store.nextIdempotency();
    const result = await store.commit(snapshot, run, idempotency, this.#context(MIN_COMMIT_MS));
    this.#reserved?.reservation.release();
    this.#reserved = null;
    this.#nowMs = null;
    if (!result.ok) {
      this.#keep(run.results.length);
      return this.#onError(result.error);
    }
    commits[result.value ? 'applied' : 'conflict']++;
    if (result.value) return this.#finish(run.results);
    this.#conflicts++;
    this.#reads = run.reads;
    hotKeys.add(run.reads);
  }

  /** Fails the steps that the error concerns. The others go on, since only `outcome_unknown` can have had an effect. */
  #onError(error: ApiError): void {
    const { store, valueBytes, monotonicMs } = this.#services;
    const steps = this.#steps.filter(({ failure }) => failure === null);
    const isTooLarge = error.code === 'value_too_large';
    const dependsOnSteps = isTooLarge || error.reason === 'disk_full';
    // Fewer steps may fit, and a full shard still serves reads and deletions.
    if (dependsOnSteps && steps.length > 1) return this.#keep(this.#steps.indexOf(steps[steps.length >> 1]!));
    if (isTooLarge && this.#steps.length === 1 && !this.#jobs[0]!.wasAlone) return this.#keep(0);
    const isOnShard = (name: Bytes): boolean => `s${store.kv.shardOf(toBuffer(name))}` === error.shard;
    const affected = error.code === 'outcome_unknown' ? [] : steps.filter(({ names }) => names.some(isOnShard));
    const failure = isTooLarge ? tooManyBytes(valueBytes) : errorReply(error);
    for (const step of affected.length > 0 ? affected : steps) step.failure = failure;
    this.#reads = [];
    this.#neededBytes = 0;
    this.#deadlineMs = monotonicMs() + REQUEST_TIMEOUT_MS;
  }

  /** Continues with the first `count` steps only. */
  #keep(count: number): void {
    if (count === this.#steps.length) return;
    let left = count;
    const kept = this.#jobs.filter((job) => {
      if (left === 0) return false;
      job.steps = job.steps.slice(0, left);
      left -= job.steps.length;
      return true;
    });
    this.waiting.unshift(...this.#jobs.slice(kept.length));
    this.#jobs = kept;
    this.#isFull = true;
    this.#reads = [];
  }

  #finish(results: readonly StepResult[]): void {
    this.#keep(results.length);
    let at = 0;
    for (const { steps, resolve } of this.#jobs.splice(0)) {
      resolve(results.slice(at, at + steps.length));
      at += steps.length;
    }
  }
}
