/** The operations of `npm run bench -- operations`. The cases of a group run in order, on the same keys. */
import { strictEqual } from 'node:assert';
import type { Redis } from 'ioredis';
import { databasePrefix } from '../../../src/kv/api/redis/redis-keys.ts';
import type { BatchOperation, ListOptions, QuorateClient } from '../../../src/kv/client/index.ts';
import { forEachLimited } from '../../../src/kv/data/lease/store-calls.ts';
import { waitFor } from '../support/cluster.ts';
import { CLIENTS, randomValue } from '../support/workload.ts';

export interface Keys {
  readonly prefix: string;
  readonly count: number;
  readonly valueBytes: number;
}

export interface Tools {
  readonly client: QuorateClient;
  readonly redis: Redis;
  /** Holds the case's `input`. */
  readonly file: string;
  /** Resolves to the command's output. */
  cli(...args: string[]): Promise<string>;
}

export interface Case {
  readonly name: string;
  /** The nearest equivalent in `kvload/operations.go`. */
  readonly etcd?: 'put' | 'count' | 'list' | 'list-keys' | 'hash' | 'delete' | 'leases';
  /** How often the case runs on so many keys, so that it lasts long enough to be measured. Default: once. */
  repeats?(count: number): number;
  /** The case is a stream of requests, so it is measured after a warm-up. The others are rare, and find their code cold. */
  readonly isSteady?: true;
  input?(keys: Keys): string;
  setUp?(tools: Tools, keys: Keys): Promise<unknown>;
  run(tools: Tools, keys: Keys): Promise<unknown>;
}

export interface Group extends Omit<Keys, 'count'> {
  /** The number of keys, as a share of `--keys`. */
  readonly share: number;
  readonly cases: readonly Case[];
}

const NAME_DIGITS = 9;

const namesOf = ({ prefix, count }: Keys): string[] =>
  Array.from({ length: count }, (_, i) => prefix + String(i).padStart(NAME_DIGITS, '0'));

const upTo = (total: number) => (count: number) => Math.min(100, Math.ceil(total / count));

async function batch({ client }: Tools, ops: readonly BatchOperation[]): Promise<void> {
  for (const result of await client.batch(ops)) if (result.status === 'rejected') throw result.reason;
}

const putsOf = (keys: Keys, options = {}): BatchOperation[] =>
  namesOf(keys).map((key) => ({ op: 'put', key, value: randomValue(keys.valueBytes), ...options }));

const put: Case = { name: 'batch of puts', etcd: 'put', run: (tools, keys) => batch(tools, putsOf(keys)) };

const count: Case = {
  name: 'count by prefix',
  etcd: 'count',
  repeats: upTo(1_000_000),
  run: async ({ client }, { prefix, count }) => strictEqual(await client.count({ prefix }), count),
};

const listWith = (options: ListOptions): Case['run'] =>
  async function list({ client }, { prefix, count }) {
    let listed = 0;
    for await (const _ of client.list({ prefix, ...options })) listed++;
    strictEqual(listed, count);
  };

const verify: Case = {
  name: 'verify',
  etcd: 'hash',
  async run({ client }) {
    const { id } = await client.admin.verify();
    await waitFor('the verification', async () => (await client.admin.verification(id))!.state !== 'running');
    strictEqual((await client.admin.verification(id))!.result, 'clean');
  },
};

const deletePrefix: Case = {
  name: 'delete a prefix',
  etcd: 'delete',
  run: async ({ client }, { prefix, count }) => strictEqual(await client.deletePrefix(prefix), count),
};

const useLeases =
  (isNear: boolean): Case['run'] =>
  ({ client }, keys) =>
    forEachLimited(namesOf(keys), CLIENTS, async (key) => {
      const lease = await client.grantLease({ ttl: '1h', ...(isNear && { near: key }) });
      await client.put(key, randomValue(), { lease: lease.id });
      await client.renewLease(lease.id);
    });

