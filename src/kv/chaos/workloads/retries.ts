/**
 * Increments new keys, alone or in a transaction across shards, and comes back to each request up to a minute later:
 * it reads the keys, repeats the request with its idempotency key, and reads again. By then, faults and moves have
 * happened in between, so this finds a commit that a crash has left half done, and a lost idempotency record.
 */
import { isDeepStrictEqual } from 'node:util';
import type { SeededRandom } from '../../../seeded-random.ts';
import { jsonOf } from '../support/raw-http.ts';
import { sleep } from '../support/sleep.ts';
import { type Call, type CheckEnvironment, type Checker, call, checkErrorCode, evidenceOf } from './calls.ts';
import { AIMED, BACKOFF_MS, pathOf, sendPlain } from './plain-http.ts';
import type { NamedClient, Workload, WorkloadContext, WorkloadRun } from './workload.ts';

const SENDER = 'sender';
const REPEATER = 'repeater';
/** With three keys in random slots, most transactions span shards. */
const TRANSACTION_KEYS = 3;
const DELAYS_MS = [2_000, 5_000, 15_000, 60_000];
/** Well within the ten minutes for which the cluster keeps an idempotency record. */
const MAX_REPEAT_AGE_MS = 300_000;
/** The sender pauses while this many requests wait for their repeat. */
const MAX_WAITING = 2_000;
const EARLY_REPEAT_PROBABILITY = 0.25;
const MAX_EARLY_REPEAT_MS = 40;
const CONCURRENT_REPEATS = 8;
const MAX_FINAL_FAILURES = 20;

/** A key's number and revision, or null if it is missing. */
type State = { readonly value: string; readonly revision: string } | null;
type Input = { readonly kind: 'send' | 'read'; readonly request: number };
type RetryCall = Call<readonly State[], Input>;

interface Request {
  readonly id: number;
  readonly keys: readonly string[];
  readonly sentMs: number;
  readonly dueMs: number;
}

interface Result extends NonNullable<State> {
  readonly status?: number;
}

const stateOf = ({ status, value, revision }: Result): State => (status === 404 ? null : { value, revision });

class RetriesRun implements WorkloadRun<NamedClient> {
  readonly #context: WorkloadContext;
  readonly #random: SeededRandom;
  #waiting: Request[] = [];
  #count = 0;

  readonly aimed = {
    commit: (endpoint: string) => this.#submit(AIMED, endpoint, TRANSACTION_KEYS, DELAYS_MS[0]!, true),
    recordMovingRequest: () =>
      this.#submit(AIMED, this.#random.pick(this.#context.currentEndpoints()), 1, DELAYS_MS[1]!, true),
  };

  constructor(context: WorkloadContext) {
    this.#context = context;
    this.#random = context.random.fork('requests');
  }

  /** The first client sends new requests, and the second repeats them. */
  async step({ index }: NamedClient, random: SeededRandom): Promise<void> {
    const { currentEndpoints, now, signal } = this.#context;
    const keys = random.pick([1, TRANSACTION_KEYS]);
    const hasSucceeded =
      index === 0
        ? this.#waiting.length < MAX_WAITING &&
          (await this.#submit(SENDER, random.pick(currentEndpoints()), keys, random.pick(DELAYS_MS)))
        : await this.#revisitDue(now());
    if (!hasSucceeded) await sleep(BACKOFF_MS, signal);
  }

  async #submit(
    client: string,
    endpoint: string,
    keyCount: number,
    delayMs: number,
    isMoving = this.#random.chance(0.2),
  ): Promise<boolean> {
    const { prefix, movingTag, now } = this.#context;
    const id = this.#count++;
    // The smallest key holds the idempotency record, so the tag goes on the first one.
    const tag = isMoving ? movingTag : '';
    const keys = Array.from({ length: keyCount }, (_, i) => `${prefix}${id}/${i}${i === 0 ? tag : ''}`);
    const request = { id, keys, sentMs: now(), dueMs: now() + delayMs };
    const sent = [this.#send(client, endpoint, request, 'increment')];
    // A client that gives up early repeats a request that is still running, and may use another node for that.
    if (this.#random.chance(EARLY_REPEAT_PROBABILITY)) {
      await sleep(this.#random.between(0, MAX_EARLY_REPEAT_MS));
      const other = this.#random.pick([endpoint, this.#random.pick(this.#context.currentEndpoints())]);
      sent.push(this.#send(client, other, request, 'repeat the increment of'));
    }
    const hasSucceeded = (await Promise.all(sent))[0]!;
    this.#waiting.push(request);
    return hasSucceeded;
  }

  async #send(client: string, endpoint: string, { id, keys }: Request, verb: string): Promise<boolean> {
    const context = this.#context;
    const common = { method: 'POST', idempotencyKey: `request-${id}` } as const;
    const run = async (): Promise<State[]> => {
      if (keys.length > 1) return this.#transact(client, endpoint, 'incr', keys, common);
      const request = { ...common, path: pathOf('kv', keys[0]!), query: { op: 'incr' } };
      return [stateOf(jsonOf<Result>(await sendPlain(context, client, endpoint, request)))];
    };
    const name = `${verb} ${keys.join(', ')} with the idempotency key ${common.idempotencyKey}`;
    return (await call(context, name, run, { kind: 'send', request: id })).outcome === 'committed';
  }

  async #transact(client: string, endpoint: string, op: string, keys: readonly string[], more = {}): Promise<State[]> {
    const body = { success: keys.map((key) => ({ op, key })) };
    const response = await sendPlain(this.#context, client, endpoint, {
      method: 'POST',
      path: '/v1/txn',
      body,
      ...more,
    });
    return jsonOf<{ results: Result[] }>(response).results.map(stateOf);
  }

