/**
 * Contends for locks. Checks that they have one holder at a time, are granted in order of arrival, and have fencing
 * tokens that only rise, both in real time and at a guarded key, and that no write to a lock's key breaks it.
 */
import { LEVEL_4 } from '../../../shardctrl/index.js';
import { type Lock, LockTimeout, type QuorateClient } from '../../client/index.js';
import type { SimRandom } from '../support/random.js';
import {
  type Call,
  type CheckEnvironment,
  type Checker,
  call,
  checkErrorCode,
  ENDED_WITHIN_MS,
  type Environment,
  evidenceOf,
  logEvent,
  type Origin,
  traced,
} from './calls.js';
import type { Workload, WorkloadRun } from './workload.js';

const TTL_MS = 2_000;
/** Each grant is compared with this many earlier ones. */
const GRANTS_KEPT = 32;

interface Grant {
  readonly lock: Lock;
  readonly lease: string;
  /** Set before the holder releases or breaks the lock. */
  isGivenUp: boolean;
}

/** Identifies a grant in the history. */
interface Holder {
  readonly key: string;
  readonly token: string;
}

interface Granted extends Holder {
  readonly kind: 'event';
  /** The request was sent after this. */
  readonly calledMs: number;
  /** The lease had its place in the queue, or the lock, before this. */
  readonly queuedMs: number;
}

/** The result is the token that the write has replaced, or null if the lock was not held. */
interface GuardedWrite extends Holder {
  readonly kind: 'guarded write';
}

/** Follows a sign that the holder has lost its lock. The result is true if its lease is still live. */
interface Inspection extends Holder {
  readonly kind: 'inspection';
  /** The token of a second holder. Without one, the sign was a rejected guarded write. */
  readonly next: string | undefined;
}

/** A write to the lock's own key. The result is true if it was applied. */
interface StrayWrite extends Holder {
  readonly kind: 'stray write';
  /** The cluster had a feature level that protects held locks. */
  readonly isProtected: boolean;
}

const holderOf = ({ key, token }: Lock): Holder => ({ key: `${key}`, token: `${token}` });