const KEYS: readonly Case[] = [
  put,
  count,
  { name: 'list()', etcd: 'list', repeats: upTo(200_000), run: listWith({}) },
  verify,
  deletePrefix,
];

const REDIS: readonly Case[] = [
  {
    name: 'import',
    etcd: 'put',
    input: (keys) =>
      namesOf(keys)
        .map((key) => `${JSON.stringify({ key, value: randomValue() })}\n`)
        .join(''),
    run: ({ cli, file }) => cli('import', file, '--yes'),
  },
  { ...count, name: 'DBSIZE', run: async ({ redis }, { count }) => strictEqual(await redis.dbsize(), count) },
  { name: 'FLUSHDB', etcd: 'delete', run: ({ redis }) => redis.flushdb() },
];

const LARGE_VALUES: readonly Case[] = [
  { ...put, name: 'put values of 500 KiB' },
  { ...count, name: 'count those', repeats: () => 50 },
  { name: 'list their keys', etcd: 'list-keys', repeats: () => 50, run: listWith({ keysOnly: true }) },
  { ...deletePrefix, name: 'delete those' },
];

const WITHOUT_PEER: readonly Case[] = [
  {
    name: 'batch without idempotency keys',
    run: (tools, keys) => batch(tools, putsOf(keys, { idempotencyKey: false })),
  },
  { name: 'quorate list -l', run: ({ cli }, { prefix }) => cli('list', '-l', prefix) },
  { name: 'quorate get', repeats: () => 10, run: ({ cli }, keys) => cli('get', namesOf(keys)[0]!) },
  {
    name: 'HSET in a hash of so many fields',
    repeats: () => 100,
    setUp: ({ redis }, keys) => redis.hset('hash', ...namesOf(keys).flatMap((field) => [field, randomValue(20)])),
    run: ({ redis }) => redis.hset('hash', randomValue(10), randomValue(20)),
  },
];

/** With many keys on both sides of a range, a count cannot use the totals of the shards. */
const AMONG_OTHERS: readonly Case[] = [
  {
    ...put,
    name: 'put keys among others',
    setUp: (tools, keys) =>
      batch(
        tools,
        ['a/', 'z/'].flatMap((prefix) => putsOf({ ...keys, prefix, count: 1_000 })),
      ),
  },
  { ...count, name: 'count all of those' },
  ...[10, 1_000].map(
    (most): Case => ({
      name: `count up to ${most} of those`,
      repeats: () => 100,
      run: (tools, keys) => {
        const prefix = keys.prefix + '0'.repeat(NAME_DIGITS - Math.log10(most));
        return count.run(tools, { ...keys, prefix, count: Math.min(most, keys.count) });
      },
    }),
  ),
];

const increments: Case = {
  name: 'batch of increments of one key',
  run: (tools, { prefix, count }) => batch(tools, Array(count).fill({ op: 'incr', key: prefix })),
};

/** Leases and counts come last, because their keys stay. */
export const GROUPS = {
  keys: { prefix: 'keys/', valueBytes: 100, share: 1, cases: KEYS },
  redis: { prefix: databasePrefix(0), valueBytes: 100, share: 1, cases: REDIS },
  large: { prefix: 'large/', valueBytes: 500 * 1024, share: 1 / 5_000, cases: LARGE_VALUES },
  others: { prefix: 'others/', valueBytes: 100, share: 1 / 20, cases: WITHOUT_PEER },
  increments: { prefix: 'counter', valueBytes: 0, share: 1 / 200, cases: [increments] },
  leases: {
    prefix: 'leased/',
    valueBytes: 100,
    share: 1 / 40,
    cases: [
      { name: 'grant a lease, put with it, renew', etcd: 'leases', isSteady: true, run: useLeases(false) },
      { name: 'the same, near the key', etcd: 'leases', isSteady: true, run: useLeases(true) },
    ],
  },
  counts: { prefix: 'counted/', valueBytes: 100, share: 1, cases: AMONG_OTHERS },
} as const satisfies Record<string, Group>;