  async #read(endpoint: string, { id, keys }: Request): Promise<boolean> {
    const run = () => this.#transact(REPEATER, endpoint, 'get', keys);
    const read = await call(this.#context, `read ${keys.join(', ')} together`, run, { kind: 'read', request: id });
    return read.outcome === 'committed';
  }

  /** Revisits some of the requests that are due, and keeps those for which that fails. Returns false if all have failed. */
  async #revisitDue(atMs: number): Promise<boolean> {
    const due = this.#waiting.filter(({ dueMs }) => dueMs <= atMs).slice(0, CONCURRENT_REPEATS);
    const results = await Promise.all(due.map((request) => this.#revisit(request)));
    const done = new Set(due.filter((_, i) => results[i]));
    this.#waiting = this.#waiting.filter((request) => !done.has(request));
    return due.length === 0 || done.size > 0;
  }

  async #revisit(request: Request): Promise<boolean> {
    const { currentEndpoints, now } = this.#context;
    const endpoint = this.#random.pick(currentEndpoints());
    if (!(await this.#read(endpoint, request))) return false;
    if (now() - request.sentMs > MAX_REPEAT_AGE_MS) return true;
    return (await this.#send(REPEATER, endpoint, request, 'repeat the increment of')) && this.#read(endpoint, request);
  }

  async finish(): Promise<void> {
    for (let failures = 0; this.#waiting.length > 0;) {
      failures = (await this.#revisitDue(Number.POSITIVE_INFINITY)) ? 0 : failures + 1;
      if (failures === MAX_FINAL_FAILURES) throw new Error(`${this.#waiting.length} requests could not be repeated`);
    }
  }
}

/** A read of a request follows all its earlier calls, so each call must agree with the first that has shown it applied. */
function checker(env: CheckEnvironment): Checker {
  const requests = new Map<number, { first: RetryCall; mayBeApplied: boolean; applied?: RetryCall }>();
  return {
    observe(logged) {
      checkErrorCode(env, logged);
      const current = logged as RetryCall;
      const { kind, request: id } = current.input!;
      const request = requests.getOrInsert(id, { first: current, mayBeApplied: false });
      request.mayBeApplied ||= kind === 'send' && current.outcome !== 'rejected';
      const states = current.result;
      if (states === undefined) return;
      const { first, applied } = request;
      const fail = (what: string): void => env.fail(`request ${id} ${what}`, evidenceOf([first, applied, current]));
      const present = states.filter((state) => state !== null);
      if (present.some(({ value }) => value !== '1')) fail('was applied twice, although it has an idempotency key');
      else if (present.length > 0 && present.length < states.length) fail('was applied to only some of its keys');
      else if (present.length > 0 && !request.mayBeApplied) fail('was rejected, but applied');
      else if (applied !== undefined && present.length === 0) fail('was applied, and then lost');
      else if (applied !== undefined && !isDeepStrictEqual(applied.result, states)) fail('has two different results');
      if (present.length > 0) request.applied ??= current;
    },
    finish: () => undefined,
  };
}

export const RETRIES: Workload = {
  name: 'retries',
  description: 'increments across shards, repeated up to a minute later; each applies once, to all its keys or none',
  clients: 2,
  start: (context) => new RetriesRun(context),
  checker,
};
