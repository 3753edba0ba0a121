/**
 * Follows leases from their grant to their end. Checks that their keys vanish together, in the end and never early, that
 * keys which have left a lease survive it, and that an ended lease cannot be renewed.
 */
import { hasCode } from '../../client/errors.js';
import type { LeaseGrant, QuorateClient } from '../../client/index.js';
import type { SimRandom } from '../support/random.js';
import { type ClientWorkload, call, ENDED_WITHIN_MS, type Environment } from './workload.js';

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
  /** A key whose last write has an unknown outcome is in neither set. */
  readonly #attached = new Set<string>();
  readonly #detached = new Set<string>();
  /** The TTL counts from when the last successful grant or renewal was sent. */
  deadlineMs: number;
  #isRevoking = false;
  /** How the end of the lease first showed. */
  ending: string | null = null;
  isGone = false;

  constructor(env: Environment, client: QuorateClient, lease: LeaseGrant, sentMs: number) {
    this.#env = env;
    this.#client = client;
    this.#lease = lease;
    this.#prefix = `${env.prefix}${lease.id}/`;
    this.deadlineMs = sentMs + lease.ttlMs;
  }

  #fail(violation: string): void {
    this.#env.fail(`lease ${this.#lease.id} ${violation}`);
  }

  #ended(how: string): void {
    this.ending ??= how;
    const earlyMs = this.deadlineMs - this.#env.now();
    if (!this.#isRevoking && earlyMs > this.#env.earlyMs()) this.#fail(`ended ${earlyMs.toFixed(0)} ms early: ${how}`);
  }

  /** Makes a request that needs a live lease. Returns true if it has succeeded. */
  async #use(name: string, request: () => Promise<unknown>): Promise<boolean> {
    const { ending } = this;
    const { result } = await call(this.#env, `${name} ${this.#lease.id}`, () => isFound(request()));
    if (result === false) this.#ended(`${name} got 404`);
    if (result && ending !== null) this.#fail(`came back: ${name} succeeded after ${ending}`);
    return result === true;
  }

  /** Attaches keys in different slots. Returns false if that failed. */
  async attach(): Promise<boolean> {
    const lease = this.#lease;
    const keys = Array.from({ length: KEYS }, (_, i) => this.#prefix + i);
    const txn = this.#client.txn();
    for (const key of keys) txn.put(key, 'leased', { lease });
    if (await this.#use('attach', () => txn.commit())) for (const key of keys) this.#attached.add(key);
    return this.#attached.size > 0;
  }

  /** Attaches another key with a single request, which may race with the end. */
  async attachLate(): Promise<void> {
    const key = `${this.#prefix}late`;
    if (await this.#use('put', () => this.#client.put(key, 'late', { lease: this.#lease }))) this.#attached.add(key);
  }

  /** Overwrites a key without a lease, or with another one. */
  async detach(random: SimRandom, other: LeaseGrant | undefined): Promise<void> {
    const key = random.pick([...this.#attached]);
    this.#attached.delete(key);
    const options = other ? { lease: other } : { ttl: LONG_TTL };
    const { result } = await call(this.#env, `detach ${key}`, () => isFound(this.#client.put(key, 'left', options)));
    if (result) this.#detached.add(key);
  }

  async renew(): Promise<void> {
    const sentMs = this.#env.now();
    if (await this.#use('renew', () => this.#client.renewLease(this.#lease)))
      this.deadlineMs = sentMs + this.#lease.ttlMs;
  }

  async revoke(): Promise<void> {
    this.#isRevoking = true;
    const revoked = call(this.#env, `revoke ${this.#lease.id}`, () => this.#client.revokeLease(this.#lease));
    await this.race();
    const { result } = await revoked;
    if (result !== undefined) this.ending ??= 'its revocation';
    if (result && (await this.list()) > 0) this.#fail('has keys after its revocation');
  }

  /** Lists without a pause, to fall between two deletions if they are not atomic. */
  async race(): Promise<void> {
    const endMs = this.#env.now() + MAX_RACE_MS;
    for (let i = 0; i < RACING_LISTS && !this.isGone && this.#env.now() < endMs; i++) await this.list();
  }

  /** Returns how many of the attached keys one page shows. */
  async list(): Promise<number> {
    const wasGone = this.isGone;
    const { result } = await call(this.#env, `list ${this.#prefix}`, async () => {
      const { items, cursor } = await this.#client.listPage({ prefix: this.#prefix, keysOnly: true });
      return { keys: items.map(({ key }) => `${key}`), isComplete: cursor === null };
    });
    if (result === undefined) return 0;
    const { keys, isComplete } = result;
    const isMissing = (key: string) => !keys.includes(key) && (isComplete || key < (keys.at(-1) ?? ''));
    const present = keys.filter((key) => this.#attached.has(key));
    const missing = [...this.#attached].filter(isMissing);
    for (const key of [...this.#detached].filter(isMissing)) this.#fail(`deleted ${key}, which had left it`);
    if (present.length > 0 && missing.length > 0)
      this.#fail(`vanished in part: a page has ${present} without ${missing}`);
    if (present.length > 0 && wasGone) this.#fail(`came back: ${present} reappeared`);
    if (missing.length > 0) this.#ended('its keys vanished');
    this.isGone ||= missing.length > 0;
    return present.length;
  }
}

export function leases(env: Environment): ClientWorkload {
  /** The leases that must have ended in the final check. */
  const shortLeases = new Set<string>();
  let longLease: { readonly grant: LeaseGrant; readonly sentMs: number } | undefined;

  const sleepUntil = (atMs: number) => env.sleep(Math.max(0, atMs - env.now()));

  /** Returns a lease that outlasts the step. It is replaced every minute, which also keeps it from filling up. */
  async function otherLease(client: QuorateClient): Promise<LeaseGrant | undefined> {
    if (longLease !== undefined && env.now() - longLease.sentMs < 60_000) return longLease.grant;
    const { result: grant, callMs } = await call(env, 'grant', () => client.grantLease({ ttl: LONG_TTL }));
    if (grant !== undefined) longLease = { grant, sentMs: callMs };
    return grant;
  }

  /** Renews at about the time when the cluster ends the lease, until it has lost that race or won it a few times. */
  async function renewLate(lease: TrackedLease, random: SimRandom): Promise<void> {
    for (let renewals = random.int(1, 3); renewals > 0 && lease.ending === null; renewals--) {
      await sleepUntil(lease.deadlineMs + random.between(...END_MS));
      await lease.renew();
      if (lease.ending !== null) return;
      await sleepUntil(lease.deadlineMs - env.earlyMs() - CHECK_AHEAD_MS);
      await lease.list();
    }
  }

  async function awaitExpiry(lease: TrackedLease): Promise<void> {
    if (lease.ending !== null) await lease.race();
    await sleepUntil(lease.deadlineMs);
    while (!lease.isGone && env.now() < lease.deadlineMs + OVERDUE_MS) {
      await lease.list();
      if (!lease.isGone) await env.sleep(POLL_MS);
    }
  }

  /** During faults, the grace period mostly postpones the end of a lease until after a late renewal. */
  async function raceWithEnd(client: QuorateClient, lateMs: number): Promise<void> {
    const sentMs = env.now();
    const lease = new TrackedLease(env, client, await client.grantLease({ ttlMs: 1_000 }), sentMs);
    await sleepUntil(lease.deadlineMs + lateMs);
    await lease.renew();
    await sleepUntil(lease.deadlineMs - env.earlyMs() - CHECK_AHEAD_MS);
    await lease.renew();
  }

  return {
    async step(client, random) {
      const ttlMs = random.pick([1_000, 2_000]);
      const { result: grant, callMs } = await call(env, 'grant', () => client.grantLease({ ttlMs }));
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
      if (lease.ending !== null) await lease.renew();
    },
    async finish(client) {
      await Promise.all([50, 100, 150, 200].map((lateMs) => raceWithEnd(client, lateMs)));
      for (const sinceMs = env.now(); ; await env.sleep(POLL_MS)) {
        const listedMs = env.now();
        const left: string[] = [];
        for await (const { key, lease, expiresInMs } of client.list({ prefix: env.prefix, keysOnly: true })) {
          if (lease === undefined ? expiresInMs === null : shortLeases.has(lease)) left.push(`${key}`);
        }
        if (left.length === 0) return;
        if (listedMs - sinceMs > ENDED_WITHIN_MS) return env.fail(`keys have outlived their lease: ${left}`);
      }
    },
  };
}
