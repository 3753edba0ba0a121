/**
 * Sends the first attempts of concurrent calls as batches, because an HTTP request costs far more than an operation.
 *
 * It sits below the retry loop, so each call keeps its own deadline, signal, idempotency key and errors. As in Nagle's
 * algorithm, a call waits only while earlier requests are in flight. A batch returns with its slowest operation, so
 * each shard has its own queues.
 */
import { ignore, onAbort, sleep } from '../abort.ts';
import type { ClientClock, ClientTimer } from '../system-ports.ts';
import { NotSent } from '../transport/http-send.ts';
import { classifyAttempt } from './attempt-outcome.ts';
import { batchCall, splitBatch } from './batch-codec.ts';
import type { Attempt, AttemptPlan, Call } from './call.ts';
import type { Dispatcher } from './dispatcher.ts';
import type { LeaderDirectory } from './leader-directory.ts';

/** Requests in flight from one queue before further calls wait. */
const MAX_IN_FLIGHT = 2;
/**
 * A call waits for at most two round trips, within these bounds, so that a stalled request does not hold it up. A fixed
 * limit would break batches into small ones just when the cluster is busiest.
 */
const LINGER_MS = { min: 10, max: 100 } as const;
/** After a batch of this size, more calls are likely to follow. */
const BUSY_CALLS = 16;
/** Together these keep a batch under the limit of 4 MiB, also in base64. */
const MAX_BATCH_CALLS = 250;
const MAX_VALUE_BYTES = 8 * 1024;
/** With this many calls in flight and no shard map, further calls wait for the map. */
const MAX_UNMAPPED_CALLS = 8;
const MAP_WAIT_MS = 250;
/** Calls with a shorter timeout are sent at once, because waiting for a batch could use up their time. */
export const MIN_TIMEOUT_MS = 500;
/** How long to send single requests after a node has rejected a batch, as it does during an upgrade. */
const SUSPEND_MS = 10_000;

interface Waiting {
  readonly call: Call;
  readonly plan: AttemptPlan;
  readonly sinceMs: number;
  readonly resolve: (attempt: Attempt) => void;
}

interface Queue {
  readonly name: string;
  waiting: Waiting[];
  inFlight: number;
  roundTripMs: number;
  timer: ClientTimer | null;
}

/** The calls of one HTTP request, by key. Several reads of a key share one operation. */
type Request = Map<string, Waiting[]>;

/**
 * A batch runs the operations on one key one after another, so writes of the same key go in separate requests, unless
 * they are unordered. Reads share one operation, which is linearizable because they all began before it is sent.
 */
function requestsFor(batch: readonly Waiting[]): Request[] {
  const requests: Request[] = [];
  for (const [i, waiting] of batch.entries()) {
    const { path, query, safety, isUnordered } = waiting.call;
    // The query of a read holds the encoding of its key.
    const key = safety === 'read' ? `${path}?${query}` : isUnordered ? `${path} ${i}` : path;
    let request = requests.find((each) => safety === 'read' || !each.has(key));
    if (request === undefined) {
      request = new Map();
      requests.push(request);
    }
    if (!request.get(key)?.push(waiting)) request.set(key, [waiting]);
  }
  return requests;
}

/**
 * Gives the writes of a request one idempotency key, so that the shard stores their records in one row. An idempotency
 * key is scoped to the key being written, so each write can still be retried by itself. Unordered writes keep theirs,
 * because several may have the same key.
 */
function shareIdempotencyKey(calls: readonly Waiting[]): void {
  let shared: string | undefined;
  for (const { call, plan } of calls) {
    if (!call.hasRandomKey || !plan.isFirst || call.isUnordered) continue;
    const headers = call.headers as Record<string, string>;
    shared ??= headers['Idempotency-Key']!;
    headers['Idempotency-Key'] = shared;
  }
}

/** Returns a signal that aborts once every call is aborted, so that a batch ends as a single request would. */
function whenAllAborted(calls: readonly Waiting[]): { readonly signal?: AbortSignal; unsubscribe(): void } {
  if (calls.some(({ plan }) => plan.signal === undefined)) return { unsubscribe: ignore };
  const controller = new AbortController();
  let remaining = calls.length;
  const subscriptions = calls.map(({ plan }) => onAbort(plan.signal, () => --remaining === 0 && controller.abort()));
  return {
    signal: controller.signal,
    unsubscribe() {
      for (const unsubscribe of subscriptions) unsubscribe();
    },
  };
}

export class Coalescer {
  readonly #dispatcher: Dispatcher;
  readonly #directory: LeaderDirectory;
  readonly #clock: ClientClock;
  /** Holds only queues that are in use. */
  readonly #queues = new Map<string, Queue>();
  #unmapped = 0;
  #mapWait: Promise<void> | null = null;
  #suspendedUntilMs = Number.NEGATIVE_INFINITY;

  constructor(dispatcher: Dispatcher, directory: LeaderDirectory, clock: ClientClock) {
    this.#dispatcher = dispatcher;
    this.#directory = directory;
    this.#clock = clock;
  }

