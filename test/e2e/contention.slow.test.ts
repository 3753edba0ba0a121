/** Many `transact()` calls on one key, with default options, on real processes. */
import { expect, test } from 'vitest';
import { clusterForTest } from './support/test-cluster.ts';

const PAYMENTS = 97;

test.each([1, 4])(
  'credits one merchant from one client and from eight, on %i shards',
  async (shards) => {
    const cluster = await clusterForTest({ nodes: 3, shards });
    for (const length of [1, 8]) {
      const clients = Array.from({ length }, () => cluster.connect());
      const merchant = `merchants/${length}`;
      const pay = (i: number) =>
        clients[i % length]!.transact(async (tx) => {
          for (const [key, amount] of [
            [`customers/${length}/${i}`, -1],
            [merchant, 1],
          ] as const) {
            tx.putJson(key, ((await tx.getJson<number>(key))?.value ?? 0) + amount);
          }
        });
      const results = await Promise.allSettled(Array.from({ length: PAYMENTS }, (_, i) => pay(i)));
      expect(results.flatMap((result) => (result.status === 'rejected' ? `${result.reason}` : []))).toEqual([]);
      expect(await clients[0]!.getJson(merchant)).toMatchObject({ value: PAYMENTS });
      expect(await clients[0]!.count({ prefix: `customers/${length}/` })).toBe(PAYMENTS);
    }
  },
  600_000,
);
