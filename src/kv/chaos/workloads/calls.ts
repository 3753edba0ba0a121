/** The calls that a workload logs, and what its checker needs to judge them. */

import type { SeededRandom } from '../../../seeded-random.ts';
import { OutcomeUnknown, QuorateError } from '../../client/index.ts';

/** Errors that faults explain. They guarantee that the request had no effect. */
export const REJECTIONS: ReadonlySet<string> = new Set(['no_leader', 'slot_moving', 'unavailable', 'overloaded']);

/** Rejects a request that needs a higher feature level than the cluster has, as during a rolling upgrade. */
export const UPGRADE_REQUIRED = 'upgrade_required';

/** What a read in a snapshot may also fail with. A node of the previous release lacks the route. */
export const SNAPSHOT_ERRORS: readonly string[] = ['snapshot_expired', UPGRADE_REQUIRED, 'not_found'];

/** On a recovered cluster, a short lease that nobody renews must have ended after this long. */
export const ENDED_WITHIN_MS = 30_000;

export const MAX_EVIDENCE_CALLS = 8;

/** The client that sent a request, and the node that answered it. */
export interface Origin {
  client?: string;
  node?: string;
}

/** An entry of a history. It must survive a round trip through JSON. */
export interface Call<Result = unknown, Input = unknown> extends Readonly<Origin> {
  /** Labels the operation in a report. */
  readonly name: string;
  readonly callMs: number;
  readonly returnMs: number;
  readonly outcome: 'committed' | 'rejected' | 'unknown';
  /** Present if the outcome is `committed`. */
  readonly result?: Result;
  readonly error?: string;
  /** The API's error code, if the outcome is `rejected`. */
  readonly code?: string;
  /** What the checker needs to know about the request. An entry that is not a request has the `kind` `event`. */
  readonly input?: Input;
}

/** What both the harness and the simulator provide to a workload. */
export interface Environment {
  readonly prefix: string;
  now(): number;
  /** How much the clock faults so far may shorten a TTL. */
  earlyMs(): number;
  /** True if a node is short of disk space, or recently was. Absent in the simulator. */
  wasShortOfSpace?(): boolean;
  sleep(ms: number): Promise<void>;
  log(call: Call): void;
  /** Runs `run`, and fills in `origin` as its requests are answered. Absent in the simulator. */
  trace?<T>(origin: Origin, run: () => Promise<T>): Promise<T>;
}

export interface CheckEnvironment extends Pick<Environment, 'prefix' | 'earlyMs'> {
  /** @param evidence the few (1 to 8) logged calls that contradict each other */
  fail(violation: string, evidence: readonly Call[]): void;
}

export interface Checker {
  /** Takes each call in the order of logging, and reports the violations that can be decided so far. */
  observe(call: Call): void;
  /** Runs the checks that need the whole history. Call it once, and only if the workload's `finish` has succeeded. */
  finish(): void;
}

export const traced = <T>(env: Environment, origin: Origin, run: () => Promise<T>): Promise<T> =>
  env.trace ? env.trace(origin, run) : run();

/** Runs a request, and logs and returns its outcome. */
export async function call<Result, Input = unknown>(
  env: Environment,
  name: string,
  run: (origin: Readonly<Origin>) => Promise<Result>,
  input?: Input,
): Promise<Call<Result, Input>> {
  const origin: Origin = {};
  const callMs = env.now();
  const ending = await traced(env, origin, () => run(origin)).then(
    (result) => ({ outcome: 'committed', result }) as const,
    (error: unknown) => {
      if (!(error instanceof QuorateError)) throw error;
      if (error instanceof OutcomeUnknown) return { outcome: 'unknown', error: error.message } as const;
      return { outcome: 'rejected', error: error.message, code: error.code } as const;
    },
  );
  const finished = { name, ...origin, callMs, returnMs: env.now(), ...ending, ...(input !== undefined && { input }) };
  env.log(finished);
  return finished;
}

/** Returns the result of a call that must succeed, and throws if it has failed. */
export function required<Result>({ name, outcome, result, error }: Call<Result>): Result {
  if (outcome !== 'committed') throw new Error(`${name} failed: ${error}`);
  return result as Result;
}

/** Logs something that a client has observed or decided, as opposed to a request. */
export function logEvent<Input extends { readonly kind: 'event' }>(
  env: Pick<Environment, 'now' | 'log'>,
  name: string,
  origin: Origin,
  input: Input,
): void {
  const atMs = env.now();
  env.log({ name, ...origin, callMs: atMs, returnMs: atMs, outcome: 'committed', input });
}

/** Reports a rejection that faults do not explain. */
export function checkErrorCode(
  env: Pick<CheckEnvironment, 'fail'>,
  call: Call,
  alsoAllowed: readonly string[] = [],
): void {
  const { name, code, error } = call;
  if (code !== undefined && !REJECTIONS.has(code) && !alsoAllowed.includes(code))
    env.fail(`${name} failed with ${code}: ${error}`, [call]);
}

/** Returns the first few distinct calls among those that are known. */
export const evidenceOf = (calls: readonly (Call | undefined)[]): Call[] =>
  [...new Set(calls)].filter((call) => call !== undefined).slice(0, MAX_EVIDENCE_CALLS);

/** Returns keys in different slots, except for the first two, so that some transactions always stay in one shard. */
export const keysOf = ({ prefix }: Environment, count: number): string[] =>
  Array.from({ length: count }, (_, i) => (i < 2 ? `${prefix}${i}{${prefix}}` : `${prefix}${i}`));

/** Most requests keep the client's idempotency key. Those without one exercise unknown outcomes. */
export const retryOptions = (random: SeededRandom) => (random.chance(0.25) ? ({ idempotencyKey: false } as const) : {});
