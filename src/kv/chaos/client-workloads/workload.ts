/** Workloads that use only the client, so that both the simulator and the chaos harness can run them. */
import { OutcomeUnknown, type QuorateClient, QuorateError } from '../../client/index.js';
import type { SimRandom } from '../support/random.js';

/** Errors that faults explain. They guarantee that the request had no effect. */
export const REJECTIONS: ReadonlySet<string> = new Set(['no_leader', 'slot_moving', 'unavailable', 'overloaded']);

/** On a recovered cluster, a short lease that nobody renews must have ended after this long. */
export const ENDED_WITHIN_MS = 30_000;

export interface Call<Result = unknown> {
  readonly name: string;
  readonly callMs: number;
  readonly returnMs: number;
  readonly outcome: 'committed' | 'rejected' | 'unknown';
  /** Present if the outcome is `committed`. */
  readonly result?: Result;
  readonly error?: string;
}

export interface Environment {
  readonly prefix: string;
  /** The error codes to tolerate. Any other is a violation. */
  readonly rejections: ReadonlySet<string>;
  now(): number;
  /** How much the clock faults so far may shorten a TTL. */
  earlyMs(): number;
  sleep(ms: number): Promise<void>;
  log(call: Call): void;
  fail(violation: string): void;
}

export interface ClientWorkload {
  /** Runs before the faults begin. */
  prepare?(clients: readonly QuorateClient[]): Promise<void>;
  /** Performs one operation. Several clients call it concurrently. */
  step(client: QuorateClient, random: SimRandom): Promise<void>;
  /** Runs the final checks on a recovered cluster. Throws if it is unavailable. */
  finish(client: QuorateClient): Promise<void>;
  /** True if the invariant has not been checked at all when `finish` throws. */
  readonly needsFinish?: boolean;
}

/** Runs a request, and logs and returns its outcome. */
export async function call<Result>(env: Environment, name: string, run: () => Promise<Result>): Promise<Call<Result>> {
  const callMs = env.now();
  const ending = await run().then(
    (result) => ({ outcome: 'committed', result }) as const,
    (error: unknown) => {
      if (!(error instanceof QuorateError)) throw error;
      if (error instanceof OutcomeUnknown) return { outcome: 'unknown', error: error.message } as const;
      if (!env.rejections.has(error.code)) env.fail(`${name} failed with ${error.code}: ${error.detail}`);
      return { outcome: 'rejected', error: error.message } as const;
    },
  );
  const finished = { name, callMs, returnMs: env.now(), ...ending };
  env.log(finished);
  return finished;
}

/** Returns keys in different slots, except for the first two, so that some transactions always stay in one shard. */
export const keysOf = ({ prefix }: Environment, count: number): string[] =>
  Array.from({ length: count }, (_, i) => (i < 2 ? `${prefix}${i}{${prefix}}` : `${prefix}${i}`));

/** Most requests keep the client's idempotency key. Those without one exercise unknown outcomes. */
export const retryOptions = (random: SimRandom) => (random.chance(0.25) ? ({ idempotencyKey: false } as const) : {});
