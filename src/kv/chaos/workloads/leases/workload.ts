/** Follows leases from their grant to their end, with requests that race with that end. */

import type { SeededRandom } from '../../../../seeded-random.ts';
import { hasCode } from '../../../client/errors.ts';
import type { LeaseGrant, QuorateClient } from '../../../client/index.ts';
import { call, ENDED_WITHIN_MS, type Environment, required } from '../calls.ts';
import type { Workload, WorkloadRun } from '../workload.ts';
import { type Input, leasesChecker, missingFrom, type Page, type Request } from './checker.ts';

const KEYS = 5;
/** Outlasts a step. */
const LONG_TTL = '10m';
/** A step stops waiting this long after the deadline, and leaves the lease to the final check. */
const OVERDUE_MS = 3_000;
/** Around the deadline. The leader finds an overdue lease within 100 ms, and the simulator may delay its end. */
const END_MS = [-80, 250] as const;
/** A renewed lease is checked this long before the last moment at which its end is a violation. */
const CHECK_AHEAD_MS = 150;
const POLL_MS = 400;
/** Bounds the lists that race with the end of a lease. */
const RACING_LISTS = 6;
/** A client whose only node was removed waits out every list, which would outlast the time allowed for recovery. */
const MAX_RACE_MS = 15_000;

/** Resolves to false if there is no such lease. */
const isFound = (request: Promise<unknown>): Promise<boolean> =>
  request.then(
    () => true,
    (error: unknown) => (hasCode(error, 'lease_not_found') ? false : Promise.reject(error)),
  );

/** What one client knows about a lease. It makes one request at a time, apart from lists during the revocation. */
class TrackedLease {
  readonly #env: Environment;
  readonly #client: QuorateClient;
  readonly #lease: LeaseGrant;
  readonly #prefix: string;
  /** Leaves out a key whose last write has an unknown outcome. */
  readonly #attached = new Set<string>();
  /** The TTL counts from when the last successful grant or renewal was sent. */
  deadlineMs: number;
  #revocation: Request['revocation'];
  hasEnded = false;
  isGone = false;

  constructor(env: Environment, client: QuorateClient, lease: LeaseGrant, sentMs: number) {
    this.#env = env;
    this.#client = client;
    this.#lease = lease;
    this.#prefix = `${env.prefix}${lease.id}/`;
    this.deadlineMs = sentMs + lease.ttlMs;
  }

