/** Contends for locks through the client, with short leases that expire or are revoked, and writes the locks' keys. */

import type { SeededRandom } from '../../../../seeded-random.ts';
import { type Lock, LockTimeout, type QuorateClient } from '../../../client/index.ts';
import { call, ENDED_WITHIN_MS, type Environment, logEvent, type Origin, traced } from '../calls.ts';
import type { WorkloadRun } from '../workload.ts';
import {
  GRANTS_KEPT,
  type Granted,
  type GuardedWrite,
  type Holder,
  type Inspection,
  type StrayWrite,
} from './checker.ts';

const TTL_MS = 2_000;

interface Grant {
  readonly lock: Lock;
  readonly lease: string;
  /** Set before the holder releases the lock or revokes its lease. */
  isGivenUp: boolean;
}

const holderOf = ({ key, token }: Lock): Holder => ({ key: `${key}`, token: `${token}` });

export function shortTurns(env: Environment): WorkloadRun {
  const names = ['a', 'b'].map((name) => env.prefix + name);
  const grantsByName = new Map(names.map((name) => [name, [] as Grant[]]));
  const clients = new Set<QuorateClient>();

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

  /** Writes the key of a held lock, which must be rejected. */
  async function strayWrite(random: SeededRandom, { lock }: Grant): Promise<void> {
    const input: StrayWrite = { kind: 'stray write', ...holderOf(lock) };
    // Any client may send it, because the holder's own rejects a touch without asking the cluster.
    const write = random.pick(strayWrites(random.pick([...clients]), lock));
    await call(env, `write the key of ${lock.key} at token ${lock.token}`, write, input);
  }

  function release(grant: Grant): Promise<void> {
    grant.isGivenUp = true;
    return grant.lock.release();
  }

  /** @param successor resolves when the client's next request has ended, if it has one */
  async function use(client: QuorateClient, random: SeededRandom, grant: Grant, successor?: Promise<unknown>) {
    if (random.chance(0.3)) await strayWrite(random, grant);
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
  async function contend(client: QuorateClient, random: SeededRandom, name: string, count: number): Promise<void> {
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
