/** Requests that name far more values than a response may hold. Every replica must stop reading at the limit. */
import { describe, expect, it, onTestFinished } from 'vitest';
import { databasePrefix } from '../../../src/kv/api/redis/redis-keys.ts';
import { RowReader } from '../../../src/raft/runtime/apply/row-reader.ts';
import { LEVEL_5 } from '../../../src/shardctrl/index.ts';
import { keysIn } from '../../kv/storage/store/support/moves.ts';
import { spyOn } from '../../sim/common/spy.ts';
import { SimEngine } from '../../support/engine/sim-engine-handle.ts';
import type { SimCluster } from '../../support/sim-cluster.ts';
import { TappedClient } from '../client/tapped-client.ts';
import { error, start } from '../redis/helpers.ts';
import { sleep } from '../snapshot/helpers.ts';
import { expectNoLeftovers, keyOn, readAll, run } from './helpers.ts';

const MIB = 1_048_576;
const VALUES = 40;
const TOO_LARGE = { status: 413, code: 'value_too_large' };

/** Stores values on s1 under `count` keys. */
async function startWith(count: number, bytes = MIB, options = {}) {
  const { cluster, client: redis } = await start(options);
  const { client } = new TappedClient(cluster);
  const keys = keysIn(cluster.nodes[0]!.maps.shard(1)!.slots, count, `${databasePrefix(0)}m`);
  for (const key of keys) await cluster.settle(client.put(key, Buffer.alloc(bytes, 'v')));
  await cluster.settle(sleep(cluster, 2_000));
  return { cluster, client, redis, keys, gets: readAll(keys).success };
}

/** Returns how many distinct large records the busiest replica has taken from its engine or its memory. */
async function recordsRead(cluster: SimCluster, request: () => Promise<void>): Promise<number> {
  const byReader = new Map<object, Set<string>>();
  const count = (reader: object, key: Uint8Array, row: Buffer | undefined): Buffer | undefined => {
    if (row !== undefined && row.length >= MIB) byReader.getOrInsert(reader, new Set()).add(`${Buffer.from(key)}`);
    return row;
  };
  const spies = [
    spyOn(
      RowReader.prototype,
      'get',
      (get) =>
        function (this: RowReader, key) {
          return count(this, key, get.call(this, key));
        },
    ),
    spyOn(
      SimEngine.prototype,
      'getMany',
      (getMany) =>
        async function (this: SimEngine, keys) {
          return (await getMany.call(this, keys)).map((row, i) => count(this, keys[i]!, row));
        },
    ),
  ];
  const restore = (): void => {
    for (const each of spies.splice(0)) each();
  };
  onTestFinished(restore);
  await request();
  await cluster.settle(sleep(cluster, 1_000));
  restore();
  return Math.max(...[...byReader.values()].map(({ size }) => size));
}

/** The key of a put, which decides where the transaction commits. */
const PATHS = [
  ['on one shard', 1, 'z'],
  ['with the values on its home', 2, 'z'],
  ['with the values away from its home', 2, 'a'],
] as const;

const putOn = (cluster: SimCluster, shard: number, prefix: string) => ({
  op: 'put',
  key: keyOn(cluster, shard, prefix),
  value: 'v',
});

