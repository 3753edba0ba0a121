/** Contends for locks and checks that fencing tokens only rise, both in real time and at a guarded key. */
import { type Lock, LockTimeout, type QuorateClient } from '../../src/kv/client/index.js';
import { type ClientWorkload, call, type Environment } from './workload.js';

const TTL_MS = 2_000;

export function locks(env: Environment): ClientWorkload {
  const highestTokens = new Map(['a', 'b', 'c'].map((name) => [env.prefix + name, 0n]));

  async function acquire(client: QuorateClient, name: string, waitMs: number): Promise<Lock> {
    const earlier = highestTokens.get(name)!;
    const lock = await client.lock(name, { ttl: TTL_MS, waitMs });
    if (lock.token <= earlier) env.fail(`the fencing token of ${name} went from ${earlier} to ${lock.token}`);
    if (lock.token > highestTokens.get(name)!) highestTokens.set(name, lock.token);
    return lock;
  }

  async function guardedWrite(client: QuorateClient, lock: Lock): Promise<void> {
    const key = `${lock.key}/resource`;
    const written = await client.txn().ifHeld(lock).get(key).put(key, String(lock.token)).commit();
    const earlier = written.succeeded ? BigInt(written.results[0]?.value.toString() ?? 0) : 0n;
    if (lock.token <= earlier) env.fail(`${key} was written with fencing token ${lock.token} after ${earlier}`);
  }

  return {
    async step(client, random) {
      const name = random.pick([...highestTokens.keys()]);
      await call(env, `lock ${name}`, async () => {
        const lock = await acquire(client, name, TTL_MS).catch((error: unknown) => {
          if (!(error instanceof LockTimeout)) throw error;
        });
        if (lock === undefined) return 'taken';
        try {
          // Lets the lock expire without its holder noticing, as during a long pause.
          if (random.chance(0.2)) await client.touch(name, 1);
          await env.sleep(random.between(0, random.pick([10, TTL_MS / 2])));
          await guardedWrite(client, lock);
          return `token ${lock.token}`;
        } finally {
          await lock.release();
        }
      });
    },
    async finish(client) {
      for (const name of highestTokens.keys()) {
        // After a wall clock jump, an abandoned lock may take arbitrarily long to expire.
        await client.delete(name);
        await (await acquire(client, name, 5 * TTL_MS)).release();
      }
    },
  };
}