export function locks(env: Environment): WorkloadRun {
  const names = ['a', 'b'].map((name) => env.prefix + name);
  const grantsByName = new Map(names.map((name) => [name, [] as Grant[]]));
  const clients = new Set<QuorateClient>();
  let isProtected = false;

  /** Only the end of its lease takes a lock from a holder. The `leases` workload checks when that may happen. */
  async function inspectLease(client: QuorateClient, { lock, lease, isGivenUp }: Grant, next?: Grant): Promise<void> {
    if (isGivenUp) return;
    const input: Inspection = { kind: 'inspection', ...holderOf(lock), next: next?.lock.token.toString() };
    const run = async () => Boolean(await client.inspectLease(lease));
    await call(env, `check if the lease of token ${lock.token} is live`, run, input);
  }

  async function acquire(client: QuorateClient, origin: Origin, name: string, waitMs: number, onQueued = () => {}) {
    const grants = grantsByName.get(name)!;
    const calledMs = env.now();
    // A waiter whose lease ends queues again with a new one.
    const places = new Map<string, number>();
    const recordPlace = (lease: string): void => {
      places.set(lease, env.now());
      onQueued();
    };
    const lock = await client.lock(name, { ttlMs: TTL_MS, waitMs, onQueued: recordPlace });
    const { id: lease } = JSON.parse(lock.value) as { id: string };
    const granted: Granted = { kind: 'event', ...holderOf(lock), calledMs, queuedMs: places.get(lease) ?? env.now() };
    logEvent(env, `granted ${name} with token ${lock.token}`, origin, granted);
    const grant: Grant = { lock, lease, isGivenUp: false };
    const inspections = grants.map((other) =>
      other.lock.token < lock.token ? inspectLease(client, other, grant) : inspectLease(client, grant, other),
    );
    if (grants.push(grant) > GRANTS_KEPT) grants.shift();
    await Promise.all(inspections);
    return grant;
  }

  async function guardedWrite(client: QuorateClient, grant: Grant): Promise<void> {
    const { lock } = grant;
    const key = `${lock.key}/resource`;
    const run = async () => {
      const written = await client.txn().ifHeld(lock).get(key).put(key, String(lock.token)).commit();
      return written.succeeded ? (written.results[0]?.value.toString() ?? '0') : null;
    };
    const input: GuardedWrite = { kind: 'guarded write', ...holderOf(lock) };
    const { result } = await call(env, `write ${key} with token ${lock.token}`, run, input);
    if (result === null) await inspectLease(client, grant);
  }

  /**
   * The ways to write a lock's key, each resolving to true if it was applied. The condition spares a successor from a
   * delayed request. The other keys make either shard the home of a transaction.
   */
  function strayWrites(client: QuorateClient, { key, token }: Lock): (() => Promise<boolean>)[] {
    const txn = () => client.txn().ifRevision(key, `${token}`);
    const isApplied = ({ succeeded }: { succeeded: boolean }) => succeeded;
    return [
      () => client.delete(key, { ifMatch: `${token}` }).then(Boolean),
      () => txn().touch(key, '1ms').commit().then(isApplied),
      () => txn().delete(key).delete(`${env.prefix}0`).commit().then(isApplied),
      () => txn().delete(key).delete(`${env.prefix}z`).commit().then(isApplied),
    ];
  }

  /** Writes the key of a held lock. That must be rejected, but below feature level 4 it breaks the lock. */
  async function strayWrite(client: QuorateClient, random: SimRandom, grant: Grant): Promise<void> {
    const { lock } = grant;
    isProtected ||= (await client.admin.request('GET /v1/limits', {})).level >= LEVEL_4;
    grant.isGivenUp ||= !isProtected;
    const input: StrayWrite = { kind: 'stray write', ...holderOf(lock), isProtected };
    // Any client may send it, because the holder's own rejects a touch without asking the cluster.
    const write = random.pick(strayWrites(random.pick([...clients]), lock));
    await call(env, `write the key of ${lock.key} at token ${lock.token}`, write, input);
  }

  function release(grant: Grant): Promise<void> {
    grant.isGivenUp = true;
    return grant.lock.release();
  }

  /** @param successor resolves when the client's next request has ended, if it has one */
  async function use(client: QuorateClient, random: SimRandom, grant: Grant, successor?: Promise<unknown>) {
    if (random.chance(0.3)) await strayWrite(client, random, grant);
    if (random.chance(0.3)) {
      // This takes the lock away without its holder noticing, as during a long pause.
      grant.isGivenUp = true;
      await client.revokeLease(grant.lease);
      // The former holder then writes after its successor, or releases while that holds the lock.
      if (random.chance(0.5)) await successor;
    }
    await env.sleep(random.between(0, random.pick([10, 10, TTL_MS / 2])));
    await guardedWrite(client, grant);
  }

  /**
   * Makes `count` requests, each once the previous one has its place. None releases before all have one. Clients can tell
   * the order only of requests that do not overlap, and independent ones rarely form such a queue between two faults.
   */
  async function contend(client: QuorateClient, random: SimRandom, name: string, count: number): Promise<void> {
    clients.add(client);
    const turns: Promise<unknown>[] = [];
    const takeTurn = async (origin: Origin, index: number, onPlaced: () => void): Promise<string> => {
      const grant = await acquire(client, origin, name, random.chance(0.15) ? 100 : TTL_MS, onPlaced).catch(
        (error: unknown) => {
          if (!(error instanceof LockTimeout)) throw error;
        },
      );
      if (grant === undefined) return 'taken';
      try {
        onPlaced();
        await allPlaced;
        await use(client, random, grant, turns[index + 1]);
        return `token ${grant.lock.token}`;
      } finally {
        await release(grant);
      }
    };
    const allPlaced = (async () => {
      for (let index = 0; index < count; index++) {
        const isPlaced = await new Promise<boolean>((resolve) => {
          turns.push(
            call(env, `lock ${name}`, (origin) => takeTurn(origin, index, () => resolve(true))).finally(() =>
              resolve(false),
            ),
          );
        });
        if (!isPlaced) return;
      }
    })();
    await allPlaced;
    await Promise.all(turns);
  }

  return {
    step: (client, random) => contend(client, random, names[random.chance(0.85) ? 0 : 1]!, random.pick([1, 3])),
    async finish(client) {
      // Abandoned holders and waiters must not block a lock beyond their leases.
      for (const name of names) {
        const origin: Origin = {};
        await release(await traced(env, origin, () => acquire(client, origin, name, ENDED_WITHIN_MS)));
      }
    },
  };
}