  #call<Result>(kind: Request['kind'], name: string, run: () => Promise<Result>, keys?: readonly string[]) {
    return call<Result, Input>(this.#env, name, run, {
      kind,
      lease: this.#lease.id,
      keys,
      revocation: this.#revocation,
    });
  }

  /** Makes a request that needs a live lease, and attaches `keys` to it. Returns true if it has succeeded. */
  async #use(
    kind: 'attach' | 'renew',
    request: () => Promise<unknown>,
    keys: readonly string[] = [],
  ): Promise<boolean> {
    const name = `${kind === 'attach' ? 'attach keys to' : 'renew'} lease ${this.#lease.id}`;
    const { result } = await this.#call(kind, name, () => isFound(request()), keys);
    if (result === false) this.hasEnded = true;
    if (result) for (const key of keys) this.#attached.add(key);
    return result === true;
  }

  /** Attaches keys in different slots. Returns false if that failed. */
  async attach(): Promise<boolean> {
    const lease = this.#lease;
    const keys = Array.from({ length: KEYS }, (_, i) => this.#prefix + i);
    const txn = this.#client.txn();
    for (const key of keys) txn.put(key, 'leased', { lease });
    return await this.#use('attach', () => txn.commit(), keys);
  }

  /** Attaches another key with a single request, which may race with the end. */
  async attachLate(): Promise<void> {
    const key = `${this.#prefix}late`;
    await this.#use('attach', () => this.#client.put(key, 'late', { lease: this.#lease }), [key]);
  }

  /** Overwrites a key without a lease, or with another one. */
  async detach(random: SeededRandom, other: LeaseGrant | undefined): Promise<void> {
    const key = random.pick([...this.#attached]);
    this.#attached.delete(key);
    const options = other ? { lease: other } : { ttl: LONG_TTL };
    await this.#call('detach', `detach ${key} from its lease`, () => isFound(this.#client.put(key, 'left', options)), [
      key,
    ]);
  }

  async renew(): Promise<void> {
    const sentMs = this.#env.now();
    if (await this.#use('renew', () => this.#client.renewLease(this.#lease)))
      this.deadlineMs = sentMs + this.#lease.ttlMs;
  }

  async revoke(): Promise<void> {
    this.#revocation = 'sent';
    const revoked = this.#call('revoke', `revoke lease ${this.#lease.id}`, () => this.#client.revokeLease(this.#lease));
    await this.race();
    const { result } = await revoked;
    if (result !== undefined) this.hasEnded = true;
    if (!result) return;
    this.#revocation = 'confirmed';
    await this.list();
  }

  /** Lists without a pause, to fall between two deletions if they are not atomic. */
  async race(): Promise<void> {
    const endMs = this.#env.now() + MAX_RACE_MS;
    for (let i = 0; i < RACING_LISTS && !this.isGone && this.#env.now() < endMs; i++) await this.list();
  }

  async list(): Promise<void> {
    const { result } = await this.#call<Page>('list', `list ${this.#prefix}`, async () => {
      const { items, cursor } = await this.#client.listPage({ prefix: this.#prefix, keysOnly: true });
      return { keys: items.map(({ key }) => `${key}`), isComplete: cursor === null };
    });
    if (result === undefined || missingFrom(result, this.#attached).length === 0) return;
    this.hasEnded = true;
    this.isGone = true;
  }
}

export function leases(env: Environment): WorkloadRun {
  /** The leases that must have ended in the final check. */
  const shortLeases = new Set<string>();
  const longLeases: LeaseGrant[] = [];
  let longLease: { readonly grant: LeaseGrant; readonly sentMs: number } | undefined;

  const sleepUntil = (atMs: number) => env.sleep(Math.max(0, atMs - env.now()));

  const grantLease = (client: QuorateClient, ttlMs: number) =>
    call<LeaseGrant, Input>(env, `grant a lease for ${ttlMs / 1_000} s`, () => client.grantLease({ ttlMs }), {
      kind: 'grant',
    });

  /** Returns a lease that outlasts the step. It is replaced every minute, which also keeps it from filling up. */
  async function otherLease(client: QuorateClient): Promise<LeaseGrant | undefined> {
    if (longLease !== undefined && env.now() - longLease.sentMs < 60_000) return longLease.grant;
    const { result: grant, callMs } = await call(env, `grant a lease for ${LONG_TTL}`, () =>
      client.grantLease({ ttl: LONG_TTL }),
    );
    if (grant === undefined) return undefined;
    longLease = { grant, sentMs: callMs };
    longLeases.push(grant);
    return grant;
  }

  /** Renews at about the time when the cluster ends the lease, until it has lost that race or won it a few times. */
  async function renewLate(lease: TrackedLease, random: SeededRandom): Promise<void> {
    for (let renewals = random.int(1, 3); renewals > 0 && !lease.hasEnded; renewals--) {
      await sleepUntil(lease.deadlineMs + random.between(...END_MS));
      await lease.renew();
      if (lease.hasEnded) return;
      await sleepUntil(lease.deadlineMs - env.earlyMs() - CHECK_AHEAD_MS);
      await lease.list();
    }
  }

  async function awaitExpiry(lease: TrackedLease): Promise<void> {
    if (lease.hasEnded) await lease.race();
    await sleepUntil(lease.deadlineMs);
    while (!lease.isGone && env.now() < lease.deadlineMs + OVERDUE_MS) {
      await lease.list();
      if (!lease.isGone) await env.sleep(POLL_MS);
    }
  }

  /** During faults, the grace period mostly postpones the end of a lease until after a late renewal. */
  async function raceWithEnd(client: QuorateClient, lateMs: number): Promise<void> {
    const granted = await grantLease(client, 1_000);
    const lease = new TrackedLease(env, client, required(granted), granted.callMs);
    await sleepUntil(lease.deadlineMs + lateMs);
    await lease.renew();
    await sleepUntil(lease.deadlineMs - env.earlyMs() - CHECK_AHEAD_MS);
    await lease.renew();
  }

  /** Returns the keys that should vanish once the short leases have ended. */
  async function listLeftovers(client: QuorateClient): Promise<string[]> {
    const left: string[] = [];
    for await (const { key, lease, expiresInMs } of client.list({ prefix: env.prefix, keysOnly: true })) {
      if (lease === undefined ? expiresInMs === null : shortLeases.has(lease)) left.push(`${key}`);
    }
    return left;
  }

  return {
    async step(client, random) {
      const ttlMs = random.pick([1_000, 2_000]);
      const { result: grant, callMs } = await grantLease(client, ttlMs);
      if (grant === undefined) return;
      shortLeases.add(grant.id);
      const lease = new TrackedLease(env, client, grant, callMs);
      if (!(await lease.attach())) return;
      if (random.chance(0.4)) await lease.detach(random, undefined);
      if (random.chance(0.4)) await lease.detach(random, await otherLease(client));
      if (random.chance(0.3)) await lease.revoke();
      else {
        await renewLate(lease, random);
        if (random.chance(0.3))
          await sleepUntil(lease.deadlineMs + random.between(...END_MS)).then(() => lease.attachLate());
        await awaitExpiry(lease);
      }
      if (lease.hasEnded) await lease.renew();
    },
    async finish(client) {
      await Promise.all([50, 100, 150, 200].map((lateMs) => raceWithEnd(client, lateMs)));
      for (const sinceMs = env.now(); ; await env.sleep(POLL_MS)) {
        const input: Input = { kind: 'leftovers', waitedMs: env.now() - sinceMs };
        const left = required(
          await call(env, 'list the keys left by short leases', () => listLeftovers(client), input),
        );
        if (left.length === 0 || input.waitedMs > ENDED_WITHIN_MS) return;
      }
    },
    async cleanUp(client) {
      await Promise.all(longLeases.map((lease) => client.revokeLease(lease)));
    },
  };
}

export const LEASES: Workload = {
  name: 'leases',
  description: 'leases that expire or are revoked; their keys must vanish together and not early',
  start: leases,
  checker: leasesChecker,
};
