/**
 * Keeps a few locks held, with waiters in their queues, at every moment of the run. The leases outlast any fault, so a
 * lock must stay with its holder through each failover and move until the holder releases it.
 *
 * The requests are plain HTTP. The client would replace a lost lease silently, and would leave a lock to its long lease
 * after a failed release.
 */

import type { SeededRandom } from '../../../../seeded-random.ts';
import { codeOf, jsonOf } from '../../support/raw-http.ts';
import { sleep } from '../../support/sleep.ts';
import { call, logEvent } from '../calls.ts';
import { BACKOFF_MS, type PlainRequest, pathOf, sendPlain } from '../plain-http.ts';
import type { NamedClient, WorkloadContext, WorkloadRun } from '../workload.ts';
import type { LongTurn } from './checker.ts';

const LOCKS = 4;
/** Three for each lock. */
export const CONTENDERS = 3 * LOCKS;
const LEASE_TTL = '10m';
/** A contender replaces its lease at this age, long before it could expire. */
const MAX_LEASE_AGE_MS = 120_000;
/** Brief holds put handovers next to faults. The others last through a failover, and take most of the time. */
const HOLDS_MS = [20, 50, 100, 200, 1_000, 4_000];
const MAX_FINAL_ATTEMPTS = 20;

class Contender {
  readonly #name: string;
  readonly #lock: string;
  readonly #context: WorkloadContext;
  readonly #random: SeededRandom;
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
  async #send(name: string, kind: LongTurn['kind'], field: string, request: PlainRequest) {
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

/** Each of `CONTENDERS` consecutive clients contends for one lock. */
export function longTurns(context: WorkloadContext): WorkloadRun<NamedClient> {
  const { prefix, movingTag } = context;
  const contenders = new Map<string, Contender>();
  function step({ name, index }: NamedClient): Promise<void> {
    const lock = index % LOCKS;
    if (!contenders.has(name))
      contenders.set(name, new Contender(name, `${prefix}long/${lock}${lock === 0 ? movingTag : ''}`, context));
    return contenders.get(name)!.step();
  }
  const revoke = async (contender: Contender): Promise<void> => {
    for (let attempt = 1; !(await contender.revoke()); attempt++)
      if (attempt === MAX_FINAL_ATTEMPTS) throw new Error('a lease could not be revoked');
  };
  const revokeAll = async (): Promise<void> => void (await Promise.all([...contenders.values()].map(revoke)));
  return { step, finish: revokeAll, cleanUp: revokeAll };
}
