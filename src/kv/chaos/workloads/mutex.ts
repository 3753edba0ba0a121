/**
 * Keeps a few locks held, with waiters in their queues, at every moment of the run. The leases outlast any fault, so a
 * lock must stay with its holder through each failover and move until the holder releases it.
 */

import type { SimRandom } from '../support/random.js';
import { codeOf, jsonOf } from '../support/raw-http.js';
import { sleep } from '../support/sleep.js';
import { type Call, type CheckEnvironment, type Checker, call, checkErrorCode, logEvent } from './calls.js';
import { BACKOFF_MS, type PlainRequest, pathOf, sendPlain } from './plain-http.js';
import type { NamedClient, Workload, WorkloadContext, WorkloadRun } from './workload.js';

const LOCKS = 4;
const CONTENDERS = 3;
const LEASE_TTL = '10m';
/** A contender replaces its lease at this age, long before it could expire. */
const MAX_LEASE_AGE_MS = 120_000;
/** Short turns put handovers next to faults. Long ones last through a failover, and take most of the time. */
const HOLDS_MS = [20, 50, 100, 200, 1_000, 4_000];
const MAX_FINAL_ATTEMPTS = 20;

/**
 * - `acquire` returns the fencing token, or null if another lease holds the lock.
 * - `confirm` is the same request from the holder.
 * - `event` marks the end of a turn, before the release is sent.
 */
type Input = { readonly kind: 'acquire' | 'confirm' | 'event' | 'other'; readonly lock: string };
type LockCall = Call<string | null, Input>;

class Contender {
  readonly #name: string;
  readonly #lock: string;
  readonly #context: WorkloadContext;
  readonly #random: SimRandom;
  #lease: { readonly id: string; readonly sentMs: number } | null = null;
  /** The token of a turn that has ended, until its release has been acknowledged. */
  #unreleased: string | null = null;

  constructor(name: string, lock: string, context: WorkloadContext) {
    this.#name = name;
    this.#lock = lock;
    this.#context = context;
    this.#random = context.random.fork(`${name} requests`);
  }

  /** Resolves to a field of the response, to null after an expected error, or to undefined if the request fails. */
  async #send(name: string, kind: Input['kind'], field: string, request: PlainRequest) {
    const context = this.#context;
    const run = async (): Promise<string | null> => {
      const response = await sendPlain(context, this.#name, this.#random.pick(context.currentEndpoints()), request);
      return codeOf(response) === null ? String(jsonOf(response)[field]) : null;
    };
    const { result } = await call(context, name, run, { kind, lock: this.#lock });
    if (result === undefined) await sleep(BACKOFF_MS);
    return result;
  }

  #acquire(name: string, kind: 'acquire' | 'confirm', lease: string) {
    const query = { lease, keep_place: 'true', ...(kind === 'acquire' && { wait: '2s' }) };
    const request = { method: 'POST', path: pathOf('locks', this.#lock), query, expected: ['lock_held'] } as const;
    return this.#send(name, kind, 'token', request);
  }

  /** Makes the next request. Each can fail, and is then repeated by the next step. */
  async step(): Promise<void> {
    const { now } = this.#context;
    const lease = this.#lease;
    if (lease === null) {
      const sentMs = now();
      const id = await this.#send('grant a lease', 'other', 'id', {
        method: 'POST',
        path: '/v1/leases',
        body: { ttl: LEASE_TTL },
      });
      if (typeof id === 'string') this.#lease = { id, sentMs };
    } else if (now() - lease.sentMs > MAX_LEASE_AGE_MS) await this.revoke();
    else if (this.#unreleased === null) await this.#takeTurn(lease.id);
    else await this.#release(lease.id, this.#unreleased);
  }

  async #takeTurn(lease: string): Promise<void> {
    const lock = this.#lock;
    const token = await this.#acquire(`acquire ${lock}, and get its token`, 'acquire', lease);
    if (typeof token !== 'string') return;
    await sleep(this.#random.pick(HOLDS_MS), this.#context.signal);
    await this.#acquire(`ask for ${lock} again, while holding it`, 'confirm', lease);
    logEvent(this.#context, `stop using ${lock}`, { client: this.#name }, { kind: 'event', lock });
    this.#unreleased = token;
  }

  async #release(lease: string, token: string): Promise<void> {
    const request = { method: 'DELETE', path: pathOf('locks', this.#lock), query: { lease, token } } as const;
    const released = await this.#send(`release ${this.#lock}`, 'other', 'released', {
      ...request,
      expected: ['lock_not_found'],
    });
    if (released !== undefined) this.#unreleased = null;
  }

  /** Ends the lease, which also frees its lock or its place in the queue. Returns true if no lease remains. */
  async revoke(): Promise<boolean> {
    if (this.#lease === null) return true;
    const request = { method: 'DELETE', path: `/v1/leases/${this.#lease.id}`, expected: ['lease_not_found'] } as const;
    if ((await this.#send('revoke the lease', 'other', 'deleted', request)) === undefined) return false;
    this.#lease = null;
    this.#unreleased = null;
    return true;
  }
}

function start(context: WorkloadContext): WorkloadRun<NamedClient> {
  const { prefix, movingTag } = context;
  const contenders = new Map(
    Array.from({ length: LOCKS * CONTENDERS }, (_, i) => {
      const [name, lock] = [`mutex${i + 1}`, Math.floor(i / CONTENDERS)];
      return [name, new Contender(name, `${prefix}${lock}${lock === 0 ? movingTag : ''}`, context)] as const;
    }),
  );
  const revoke = async (contender: Contender): Promise<void> => {
    for (let attempt = 1; !(await contender.revoke()); attempt++)
      if (attempt === MAX_FINAL_ATTEMPTS) throw new Error('a lease could not be revoked');
  };
  const revokeAll = async (): Promise<void> => void (await Promise.all([...contenders.values()].map(revoke)));
  return {
    step: ({ name }) => contenders.get(name)!.step(),
    finish: revokeAll,
    cleanUp: revokeAll,
  };
}

/** Calls are logged when they return, so a holder is known from its acquisition until the event that ends its turn. */
function checker(env: CheckEnvironment): Checker {
  const holders = new Map<string, LockCall>();
  const latest = new Map<string, LockCall>();
  return {
    observe(logged) {
      checkErrorCode(env, logged);
      const current = logged as LockCall;
      const { kind, lock } = current.input!;
      const [holder, previous, token] = [holders.get(lock), latest.get(lock), current.result];
      const isHolder = holder !== undefined && holder.client === current.client;
      if (kind === 'event' && isHolder) holders.delete(lock);
      if (kind === 'confirm' && isHolder && token !== undefined && token !== holder.result)
        env.fail(`${current.client} lost the lock ${lock} without releasing it`, [holder, current]);
      if (kind !== 'acquire' || typeof token !== 'string') return;
      if (holder !== undefined)
        env.fail(`the lock ${lock} was granted to ${current.client} while ${holder.client} held it`, [holder, current]);
      else if (previous !== undefined && BigInt(token) <= BigInt(previous.result!))
        env.fail(`the fencing token of ${lock} went from ${previous.result} to ${token}`, [previous, current]);
      holders.set(lock, current);
      latest.set(lock, current);
    },
    finish: () => undefined,
  };
}

export const MUTEX: Workload = {
  name: 'mutex',
  description: 'locks with long leases and waiters; each must stay with its holder through failovers and moves',
  isUnmeasured: true,
  clients: LOCKS * CONTENDERS,
  start,
  checker,
};