  /** Sends one attempt of the call, in a batch if possible. Never rejects: a failure is part of the result. */
  attempt(call: Call, plan: AttemptPlan): Promise<Attempt> {
    const sinceMs = this.#clock.monotonicMs();
    const eligible =
      call.toOp !== undefined &&
      plan.avoid === null &&
      plan.nominalMs >= MIN_TIMEOUT_MS &&
      (call.body?.length ?? 0) <= MAX_VALUE_BYTES;
    if (!eligible || sinceMs < this.#suspendedUntilMs) return this.#dispatcher.attempt(call, plan);
    return new Promise((resolve) => {
      const waiting = { call, plan, sinceMs, resolve };
      const shard = this.#directory.shardOf(call.slot!);
      if (shard === undefined) void this.#sendUnmapped(waiting);
      else this.#enqueue(waiting, shard);
    });
  }

  #enqueue(waiting: Waiting, shard = 'unknown'): void {
    const { cluster, authorization, nominalMs, trace } = waiting.plan;
    // Calls share a queue only if they can share a request, which has one token, timeout, sampling decision and parent span.
    // Reads are kept apart from writes, so that they do not wait for a disk sync.
    const parent = trace?.isSampled ? trace.headers.traceparent : trace?.isSampled;
    const name = `${cluster} ${shard} ${waiting.call.safety} ${Math.round(nominalMs)} ${parent} ${authorization}`;
    const queue = this.#queues.get(name) ?? { name, waiting: [], inFlight: 0, roundTripMs: 0, timer: null };
    this.#queues.set(name, queue);
    const length = queue.waiting.push(waiting);
    if (length === MAX_BATCH_CALLS) void this.#flush(queue);
    else if (queue.inFlight >= MAX_IN_FLIGHT) this.#linger(queue);
    else if (length === 1) void Promise.resolve().then(() => this.#flush(queue));
  }

  async #sendUnmapped(waiting: Waiting): Promise<void> {
    if (this.#unmapped >= MAX_UNMAPPED_CALLS) {
      this.#mapWait ??= this.#awaitMap().finally(() => (this.#mapWait = null));
      await this.#mapWait;
      // If the map is still missing, a batch across shards costs less than a connection per call.
      return this.#enqueue(waiting, this.#directory.shardOf(waiting.call.slot!));
    }
    this.#unmapped++;
    await this.#sendAlone(waiting);
    this.#unmapped--;
  }

  #awaitMap(): Promise<void> {
    this.#directory.requireMap();
    return new Promise((resolve) => {
      const timer = this.#clock.after(MAP_WAIT_MS, resolve);
      void Promise.resolve(this.#dispatcher.refresh()).then(() => {
        timer.cancel();
        resolve();
      });
    });
  }

  #linger(queue: Queue): void {
    const lingerMs = Math.min(LINGER_MS.max, Math.max(LINGER_MS.min, 2 * queue.roundTripMs));
    queue.timer ??= this.#clock.after(lingerMs, () => this.#flush(queue));
  }

  async #flush(queue: Queue): Promise<void> {
    queue.timer?.cancel();
    queue.timer = null;
    const requests = requestsFor(queue.waiting.filter((waiting) => this.#isWanted(waiting)));
    const isBusy = (requests[0]?.size ?? 0) >= BUSY_CALLS;
    // Repeated writes of a key need an extra request. Under load, a small extra request is not sent: its calls go to
    // the front of the next batch, so that none is deferred twice.
    const defers = isBusy && requests.at(-1)!.size < BUSY_CALLS;
    queue.waiting = defers ? [...requests.pop()!.values()].flat() : [];
    if (defers) this.#linger(queue);
    if (requests.length > 0) {
      const sentMs = this.#clock.monotonicMs();
      queue.inFlight++;
      await Promise.all(requests.map((request) => this.#send(request)));
      queue.roundTripMs = this.#clock.monotonicMs() - sentMs;
      // Let the callers that have just received results add their next calls to those that wait.
      if (isBusy && queue.waiting.length > 0) await sleep(this.#clock, 0);
      queue.inFlight--;
    }
    if (queue.inFlight >= MAX_IN_FLIGHT) return;
    if (queue.waiting.length > 0) void this.#flush(queue);
    else if (queue.inFlight === 0 && this.#queues.get(queue.name) === queue) this.#queues.delete(queue.name);
  }

  /** Returns false, and fails the attempt, if it was aborted or timed out in the queue, as in a process pause. */
  #isWanted(waiting: Waiting): boolean {
    if (!waiting.plan.signal?.aborted && this.#remainingMs(waiting) > 0) return true;
    waiting.resolve({ kind: 'failure', base: 'the cluster', error: new NotSent('timed out before it was sent') });
    return false;
  }

  #remainingMs({ plan, sinceMs }: Waiting): number {
    return plan.timeoutMs - (this.#clock.monotonicMs() - sinceMs);
  }

  async #sendAlone(waiting: Waiting): Promise<void> {
    if (!this.#isWanted(waiting)) return;
    const plan = { ...waiting.plan, timeoutMs: this.#remainingMs(waiting) };
    waiting.resolve(await this.#dispatcher.attempt(waiting.call, plan));
  }

  async #send(request: Request): Promise<void> {
    const operations = [...request.values()];
    const all = operations.flat();
    if (all.length === 1) return this.#sendAlone(all[0]!);
    shareIdempotencyKey(all);
    const timeoutMs = Math.min(...all.map((waiting) => this.#remainingMs(waiting)));
    const { cluster, authorization, connectMs, trace } = all[0]!.plan;
    const { signal, unsubscribe } = whenAllAborted(all);
    const times = { timeoutMs, nominalMs: timeoutMs, connectMs: Math.min(connectMs, timeoutMs) };
    const plan = { avoid: null, cluster, authorization, ...times, trace, signal };
    const attempt = await this.#dispatcher.attempt(batchCall(operations.map(([first]) => first!.call)), plan);
    unsubscribe();
    if (classifyAttempt(attempt)?.retry === 'never') {
      // Nothing was applied, and the cause may lie with the node or with just one of the calls.
      this.#suspendedUntilMs = this.#clock.monotonicMs() + SUSPEND_MS;
      for (const waiting of all) void this.#sendAlone(waiting);
      return;
    }
    splitBatch(attempt, operations.length).forEach((part, index) => {
      for (const { resolve } of operations[index]!) resolve(part);
    });
  }
}
