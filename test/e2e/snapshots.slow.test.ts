/** `snapshots()` on real processes, while nodes are killed and the shards change. */
import { expect, test } from 'vitest';
import { startReshard, waitForPlan } from './support/resharding.ts';
import { clusterForTest } from './support/test-cluster.ts';

const TRANSACTIONS = 500;
const KEYS = ['a', 'b', 'c', 'd'].map((name) => `config/${name}`);

test('yields no mixed or older state over 500 transactions, and ends at the last one', async () => {
  const cluster = await clusterForTest({ nodes: 3, shards: 2 });
  const writer = cluster.connect({ timeoutMs: 120_000 });
  // Each transaction also replaces a fifth key, so that a mixed state can have too many or too few keys.
  const write = (n: number) => {
    const txn = writer.txn();
    for (const key of [...KEYS, `config/only-${n}`]) txn.putJson(key, n);
    return txn.delete(`config/only-${n - 1}`).commit();
  };
  await write(0);
  expect(new Set((await writer.snapshot(KEYS)).map((found) => found?.shard)).size).toBe(2);

  const seen: number[][][] = cluster.endpoints.map(() => []);
  const read = async (endpoint: string, reader: number) => {
    for await (const state of cluster.connect({ endpoints: [endpoint] }).snapshots({ prefix: 'config/' })) {
      const values = [...state.values()].map(({ value }) => Number(value));
      seen[reader]!.push(values);
      if (values.includes(TRANSACTIONS)) break;
    }
  };
  const restart = async (id: string) => {
    await cluster.kill(cluster.node(id));
    await cluster.whenReady(cluster.node(id));
  };
  const reshard = async (shards: number, victim: string) => {
    await cluster.whenHealthy();
    const { id } = await startReshard(cluster, shards);
    await restart(victim);
    expect(await waitForPlan(cluster, id)).toMatchObject({ state: 'done' });
  };
  const faults = [
    async () => restart((await cluster.leaderOf('s1')).id),
    () => reshard(4, 'n2'),
    () => Promise.all(cluster.nodes.map(({ id }) => restart(id))),
    () => reshard(3, 'n3'),
    () => restart('n1'),
  ];
  let written = 0;
  const writeShare = async () => {
    for (let i = 0; i < TRANSACTIONS / faults.length; i++) await write(++written);
  };
  const drive = async () => {
    for (const fault of faults) {
      const latest = () => seen.map((states) => states.at(-1)?.[0]);
      await expect.poll(latest, { timeout: 60_000 }).toEqual(seen.map(() => written));
      await Promise.all([fault(), writeShare()]);
    }
  };
  await Promise.all([drive(), ...cluster.endpoints.map(read)]);

  for (const states of seen) {
    const ascending = [...new Set(states.flat())].sort((a, b) => a - b);
    expect(states).toEqual(ascending.map((n) => Array(KEYS.length + 1).fill(n)));
    expect(ascending.at(-1)).toBe(TRANSACTIONS);
  }
}, 900_000);
