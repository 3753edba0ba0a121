/** Leases, locks and waiters from the previous release, which must last through every step of the upgrade. */
import { expect } from 'vitest';
import { keyOfShard } from '../support/keys.ts';
import type { LocalCluster } from '../support/local-cluster.ts';
import { http, WAIT_MS } from './traffic.ts';

/** A lease that holds a lock and has a key on every shard. Another lease waits for the lock. */
interface HeldLease {
  readonly lease: string;
  readonly keys: readonly string[];
  readonly lock: string;
  readonly token: bigint;
  readonly waiter: string;
}

/** Makes one for each shard. Call this while all nodes run the previous release. */
export async function holdLeases(cluster: LocalCluster): Promise<HeldLease[]> {
  const client = cluster.connect({ timeoutMs: WAIT_MS });
  const base = cluster.nodes[0]!.http;
  const { shards } = await cluster.map();
  const held: HeldLease[] = [];
  for (const [i, { id }] of shards.entries()) {
    const lock = await keyOfShard(cluster, id, 'held/lock');
    const keys = await Promise.all(shards.map((shard) => keyOfShard(cluster, shard.id, `held/${id}-`)));
    const lease = (await client.grantLease({ ttl: '1h', near: lock })).id;
    // Only the first waiter's lease is on the shard of its lock.
    const waiter = (await client.grantLease({ ttl: '1h', near: keys[(2 * i) % keys.length]! })).id;
    for (const key of keys) await client.put(key, key, { lease });
    const { token } = await http(base, `POST /v1/locks/${lock}?lease=${lease}`);
    await expect(http(base, `POST /v1/locks/${lock}?lease=${waiter}&keep_place=true`)).rejects.toThrow('lock_held');
    held.push({ lease, keys, lock, token: BigInt(String(token)), waiter });
  }
  return held;
}

/** Checks them, and renews the leases, through every node. */
export async function expectLeasesHeld(cluster: LocalCluster, held: readonly HeldLease[]): Promise<void> {
  for (const node of cluster.nodes) {
    const client = cluster.connect({ endpoints: [node.http], direct: false, timeoutMs: WAIT_MS });
    for (const { lease, keys, lock, token, waiter } of held) {
      await Promise.all([client.renewLease(lease), client.renewLease(waiter)]);
      expect((await client.inspectLease(lease))?.keys.map(String)).toEqual([lock, ...keys].sort());
      expect(await client.inspectLock(lock)).toMatchObject({ token, waiters: 1 });
    }
  }
}

/** Ends the leases, which must delete their keys and pass their locks to the waiters. */
export async function endHeldLeases(cluster: LocalCluster, held: readonly HeldLease[]): Promise<void> {
  const client = cluster.connect({ timeoutMs: WAIT_MS });
  for (const { lease, lock, token, waiter } of held) {
    const granted = http(cluster.nodes[0]!.http, `POST /v1/locks/${lock}?lease=${waiter}&keep_place=true&wait=60s`);
    await client.revokeLease(lease);
    expect(BigInt(String((await granted)['token']))).toBeGreaterThan(token);
    await client.revokeLease(waiter);
  }
  expect((await client.listPage({ prefix: 'held/' })).items).toEqual([]);
}
