/** Scripts on a real cluster: the cache, blocks, grants, and what an endless script does to others. */
import { createHash } from 'node:crypto';
import { afterAll, expect, it, onTestFinished } from 'vitest';
import { OK, RespClient } from '../../../src/kv/chaos/support/resp-client.ts';
import { startCluster } from '../support/embedded.ts';

const cluster = await startCluster({ nodes: 2, secure: true });
afterAll(() => cluster.close());
await cluster.client.admin.putRole('app', [
  { prefix: 'redis/0/app:', access: 'readwrite' },
  { prefix: 'redis/0/shared:', access: 'read' },
]);
const { token: appToken } = await cluster.client.admin.createToken({ name: 'app', roles: ['app'] });

const INCREMENT = "return redis.call('incr', KEYS[1])";
const error = (pattern: RegExp) => ({ '-': expect.stringMatching(pattern) });
const shaOf = (source: string): string => createHash('sha1').update(source).digest('hex');

async function connect(token = cluster.token!, node = 0): Promise<RespClient> {
  const client = await RespClient.connect(cluster.redisUrls[node]!, { ca: cluster.ca!, token });
  onTestFinished(() => client.close());
  return client;
}

it('finds a script that the same pipeline has loaded, but only for its token', async () => {
  const [root, app, sha] = [await connect(), await connect(appToken), shaOf('return 7')];
  const run = ['EVALSHA', sha.toUpperCase(), 0];
  const exists = ['SCRIPT', 'EXISTS', sha];
  const flush = ['SCRIPT', 'FLUSH'];
  const noScript = error(/^NOSCRIPT/);
  expect(await root.pipeline([run, ['SCRIPT', 'LOAD', 'return 7'], run, exists])).toEqual([noScript, sha, 7, [1]]);
  expect(await app.pipeline([run, exists, flush])).toEqual([noScript, [0], OK]);
  expect(await root.pipeline([run, flush, run])).toEqual([7, OK, noScript]);
  expect(await root.call('SCRIPT', 'LOAD', 'x x')).toEqual(error(/^ERR Error compiling script/));
  expect(await root.call('SCRIPT', 'EXISTS', shaOf('x x'))).toEqual([0]);
});

it('runs scripts in a block, each with its own error and database', async () => {
  const replies = await (await connect()).pipeline([
    ['MULTI'],
    ['EVALSHA', shaOf('unknown'), 0],
    ['EVAL', "redis.call('select', 1) redis.call('set', 'block', 5) error('late')", 0],
    ['EVAL', INCREMENT, 1, 'block'],
    ['EVAL', INCREMENT, 2, 'block'],
    ['SELECT', 1],
    ['GET', 'block'],
    ['EXEC'],
  ]);
  expect(replies.at(-1)).toEqual([error(/^NOSCRIPT/), error(/late/), 1, error(/Number of keys/), OK, '5']);
});

it('keeps undeclared keys within the grants, also under pcall', async () => {
  const [root, app] = [await connect(), await connect(appToken)];
  await root.call('MSET', 'secret', 1, 'shared:1', 'app:next', 'app:next', 'found');
  expect(await app.call('EVAL', "return redis.call('get', redis.call('get', 'shared:1'))", 0)).toBe('found');
  for (const call of ["'get', 'secret'", "'get', 'absent'", "'set', 'shared:1', 1", "'publish', 'secret', 1"])
    expect(await app.call('EVAL', `redis.call('set', 'app:x', 1) redis.pcall(${call})`, 0)).toEqual(error(/^NOPERM/));
  expect(await root.call('MGET', 'app:x', 'shared:1')).toEqual([null, 'app:next']);
});

it('loses no increment of connections on two nodes', async () => {
  const clients = await Promise.all(Array.from({ length: 8 }, (_, i) => connect(undefined, i % 2)));
  const pipeline = Array.from({ length: 25 }, () => ['EVAL', INCREMENT, 1, 'counter']);
  const replies = (await Promise.all(clients.map((client) => client.pipeline(pipeline)))).flat() as number[];
  expect(replies.toSorted((a, b) => a - b)).toEqual(Array.from({ length: 200 }, (_, i) => i + 1));
});

it('runs short scripts on the key of endless ones, which change nothing', async () => {
  const [victim, ...attackers] = await Promise.all([connect(), connect(), connect()]);
  let stopped = 0;
  const endless = attackers.map(async (client, i) => {
    const reply = await client.call('EVAL', `redis.call('set', KEYS[1], ${i}000) while true do end`, 1, 'busy');
    stopped++;
    return reply;
  });
  for (let count = 1; count <= 3; count++) expect(await victim.call('EVAL', INCREMENT, 1, 'busy')).toBe(count);
  expect(stopped).toBeLessThan(2);
  expect(await Promise.all(endless)).toEqual(attackers.map(() => error(/^ERR script stopped: the time limit/)));
  expect(await victim.call('GET', 'busy')).toBe('3');
});