interface LoggedGrant extends Granted {
  readonly call: Call;
  /** The grant with the highest token among the earlier ones of its lock. */
  readonly highestBefore: LoggedGrant | undefined;
}

const isBelow = (a: Holder, b: Holder): boolean => BigInt(a.token) < BigInt(b.token);

/** Returns the grant with the highest token, up to and including `grant`. */
const highestUntil = (grant: LoggedGrant | undefined): LoggedGrant | undefined =>
  grant?.highestBefore && isBelow(grant, grant.highestBefore) ? grant.highestBefore : grant;

export function locksChecker(env: CheckEnvironment): Checker {
  const grantsByKey = new Map<string, LoggedGrant[]>();
  /** By lock and token. */
  const writes = new Map<string, Call>();
  const writeOf = (key: string, token: string) => writes.get(`${key} ${token}`);
  const grantOf = (key: string, token?: string) => grantsByKey.get(key)?.findLast((each) => each.token === token)?.call;

  function compare(first: LoggedGrant, second: LoggedGrant): void {
    const [{ key, token }, next] = [first, second.token];
    const fail = (violation: string) => env.fail(violation, [first.call, second.call]);
    if (token === next) fail(`the fencing token of ${key} was ${token} twice`);
    if (second.queuedMs < first.calledMs)
      fail(`${key} was granted out of order: token ${token} was requested after token ${next} had its place`);
  }

  function observeGrant(call: Call, granted: Granted): void {
    const { key, token, calledMs } = granted;
    const grants = grantsByKey.get(key) ?? [];
    grantsByKey.set(key, grants);
    const grant = { ...granted, call, highestBefore: highestUntil(grants.at(-1)) };
    const earlier = highestUntil(grants.findLast((other) => other.call.returnMs < calledMs));
    if (BigInt(token) <= BigInt(earlier?.token ?? 0))
      env.fail(
        `the fencing token of ${key} went from ${earlier?.token ?? 0} to ${token}`,
        evidenceOf([earlier?.call, call]),
      );
    for (const other of grants.slice(-GRANTS_KEPT)) {
      if (isBelow(other, grant)) compare(other, grant);
      else compare(grant, other);
    }
    grants.push(grant);
  }

  function observeWrite(call: Call, { key, token }: GuardedWrite): void {
    const replaced = call.result;
    if (typeof replaced === 'string' && BigInt(token) <= BigInt(replaced)) {
      const evidence = evidenceOf([grantOf(key, token), grantOf(key, replaced), writeOf(key, replaced), call]);
      env.fail(`${key}/resource was written with fencing token ${token} after ${replaced}`, evidence);
    }
    writes.set(`${key} ${token}`, call);
  }

  function reportLiveLease(call: Call, { key, token, next }: Inspection): void {
    const sign = next === undefined ? 'a guarded write was rejected' : `a second holder got token ${next}`;
    const evidence = [grantOf(key, token), next === undefined ? writeOf(key, token) : grantOf(key, next), call];
    env.fail(`${sign} while token ${token} held ${key} with a live lease`, evidenceOf(evidence));
  }

  return {
    observe(call: Call<unknown, Granted | GuardedWrite | Inspection | StrayWrite>) {
      const { input, result } = call;
      checkErrorCode(env, call, input?.kind === 'stray write' ? ['lock_held', 'precondition_failed'] : []);
      if (input?.kind === 'stray write' && input.isProtected && result)
        env.fail(
          `a write to the key of ${input.key} broke the lock with token ${input.token}`,
          evidenceOf([grantOf(input.key, input.token), call]),
        );
      if (input?.kind === 'event') observeGrant(call, input);
      if (input?.kind === 'guarded write') observeWrite(call, input);
      if (input?.kind === 'inspection' && result) reportLiveLease(call, input);
    },
    finish() {},
  };
}

export const LOCKS: Workload = {
  name: 'locks',
  description:
    'contended locks that expire, are revoked or get stray writes; granted in order of arrival, with rising tokens',
  isUnmeasured: true,
  start: locks,
  checker: locksChecker,
};
