/**
 * Contends for locks. Checks that they have one holder at a time, are granted in order of arrival, and have fencing
 * tokens that only rise, both in real time and at a guarded key.
 */
import { hasCode } from '../../client/errors.js';
import { type Lock, LockTimeout, type QuorateClient } from '../../client/index.js';
import type { SimRandom } from '../support/random.js';
import { type ClientWorkload, call, ENDED_WITHIN_MS, type Environment } from './workload.js';

const TTL_MS = 2_000;
/** Each grant is compared with this many earlier ones. */
const GRANTS_KEPT = 32;

interface Grant {
  readonly lock: Lock;
  readonly lease: string;
  /** The request was sent after this. */
  readonly calledMs: number;
  /** The lease had its place in the queue, or the lock, before this. */
  readonly queuedMs: number;
  /** Set before the holder releases or breaks the lock. */
  isGivenUp: boolean;
}

export function locks(env: Environment): ClientWorkload {
  const names = ['a', 'b'].map((name) => env.prefix + name);
  const grantsByName = new Map(names.map((name) => [name, [] as Grant[]]));
  const clients = new Set<QuorateClient>();

  /** Only the end of its lease takes a lock from a holder. The `leases` workload checks when that may happen. */
  async function expectLeaseEnded(client: QuorateClient, { lock, lease }: Grant, event: string): Promise<void> {
    const { result } = await call(env, `inspect lease ${lease}`, () => client.inspectLease(lease));
    if (result) env.fail(`${event} while token ${lock.token} held ${lock.key} with a live lease`);
  }

  async function compare(client: QuorateClient, first: Grant, second: Grant): Promise<void> {
    const [{ key, token }, next] = [first.lock, second.lock.token];
    if (token === next) env.fail(`the fencing token of ${key} was ${token} twice`);
    if (second.queuedMs < first.calledMs)
      env.fail(`${key} was granted out of order: token ${token} was requested after token ${next} had its place`);
    if (!first.isGivenUp) await expectLeaseEnded(client, first, `a second holder got token ${next}`);
  }

  async function acquire(client: QuorateClient, name: string, waitMs: number, onQueued = () => {}): Promise<Grant> {
    const grants = grantsByName.get(name)!;
    const earlier = Math.max(0, ...grants.map(({ lock }) => Number(lock.token)));
    const calledMs = env.now();
    // A waiter whose lease ends queues again with a new one.
    const places = new Map<string, number>();
    const recordPlace = (lease: string): void => {
      places.set(lease, env.now());
      onQueued();
    };
    const lock = await client.lock(name, { ttlMs: TTL_MS, waitMs, onQueued: recordPlace });
    if (lock.token <= earlier) env.fail(`the fencing token of ${name} went from ${earlier} to ${lock.token}`);
    const { id: lease } = JSON.parse(lock.value) as { id: string };
    const grant = { lock, lease, calledMs, queuedMs: places.get(lease) ?? env.now(), isGivenUp: false };
    const checks = grants.map((other) =>
      other.lock.token < lock.token ? compare(client, other, grant) : compare(client, grant, other),
    );
    if (grants.push(grant) > GRANTS_KEPT) grants.shift();
    await Promise.all(checks);
    return grant;
  }

  async function guardedWrite(client: QuorateClient, grant: Grant): Promise<void> {
    const { lock } = grant;
    const key = `${lock.key}/resource`;
    const written = await client.txn().ifHeld(lock).get(key).put(key, String(lock.token)).commit();
    const earlier = written.succeeded ? BigInt(written.results[0]?.value.toString() ?? 0) : 0n;
    if (lock.token <= earlier) env.fail(`${key} was written with fencing token ${lock.token} after ${earlier}`);
    if (!written.succeeded && !grant.isGivenUp) await expectLeaseEnded(client, grant, 'a guarded write was rejected');
  }

  /** A client rejects a write to a lock that it holds, so the first client that does not hold this lock sends it. */
  async function expire({ key, token }: Lock): Promise<void> {
    for (const client of clients) {
      try {
        return void (await client.txn().ifRevision(key, `${token}`).touch(key, '1ms').commit());
      } catch (error) {
        if (!hasCode(error, 'conflict')) throw error;
      }
    }
  }

  /** Takes the lock away without its holder noticing, as during a long pause. A delayed request spares a successor. */
  const breakers = ({ lock, lease }: Grant) => [
    () => expire(lock),
    (client: QuorateClient) => client.txn().ifRevision(lock.key, `${lock.token}`).delete(lock.key).commit(),
    (client: QuorateClient) => client.revokeLease(lease),
  ];

  function release(grant: Grant): Promise<void> {
    grant.isGivenUp = true;
    return grant.lock.release();
  }

  /** @param successor resolves when the client's next request has ended, if it has one */
  async function use(client: QuorateClient, random: SimRandom, grant: Grant, successor?: Promise<unknown>) {
    if (random.chance(0.3)) {
      grant.isGivenUp = true;
      await random.pick(breakers(grant))(client);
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
    const takeTurn = async (index: number, onPlaced: () => void): Promise<string> => {
      const grant = await acquire(client, name, random.chance(0.15) ? 100 : TTL_MS, onPlaced).catch(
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
            call(env, `lock ${name}`, () => takeTurn(index, () => resolve(true))).finally(() => resolve(false)),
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
      for (const name of names) await release(await acquire(client, name, ENDED_WITHIN_MS));
    },
  };
}