describe('a transaction that writes', () => {
  it('is refused after five values of 1 MiB, however it commits', async () => {
    const { cluster, gets } = await startWith(VALUES);
    const missing = readAll(Array.from({ length: 100 }, (_, i) => `void${i}`)).success;
    for (const [path, shard, prefix] of PATHS) {
      const put = putOn(cluster, shard, prefix);
      const compare = [{ key: put.key, exists: true }];
      for (const [form, txn, idempotencyKey] of [
        ['narrow', { success: [...gets, put] }],
        ['with an idempotency key', { success: [...gets, put] }, 'k'],
        ['in the failure branch', { compare, success: [put], failure: gets }],
        ['wide', { success: [put, ...gets, ...missing] }],
        ['after deletes', { success: [...gets.slice(5).map((get) => ({ ...get, op: 'delete' })), ...gets, put] }],
      ] as const) {
        const read = await recordsRead(cluster, async () => {
          expect(await run(cluster, txn, { ...(idempotencyKey && { idempotencyKey }) })).toMatchObject(TOO_LARGE);
        });
        // A shared commit, which is tried first, reads the keys in another order.
        expect.soft(read, `${path}, ${form}`).toBeLessThanOrEqual(shard === 1 && form !== 'after deletes' ? 5 : 10);
      }
      expect((await run(cluster, readAll([put.key]))).results).toMatchObject([{ status: 404 }]);
    }
    await expectNoLeftovers(cluster);
  });

  it.each(PATHS)('commits %s if only the other branch is too large', async (_, shard, prefix) => {
    const { cluster, gets, keys } = await startWith(8);
    const put = putOn(cluster, shard, prefix);
    const compare = [{ key: put.key, exists: true }];
    const txn = { compare, success: gets, failure: [put, { op: 'delete', key: keys[7] }] };
    const first = await run(cluster, txn, { idempotencyKey: 'k' });
    expect(first).toMatchObject({ succeeded: false, results: [{ status: 201 }, { deleted: true }] });
    expect(await run(cluster, txn, { idempotencyKey: 'k' })).toEqual(first);
    await expectNoLeftovers(cluster);
  });

  it.each([
    ['4 MiB', MIB, {}],
    ['64 KiB with an idempotency key', 16 * 1024, { idempotencyKey: 'k' }],
  ])('may read exactly %s', async (_, bytes, options) => {
    const { cluster, client, gets } = await startWith(4, bytes);
    await cluster.settle(client.put('one', '1'));
    for (const [path, shard, prefix] of PATHS) {
      const success = [...gets, putOn(cluster, shard, prefix)];
      const more = { success: [...success, { op: 'get', key: 'one' }] };
      const own = 'idempotencyKey' in options ? { idempotencyKey: `${shard}${prefix}` } : {};
      expect(await run(cluster, more, own), path).toMatchObject(TOO_LARGE);
      const { results = [] } = await run(cluster, { success }, own);
      const lengths = results.map(({ value }) => value?.length);
      expect(lengths, path).toEqual([bytes, bytes, bytes, bytes, undefined]);
    }
  });

  it('counts content types at level 5, as the replicas of the previous release do', async () => {
    const { cluster, gets } = await startWith(4, MIB, { level: LEVEL_5 });
    expect(await run(cluster, { success: [...gets, putOn(cluster, 1, 'z')] })).toMatchObject(TOO_LARGE);
  });
});

it('stops every read soon after its limit', async () => {
  const { cluster, redis, gets } = await startWith(VALUES);
  const keys = gets.map(({ key }) => key.slice(databasePrefix(0).length));
  const refuse = (command: (string | number)[]) => async () =>
    expect(await redis.call(command)).toEqual(error(/limits.read_bytes/));
  const batch = (node: string) => async () => {
    const request = { method: 'POST', url: `http://${node}:80/v1/batch`, headers: {}, timeoutMs: 8_000 } as const;
    const body = Buffer.from(JSON.stringify({ ops: gets }));
    const { results } = JSON.parse(`${(await cluster.settle(cluster.http.send({ ...request, body }))).body}`);
    expect(results.filter(({ status }: { status: number }) => status === 200)).toHaveLength(4);
  };
  const requests: Record<string, [limit: number, request: () => Promise<void>]> = {
    transaction: [16, async () => expect(await run(cluster, { success: gets })).toMatchObject(TOO_LARGE)],
    MGET: [16, refuse(['mget', ...keys])],
    // The script declares no keys. Of declared keys, it would also get the metadata, as `EXISTS` does.
    script: [16, refuse(['eval', `mget ${keys.join(' ')};set other v`, 0])],
    MULTI: [
      16,
      async () =>
        expect((await redis.run('multi', ['mget', ...keys], 'set other v', 'exec'))[3]).toEqual(error(/read_bytes/)),
    ],
    ...Object.fromEntries(['n1', 'n2', 'n3'].map((node) => [`batch through ${node}`, [4, batch(node)]])),
  };
  for (const [name, [limit, request]] of Object.entries(requests))
    expect.soft(await recordsRead(cluster, request), name).toBeLessThanOrEqual(limit + 8);
});
