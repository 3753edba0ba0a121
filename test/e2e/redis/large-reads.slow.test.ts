/** Reads of up to `limits.read_bytes`, in every form and through every node of a real cluster. */
import { isDeepStrictEqual } from 'node:util';
import { Redis } from 'ioredis';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { pidOf, watchMemory } from '../../bench/support/process-usage.ts';
import { LocalCluster } from '../support/local-cluster.ts';

const MIB = 2 ** 20;
const MEMORY_BYTES = 512 * MIB;
const namesOf = (prefix: string, count: number): string[] => Array.from({ length: count }, (_, i) => prefix + i);
const SETS = {
  '100 values of 50 KB on both shards': { keys: namesOf('page', 100), bytes: 50_000 },
  '100 values of 50 KB on one shard': { keys: namesOf('{a}page', 100), bytes: 50_000 },
  '16 values of 1 MiB on one shard': { keys: namesOf('{a}file', 16), bytes: MIB },
};
const FILES = namesOf('{a}file', 17);
/** Fails at the first key that is absent, like a script that decodes its values. */
const GET_EACH = "local t = {} for i, key in ipairs(KEYS) do t[i] = assert(redis.call('get', key)) end return t";

let cluster: LocalCluster;
/** The environment variables of each node. */
const settings: Record<string, NodeJS.ProcessEnv> = {};

async function send(node: string, ...commands: (string | number)[][]): Promise<unknown[]> {
  const client = new Redis(cluster.node(node).redis!, { retryStrategy: () => null, protocol: 2 });
  const replies = commands.map(([name, ...args]) =>
    client.call(String(name), ...args).catch(({ message }) => ({ '-': message })),
  );
  return Promise.all(replies).finally(() => client.disconnect());
}
const lastReply = async (...call: Parameters<typeof send>) => (await send(...call)).at(-1);
const gets = (keys: string[]) => keys.map((key) => ['get', key]);

/** Each returns the values, or an error. */
const ATOMIC_READS = {
  MGET: (node, keys) => lastReply(node, ['mget', ...keys]),
  MULTI: (node, keys) => lastReply(node, ['multi'], ...gets(keys), ['exec']),
  'a script': (node, keys) => lastReply(node, ['eval', "return redis.call('mget', unpack(ARGV))", 0, ...keys]),
  'a script that writes, in a pipeline': (node, keys) =>
    lastReply(node, ['get', 'other'], ['eval', `redis.call('set', 'n', 1) ${GET_EACH}`, keys.length, ...keys]),
  async HTTP(node, keys) {
    const body = JSON.stringify({ success: keys.map((key) => ({ op: 'get', key: `redis/0/${key}` })) });
    const response = await fetch(`${cluster.node(node).http}/v1/txn`, { method: 'POST', body });
    const { results, detail } = (await response.json()) as { results?: { value: string }[]; detail: string };
    return results?.map(({ value }) => value) ?? { '-': `${response.status} ${detail}` };
  },
} satisfies Record<string, (node: string, keys: string[]) => Promise<unknown>>;

/** Keeps megabytes of values out of the report. */
const expectValues = (reply: unknown, values: unknown[]): void =>
  expect(isDeepStrictEqual(reply, values) || JSON.stringify(reply).slice(0, 200)).toBe(true);
const tooLarge = (bytes: number) => ({ '-': expect.stringContaining(`${bytes} bytes (limits.read_bytes)`) });

// With two replicas on three nodes, each shard has a leader, a follower, and a node without a replica.
beforeAll(async () => {
  cluster = await LocalCluster.start({
    redis: true,
    replicas: 2,
    config: { memory: MEMORY_BYTES },
    launch: (id) => ({ environment: settings[id] ?? {} }),
  });
  for (const { keys, bytes } of [...Object.values(SETS), { keys: FILES.slice(16), bytes: MIB }])
    expect(await send('n1', ...keys.map((key) => ['set', key, key.padEnd(bytes)]))).toEqual(keys.map(() => 'OK'));
});
afterAll(() => cluster?.close());

it.runIf(process.platform === 'linux').each(['MGET', 'HTTP'] as const)(
  'keeps to its memory while 40 clients make the largest read by %s',
  async (kind) => {
    const outcomes = new Set<unknown>();
    const read = async () => {
      const reply = await ATOMIC_READS[kind]('n1', FILES.slice(1));
      outcomes.add(Array.isArray(reply) ? reply.length : JSON.stringify(reply).replace(/.*(TRYAGAIN|429 ).*/, 'busy'));
    };
    const { peaks } = await watchMemory(cluster.nodes.map(pidOf), () => Promise.all(Array.from({ length: 40 }, read)));
    outcomes.delete('busy');
    expect([...outcomes]).toEqual([16]);
    for (const { residentBytes } of peaks.values()) expect(residentBytes).toBeLessThan(MEMORY_BYTES);
  },
);

describe.each(Object.entries(SETS))('%s', (_, { keys, bytes }) => {
  const pipeline = (node: string) => send(node, ...gets(keys));
  it.each(Object.entries({ ...ATOMIC_READS, 'a pipeline': pipeline }))('are read by %s', async (_, read) => {
    for (const { id } of cluster.nodes)
      expectValues(
        await read(id, keys),
        keys.map((key) => key.padEnd(bytes)),
      );
  });
});

it('reads 15 MB of hashes in one block', async () => {
  const keys = namesOf('hash', 30);
  const fields = namesOf('field', 1_000).flatMap((field) => [field, field.padEnd(500)]);
  await send('n1', ...keys.map((key) => ['hset', key, ...fields]));
  expectValues(
    await lastReply('n2', ['multi'], ...keys.map((key) => ['hgetall', key]), ['exec']),
    keys.map(() => fields),
  );
});

it.each(Object.entries(ATOMIC_READS))('names the setting if %s reads more', async (_, read) => {
  expect(await read('n1', FILES)).toEqual(tooLarge(16 * MIB));
});

it('counts each get of a key that a transaction repeats', async () => {
  expect(
    await ATOMIC_READS.HTTP(
      'n1',
      FILES.map(() => FILES[0]!),
    ),
  ).toEqual(tooLarge(16 * MIB));
});

it('applies the setting of the node that receives the read', async () => {
  settings['n1'] = { QUORATE_LIMITS_READ_BYTES: '24MiB', QUORATE_LIMITS_VALUE_BYTES: '6MiB' };
  settings['n2'] = settings['n3'] = { QUORATE_LIMITS_READ_BYTES: '4MiB' };
  for (const node of cluster.nodes) {
    await cluster.kill(node);
    cluster.startNode(node);
  }
  await Promise.all(cluster.nodes.map((node) => cluster.whenReady(node)));
  const values = [...FILES.map((key) => key.padEnd(MIB)), 'v'.repeat(6 * MIB)];
  expect(await lastReply('n1', ['set', '{a}huge', values.at(-1)!])).toEqual('OK');
  for (const read of Object.values(ATOMIC_READS)) {
    expectValues(await read('n1', [...FILES, '{a}huge']), values);
    expect(await read('n2', FILES.slice(0, 5))).toEqual(tooLarge(4 * MIB));
  }
});
